//! The mistakes of a first hour: a wrong path, port, protocol or size. Each response names the next step.

use std::net::SocketAddr;

use serde_json::json;

use crate::harness::{Answer, Client, Server, https, self_signed, wait_for};

fn get(address: SocketAddr, path: &str) -> Answer {
    let mut client = Client::connect(address);
    client.send(format!("GET {path} HTTP/1.1\r\nHost: x\r\nAccept: application/json\r\n\r\n").as_bytes()).unwrap();
    client.read_answer("GET").unwrap()
}

/// Sends `bytes`, and returns all that the server sends before it closes the connection.
fn exchange(address: SocketAddr, bytes: &[u8]) -> String {
    let mut client = Client::connect(address);
    client.send(bytes).unwrap();
    String::from_utf8(client.read_to_close()).unwrap()
}

#[test]
fn an_unknown_path_names_the_route_that_was_meant() {
    const TO_PRIVATE: &str = "Send this request to the private port (`private_address`, 8081 by default).";
    const TO_PUBLIC: &str = "Send this request to the public port (`public_address`, 8080 by default).";
    const KEY_IN_PATH: &str = "The key is not part of the path. Use GET or DELETE /db/api/v1/vs?key=KEY, or POST";
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let (public, private) = (server.public, server.private);
    for (address, path, advice) in [
        (public, "/db/api/v1/admin/api/create", TO_PRIVATE),
        (public, "/db/api/v1/admin/secret", TO_PRIVATE),
        (public, "/metrics", TO_PRIVATE),
        (public, "/admin/api/create", &format!("Did you mean /db/api/v1/admin/api/create? {TO_PRIVATE}")),
        (private, "/db/api/v1/vs?key=secret", TO_PUBLIC),
        (private, "/metrics/", "Did you mean /db/api/v1/metrics?"),
        (public, "/vs?key=secret", "Did you mean /db/api/v1/vs?"),
        (public, "/api/v2/vs", "Did you mean /db/api/v1/vs?"),
        (public, "/db/api/v1/db/api/v1/vs", "Did you mean /db/api/v1/vs?"),
        (public, "//db/api/v1/VS/", "Did you mean /db/api/v1/vs?"),
        (public, "/db/api/v1/vs/itreate", "Did you mean /db/api/v1/vs/iterate?"),
        (public, "/vs/secret", KEY_IN_PATH),
        (public, "/db/api/v1/vs/set", KEY_IN_PATH),
        (public, "/db/api/v1/vs/cat", KEY_IN_PATH),
        (public, &format!("/db/api/v1/vs/{}", "secret%3Cb%3E".repeat(4_000)), KEY_IN_PATH),
        (public, "/db/api/v1/cache/secret", "The key is not part of the path. Use GET or DELETE /db/api/v1/cache?key="),
        (public, "/secret", "Routes begin with /db/api/v1."),
        (public, "/healthz", "The health checks are /livez and /readyz"),
        (public, "/", "This is the public port of InsiDB"),
        (private, "/db/api/v1/", "This is the private port of InsiDB"),
    ] {
        let answer = get(address, path);
        let problem = answer.json();
        assert_eq!((answer.status, &problem["code"]), (404, &json!("route_not_found")), "{path}");
        let detail = problem["detail"].as_str().unwrap();
        assert!(detail.starts_with(&format!("There is no such route. {advice}")), "{path}: {detail}");
        assert!(!detail.contains("secret"), "{detail}");
    }
}

#[test]
fn a_client_of_another_protocol_is_told_in_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    for address in [server.public, server.private] {
        let reply = exchange(address, b"*1\r\n$4\r\nPING\r\n");
        assert!(reply.starts_with("-ERR this is an HTTP port") && reply.lines().count() == 1, "{reply}");
    }
    let commands = format!("AUTH {}\r\nSET smuggled 1\r\n", server.root_key);
    for head in ["GET / HTTP/1.1\r\n", "POST / HTTP/1.1\r\n", "BREW / HTTP/1.1\r\nhost: x\r\n"] {
        let reply = exchange(server.resp.unwrap(), format!("{head}\r\n{commands}").as_bytes());
        assert_eq!(reply.starts_with("HTTP/1.1 503 "), !head.starts_with("BREW"), "{reply}");
        assert!(
            reply.ends_with("Send HTTP requests to the public port (`public_address`, 8080 by default).\n"),
            "{reply}"
        );
    }
    assert_eq!(server.client(&server.root_key).get("/vs?key=smuggled").status, 404, "the body must not run");
}

#[test]
fn a_client_that_cannot_read_a_reply_is_named_in_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("insid.log");
    let server = Server::start_with_log(&dir.path().join("node"), &log, &[]);
    let client_hello = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03";
    for (address, bytes, message) in [
        (server.public, &client_hello[..], "a client began a TLS handshake on a plain HTTP port"),
        (server.resp.unwrap(), client_hello, "the client began a TLS handshake, but this port has no TLS"),
        (server.public, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "a client spoke HTTP/2"),
    ] {
        exchange(address, bytes);
        wait_for(message, || std::fs::read_to_string(&log).unwrap().contains(message).then_some(()));
    }
}

#[test]
fn a_key_or_value_that_is_too_large_comes_with_the_limit() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_MAX_VALUE_SIZE", "100")]);
    let (over, over_the_body) = ("x".repeat(101), "x".repeat(10_000));
    for (path, body, text) in [
        ("/vs", json!({"key": "k", "value": over}), "Value is too large"),
        ("/cache", json!({"key": over, "value": "v"}), "Key is too large"),
        ("/vs", json!({"key": "k", "value": over_the_body}), "Value is too large"),
        ("/vs/batch", json!({"writes": [{"op": "set", "key": "k", "value": over}]}), "Value is too large"),
    ] {
        let plain = server.client(&server.root_key).post(path, body.clone());
        assert_eq!((plain.status, plain.text(), plain.header("x-insidb-max-value-size")), (400, text, Some("100")));
        let problem = server.client(&server.root_key).problems().post(path, body).json();
        assert_eq!((&problem["detail"], &problem["max_value_size"]), (&json!(text), &json!(100)));
        serde_json::from_value::<api::response::Problem>(problem).unwrap();
    }
}

#[test]
fn a_plain_client_on_a_tls_port_is_told_to_use_tls() {
    let dir = tempfile::tempdir().unwrap();
    let [certificate, key] = self_signed(dir.path());
    let environment = [
        ("INSIDB_PUBLIC_TLS_CERTIFICATE", certificate.to_str().unwrap()),
        ("INSIDB_PUBLIC_TLS_KEY", key.to_str().unwrap()),
    ];
    let server = Server::start_with(&dir.path().join("node"), &[], &environment);
    let answer = get(server.public, "/db/api/v1/ping");
    assert_eq!((answer.status, answer.text()), (503, "This port requires TLS: use https://\n"));
    assert!(exchange(server.resp.unwrap(), b"*1\r\n$4\r\nPING\r\n").starts_with("-ERR this port requires TLS"));
    assert!(https(server.public, &certificate).starts_with("HTTP/1.1 401 "));
}
