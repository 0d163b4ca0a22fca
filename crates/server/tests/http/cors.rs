//! Tests `cors_origins`.

use serde_json::json;

use crate::harness::{Answer, Client, cluster::Cluster};

const APP: &str = "Origin: https://app.example\r\n";
const ASKS: &str = "Access-Control-Request-Method: PUT\r\nAccess-Control-Request-Headers: authorization,if-match\r\n";

fn cors_headers(answer: &Answer) -> Vec<String> {
    let names = answer.headers.iter().map(|(name, _)| name.clone());
    names.filter(|name| name.starts_with("access-control-") || name == "vary").collect()
}

#[test]
fn pages_of_listed_origins_may_call_the_public_listener() {
    let mut cluster = Cluster::start(1);
    let (public, private, key) = (cluster.nodes[0].public, cluster.nodes[0].private, cluster.root_key.clone());
    let preflight =
        |address, path, origin| Client::connect(address).request_with("OPTIONS", path, &format!("{origin}{ASKS}"), b"");
    let get = |path, origin| Client::connect(public).key(&key).request_with("GET", path, origin, b"");
    let mut reload = |origins: &str| {
        cluster.replace_settings(&format!("cors_origins = {origins}"));
        cluster.configure(0);
        cluster.admin(0, "POST", "/admin/reload", "")
    };
    let assert_off = || {
        for (answer, status) in [(preflight(public, "/vs/raw", APP), 405), (get("/ping", APP), 200)] {
            assert_eq!((answer.status, cors_headers(&answer)), (status, vec![]));
        }
    };
    assert_off();

    assert_eq!(
        reload(r#"["http://localhost:3000", "https://app.example"]"#).json()["applied"],
        json!(["cors_origins"])
    );
    for path in ["/vs/raw?key=k", "/readyz", "/no-such-route"] {
        let allowed = preflight(public, path, APP);
        assert_eq!(allowed.status, 204);
        assert_eq!(
            ["origin", "methods", "headers", "credentials"]
                .map(|it| allowed.header(&format!("access-control-allow-{it}"))),
            [Some("https://app.example"), Some("PUT"), Some("authorization,if-match"), None]
        );
    }
    let without_key = Client::connect(public).request_with("GET", "/ping", APP, b"");
    let (stream, _) = Client::connect(public).key(&key).watch_with("/vs/watch", APP);
    for (answer, status) in [(get("/ping", APP), 200), (get("/vs?key=k", APP), 404), (without_key, 401), (stream, 200)]
    {
        assert_eq!(
            (answer.status, answer.header("access-control-allow-origin"), answer.header("vary")),
            (status, Some("https://app.example"), Some("Origin"))
        );
        let exposed: Vec<_> = answer.header("access-control-expose-headers").unwrap().split(", ").collect();
        for name in ["etag", "retry-after", "x-insidb-revision", "x-disk-usage-limit", "x-ratelimit-limit"] {
            assert!(exposed.contains(&name), "{name}");
        }
    }
    for origin in ["", "Origin: https://app.example.org\r\n", "Origin: http://app.example\r\n", "Origin: null\r\n"] {
        assert_eq!(cors_headers(&get("/ping", origin)), ["vary"]);
    }
    let refused = preflight(public, "/vs", "Origin: https://other.example\r\n");
    assert!(refused.status == 403 && refused.text().contains("cors_origins") && cors_headers(&refused) == ["vary"]);
    let metrics = Client::connect(private).request_with("GET", "/metrics", APP, b"");
    for (answer, status) in [(preflight(private, "/admin/reload", APP), 405), (metrics, 200)] {
        assert_eq!((answer.status, cors_headers(&answer)), (status, vec![]));
    }

    let wrong = reload(r#"["https://app.example/"]"#);
    assert!(wrong.status == 400 && wrong.text().contains("cors_origins"), "{}", wrong.text());
    assert_eq!(preflight(public, "/vs", APP).status, 204);
    assert_eq!(reload("[]").status, 200);
    assert_off();
}
