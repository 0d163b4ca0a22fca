//! Checks that each URL parameter is honoured, refused, or listed in `X-InsiDB-Ignored-Fields`.

use serde_json::json;
use tempfile::tempdir;

use crate::{
    data::check_both,
    harness::{Client, Server, events, wait_for},
    keys::{PRIVATE, PUBLIC},
};

const IGNORED: &str = "x-insidb-ignored-fields";

#[test]
fn conditions_in_the_url_are_honoured() {
    check_both(
        r#"
POST /STORE?if_revision=0 {"key":"lock","value":"mine"}
  200 r1
DELETE /STORE?key=lock&if_value=other
  409 r1 The stored value differs, or the key is absent
DELETE /STORE?if%5Frevision=9 {"key":"lock"}
  409 r1 The key was last written at another revision
POST /STORE?if_value_base64=b3RoZXI {"key":"lock","value":"yours"}
  409 r1 The stored value differs, or the key is absent
POST /STORE/touch?if_value=other&ttl_ms=1 {"key":"lock"}
  409 r1 The stored value differs, or the key is absent
POST /STORE/cas?old_value=other {"key":"lock","old_value":"mine","new_value":"yours"}
  400 `old_value` differs between the query and the body
POST /STORE/touch?ttl_ms=5 {"key":"lock","ttl_ms":null}
  400 `ttl_ms` differs between the query and the body
DELETE /STORE?key=lock&if_value=mine {"if_revision":1}
  400 Give `if_revision` or `if_value`, not both
DELETE /STORE?key=lock&if_value=mine&if_value=other
  400 Parameter `if_value` is given twice
DELETE /STORE?key=lock&if_revision=
  400 Parameter `if_revision` must be a whole number, 0 or more
DELETE /STORE?key=lock&ifValue=other
  400 A parameter is not known here: did you mean `if_value`?
POST /STORE/clear?up_to_revision=0 {"prefix":"lock"}
  200 {"deleted":0,"done":true,"up_to_revision":0}
DELETE /STORE?key=lock&if_value=mine {"if_value":"mine"}
  200 r2
"#,
    );
}

#[test]
fn a_time_to_live_in_the_url_is_honoured() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = server.client(&server.root_key);
    for (path, body) in [
        ("/vs?ttl_ms=600000", json!({"key": "a", "value": "1"})),
        ("/vs?keep_ttl=true", json!({"key": "a", "value": "2"})),
        ("/vs/cas?ttl_ms=600000", json!({"key": "a", "old_value": "2", "new_value": "3"})),
        ("/setnx?ttl_ms=600000", json!({"key": "b", "value": "1"})),
        ("/vs/bump?ttl_ms=600000", json!({"key": "c", "value": "1"})),
    ] {
        let read = format!("/vs?key={}", body["key"].as_str().unwrap());
        assert_eq!(client.post(path, body).status, 200, "{path}");
        assert!(client.get(&read).header("x-insidb-ttl-ms").is_some(), "{path}");
    }
}

/// A route that reads a parameter refuses a malformed value, and a route that does not read it refuses the parameter.
#[test]
fn every_route_reads_refuses_or_names_each_parameter() {
    const OTHERS: &[(&str, &str, &str)] = &[
        ("POST", "/vs/touch", r#"{"key":"k","ttl_ms":600000}"#),
        ("POST", "/vs/batch", r#"{"writes":[{"op":"delete","key":"k"}]}"#),
        ("POST", "/vs/clear", r#"{"prefix":"k"}"#),
    ];
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    for (address, routes) in [(server.public, PUBLIC), (server.public, OTHERS), (server.private, PRIVATE)] {
        for (method, path, body) in routes {
            let ask = |parameters: &str| {
                let url = format!("{path}{}{parameters}", if path.contains('?') { '&' } else { '?' });
                Client::connect(address).key(&server.root_key).request(method, &url, body)
            };
            let names =
                "if_revision if_value if_value_base64 old_value up_to_revision ttl_ms keep_ttl expires_at grace_ms";
            for name in names.split(' ') {
                let answer = ask(&format!("{name}=x&{name}=y"));
                let is_named = *method == "HEAD" || answer.text().contains(&format!("`{name}`"));
                assert!(answer.status == 400 && is_named, "{method} {path} {name}: {answer:?}");
            }
            assert_eq!(ask("ttl=5&a%0D%0Ab").header(IGNORED), Some("ttl, a%0D%0Ab"), "{method} {path}");
        }
    }
}

#[test]
fn ignored_parameters_fields_and_conditional_headers_share_one_header() {
    let dir = tempdir().unwrap();
    let log = dir.path().join("log");
    let server = Server::start_with_log(&dir.path().join("data"), &log, &[("RUST_LOG", "info")]);
    let mut client = server.client(&server.root_key);
    let body = br#"{"key":"k","value":"v","expires_in":5}"#;
    let answer = client.request_with("POST", "/vs?ttl=5", "If-Match: \"9\"\r\n", body);
    assert_eq!((answer.status, answer.header(IGNORED)), (200, Some("ttl, expires_in, If-Match")));
    let logged = wait_for("the event", || events(&log, "request").into_iter().find(|event| event["method"] == "POST"));
    assert_eq!(logged["ignored_fields"], "expires_in, If-Match", "a URL may hold a stored key");
    let answer = client.get("/vs?consistency=stale&k%65y=k");
    assert_eq!((answer.status, answer.header(IGNORED)), (200, None));
}
