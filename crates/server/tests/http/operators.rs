//! Operators with names and roles, and what the logs say of a request.

use std::time::Duration;

use serde_json::json;
use tempfile::tempdir;

use crate::{
    harness::{Client, Server, events, wait_for},
    keys::{PRIVATE, PUBLIC, admin},
};

const CREATE: &str = "/admin/operators/create";

fn operator(server: &Server, name: &str, role: &str) -> String {
    admin(server, CREATE, json!({"name": name, "role": role})).1["key"].as_str().unwrap().to_owned()
}

fn private(server: &Server, key: &str) -> Client {
    Client::connect(server.private).key(key)
}

#[test]
fn each_role_has_its_routes_and_no_data() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let changes =
        ["/admin/cluster/add", "/admin/cluster/remove", "/admin/cluster/transfer"].map(|path| ("POST", path, "{"));
    for role in ["observer", "admin"] {
        let key = operator(&server, role, role);
        for (method, path, body) in PRIVATE.iter().chain(&changes) {
            let only_looks =
                ["/get", "/insight/", "/ops", "/list", "/status", "/restores"].iter().any(|part| path.contains(part))
                    || matches!((*method, *path), (_, "/admin/history") | ("GET", "/admin/cluster/scrub"));
            let may = only_looks || (role == "admin" && !path.contains("/operators/"));
            let status = private(&server, &key).request(method, path, body).status;
            assert!(
                if may { [200, 400, 404, 409].contains(&status) } else { status == 403 },
                "{role} {path}: {status}"
            );
        }
        for (method, path, body) in PUBLIC {
            let expected = if *path == "/ping" { 200 } else { 403 };
            assert_eq!(server.client(&key).request(method, path, body).status, expected, "{role} {path}");
        }
    }
}

#[test]
fn an_operators_key_ends_when_it_is_deleted_or_expires() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let status = |key: &str| private(&server, key).get("/admin/cluster/status").status;
    let ada = operator(&server, "ada", "admin");
    assert_eq!(status(&ada), 200);
    let soon = (jiff::Timestamp::now() + Duration::from_secs(3)).to_string();
    let (_, guest) = admin(&server, CREATE, json!({"name": "guest", "role": "admin", "expires_at": soon}));
    for (body, named) in [
        (json!({"name": "ada", "role": "observer"}), "has this name already"),
        (json!({"name": "bob"}), "role"),
        (json!({"name": "bob", "role": "boss"}), "role"),
        (json!({"name": "root", "role": "admin"}), "name"),
        (json!({"name": ada, "role": "admin"}), "name"),
        (json!({"name": "a\nb", "role": "admin"}), "name"),
        (json!({"name": "bob", "role": "admin", "expires": "2099-01-01T00:00:00Z"}), "expires_at"),
        (json!({"name": "bob", "role": "admin", "expires_at": "2020-01-01T00:00:00Z"}), "past"),
    ] {
        let (status, said) = admin(&server, CREATE, body);
        assert!(status == 400 && said.to_string().contains(named), "{status} {said}");
    }
    assert_eq!(admin(&server, "/admin/operators/delete", json!({"name": "ada"})).0, 200);
    assert_eq!(status(&ada), 401);
    wait_for("the expiry", || (status(guest["key"].as_str().unwrap()) == 401).then_some(()));
}

#[test]
fn the_audit_log_names_who_did_what_at_any_log_level() {
    let dir = tempdir().unwrap();
    let log = dir.path().join("log");
    let server = Server::start_with_log(&dir.path().join("data"), &log, &[("RUST_LOG", "off")]);
    let [ada, bob] = [("ada", "admin"), ("bob", "observer")].map(|(name, role)| operator(&server, name, role));
    let (key, id) = server.create_key_with_id("shop");
    assert_eq!(private(&server, &bob).get("/admin/cluster/status").status, 200);
    for caller in [&bob, "insi_guessed", &ada] {
        private(&server, caller).post("/admin/api/delete", json!({"key": key}));
    }
    let audit = wait_for("the events", || Some(events(&log, "audit")).filter(|events| events.len() >= 6));
    let short = audit.iter().map(|it| json!([it["who"], it["role"], it["route"], it["subject"], it["status"]]));
    assert_eq!(
        short.collect::<Vec<_>>(),
        [
            json!(["root", "root", "/db/api/v1/admin/operators/create", "ada", 200]),
            json!(["root", "root", "/db/api/v1/admin/operators/create", "bob", 200]),
            json!(["root", "root", "/db/api/v1/admin/api/create", id, 200]),
            json!(["bob", "observer", "/db/api/v1/admin/api/delete", null, 403]),
            json!([null, null, "/db/api/v1/admin/api/delete", null, 401]),
            json!(["ada", "admin", "/db/api/v1/admin/api/delete", id, 200]),
        ]
    );
    assert!(audit.iter().all(|event| event["from"] == "127.0.0.1" && event["timestamp"].is_string()));
    assert!(!std::fs::read_to_string(&log).unwrap().contains("insi_"));
}

#[test]
fn a_clients_request_id_and_trace_are_kept_and_logged() {
    const TRACE: &str = "00-0123456789abcdef0123456789abcdef-0123456789abcdef-01";
    let dir = tempdir().unwrap();
    let log = dir.path().join("log");
    let server = Server::start_with_log(&dir.path().join("data"), &log, &[("RUST_LOG", "info")]);
    let answered_id = |id: &str| {
        let headers = format!("X-Request-Id: {id}\r\nTraceparent: {TRACE}\r\n");
        let answer = server.client(&server.root_key).request_with("GET", "/ping", &headers, b"");
        answer.header("x-request-id").unwrap().to_owned()
    };
    assert_eq!(answered_id("order-\"17\""), "order-\"17\"");
    let event = wait_for("the event", || events(&log, "request").pop());
    assert_eq!([&event["request_id"], &event["traceparent"]], ["order-\"17\"", TRACE]);
    for unfit in ["", "two words", "grüße", &"x".repeat(129)] {
        assert!(u64::from_str_radix(&answered_id(unfit), 16).is_ok(), "{unfit}");
    }
}
