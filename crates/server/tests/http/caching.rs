//! Tests that no HTTP cache can give one tenant's response to another.

use serde_json::json;

use crate::harness::{BASE, Client, Server};

/// The routes come from the node's OpenAPI description, which is generated from the routing table.
#[test]
fn no_route_lets_a_cache_store_its_response() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let description = Client::connect(server.public).get("/openapi.json").json();
    let mut unmodified = 0;
    for (path, operations) in description["paths"].as_object().unwrap() {
        // A tenant for each path stays within the rate limit.
        let tenant = server.create_key("tenant");
        for store in ["/vs", "/cache"] {
            assert_eq!(server.client(&tenant).post(store, json!({"key": "k", "value": "v"})).status, 200);
        }
        let mut operations: Vec<_> = operations.as_object().unwrap().iter().collect();
        operations.sort_by_key(|(method, _)| *method != "get");
        for (method, operation) in operations {
            let (address, key) = match operation.get("servers") {
                Some(_) => (server.private, &server.root_key),
                None => (server.public, &tenant),
            };
            let parameter = if operation["parameters"].to_string().contains("/prefix\"") { "prefix" } else { "key" };
            let target = match path.strip_suffix("{command}/{key}") {
                Some(database) => format!("{database}get/k"),
                None => format!("{path}?{parameter}=k"),
            };
            for condition in ["", "If-None-Match: \"1\"\r\n"] {
                let (method, mut client) = (method.to_uppercase(), Client::connect(address));
                let head = format!("Host: x\r\nAuthorization: Bearer {key}\r\nContent-Length: 0\r\n{condition}");
                client.send(format!("{method} {target} HTTP/1.1\r\n{head}\r\n").as_bytes()).unwrap();
                // Only the head is read, since a watch never ends.
                let answer = client.read_answer("HEAD").unwrap();
                assert_eq!(answer.header("cache-control"), Some("no-store"), "{method} {path}");
                let is_read = method == "GET" && address == server.public && path.starts_with(BASE);
                let is_read = is_read && !path.ends_with("/alias/set");
                assert!(!is_read || [200, 304].contains(&answer.status), "GET {path}: {answer:?}");
                unmodified += usize::from(answer.status == 304);
            }
        }
    }
    assert!(unmodified >= 4, "only {unmodified} routes were tested with a 304");
}

#[test]
fn a_browser_cannot_revalidate_a_raw_value_that_it_has_stored() {
    const BROWSER: &str = "User-Agent: Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0\r\n";
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = server.client(&server.create_key("tenant"));
    for store in ["/vs", "/cache"] {
        let (raw, json) = (format!("{store}/raw?key=k"), format!("{store}?key=k"));
        assert_eq!(client.request_with("PUT", &raw, "", b"v").header("etag"), Some("\"1\""));
        for (method, path, headers, status) in [
            ("GET", &raw, "If-None-Match: \"1\"\r\n", 200),
            ("GET", &raw, "If-None-Match: \"1\"\r\nCache-Control: max-age=0\r\n", 200),
            ("GET", &raw, "If-None-Match: \"1\"\r\nPragma: no-cache\r\n", 304),
            ("GET", &json, "If-None-Match: \"1\"\r\n", 304),
            ("GET", &raw, "If-Match: \"2\"\r\n", 412),
            ("PUT", &raw, "If-None-Match: \"1\"\r\n", 412),
        ] {
            let answer = client.request_with(method, path, &format!("{BROWSER}{headers}"), b"");
            assert_eq!(answer.status, status, "{method} {path} {headers}");
        }
    }
}
