//! Replays `requests.txt`, which covers every route and field, and checks that the responses are unchanged.

use serde_json::{Value, json};

use crate::harness::{Answer, Client, Server};

/// One request, and what its answer was.
struct Exchange<'a> {
    request: &'a str,
    /// The status, and then headers as `name=value`.
    head: &'a str,
    body: &'a str,
}

fn exchanges(text: &str) -> Vec<Exchange<'_>> {
    let mut exchanges: Vec<Exchange<'_>> = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match (line.strip_prefix("    "), exchanges.last_mut()) {
            (None, _) => exchanges.push(Exchange { request: line, head: "", body: "" }),
            (Some(head), Some(exchange)) if exchange.head.is_empty() => exchange.head = head,
            (Some(body), Some(exchange)) => exchange.body = body,
            (Some(_), None) => panic!("an answer without a request: {line}"),
        }
    }
    exchanges
}

/// Whether `found` has all that `expected` has. An object may have more fields.
pub(super) fn fits(expected: &Value, found: &Value) -> bool {
    match (expected, found) {
        (Value::String(kind), found) if kind == "<text>" => found.is_string(),
        (Value::String(kind), found) if kind == "<number>" => found.is_number(),
        (Value::Object(expected), Value::Object(found)) => {
            expected.iter().all(|(name, value)| found.get(name).is_some_and(|found| fits(value, found)))
        }
        (Value::Array(expected), Value::Array(found)) => {
            expected.len() == found.len() && expected.iter().zip(found).all(|(expected, found)| fits(expected, found))
        }
        (expected, found) => expected == found,
    }
}

fn check(exchange: &Exchange<'_>, answer: &Answer) {
    let Exchange { request, head, body } = exchange;
    let text = answer.text();
    let mut head = head.split(' ');
    assert_eq!(answer.status.to_string(), head.next().unwrap(), "{request}: {text}");
    for header in head {
        let (name, value) = header.split_once('=').unwrap();
        assert_eq!(answer.header(name), Some(value), "{request}: {name}");
    }
    match serde_json::from_str::<Value>(body) {
        Ok(expected) => assert!(fits(&expected, &answer.json()), "{request}\n{expected}\n{text}"),
        Err(_) => assert_eq!(text, *body, "{request}"),
    }
}

/// Sends `[plain] WHO METHOD PATH [BODY]`.
fn send(server: &Server, key: &str, request: &str) -> Answer {
    let plain = request.strip_prefix("plain ");
    let mut parts = plain.unwrap_or(request).splitn(4, ' ');
    let mut part = || parts.next().unwrap_or_default();
    let client = match part() {
        "tenant" => server.client(key),
        "root" => server.client(&server.root_key),
        "admin" => Client::connect(server.private).key(&server.root_key),
        "nobody" => Client::connect(server.private),
        who => panic!("{who}?"),
    };
    let mut client = if plain.is_none() { client.problems() } else { client };
    client.request(part(), part(), part())
}

#[test]
fn requests_are_answered_as_they_were() {
    for text in super::texts("requests.txt") {
        let dir = tempfile::tempdir().unwrap();
        let server = Server::start(dir.path());
        let (key, uuid) = server.create_key_with_id("tenant");
        let limits = json!({"key_uuid": uuid, "limits": {"rate_per_second_data_limit": 100_000}});
        assert_eq!(server.admin("POST", "/admin/limits/set", &limits.to_string()).status, 200);
        let alias = server.client(&key).post("/alias/set", json!({})).json()["alias"].as_str().unwrap().to_owned();
        for exchange in exchanges(&text) {
            let request = exchange.request.replace("{key}", &key).replace("{key_uuid}", &uuid);
            check(&exchange, &send(&server, &key, &request.replace("{alias}", &alias)));
        }
    }
}

#[test]
fn metrics_keep_their_names_and_types() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    // The metrics of single tenants appear with their first request.
    server.client(&server.create_key_with_id("tenant").0).get("/vs?key=absent");
    let metrics = server.admin("GET", "/metrics", "");
    for text in super::texts("metrics.txt") {
        for line in text.lines() {
            assert!(metrics.text().lines().any(|found| found == line), "{line} in {}", metrics.text());
        }
    }
}
