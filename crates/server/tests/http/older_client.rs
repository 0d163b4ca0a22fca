//! Tests that the Go client of the older InsiDB can decode every response that it reads.
//!
//! The types below are those of `client/client.go` and `db/models` in InsulaLabs/insi at 9dc1917, as far as this server has
//! their fields. Like Go's decoder, they ignore unknown fields, and refuse a known field of another type.

#![expect(dead_code, reason = "most fields are only decoded")]

use std::{collections::BTreeMap, net::SocketAddr};

use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::harness::{BASE, Client, Server};

#[derive(Deserialize)]
struct Data<T> {
    data: T,
}

#[derive(Deserialize)]
struct Created {
    key_name: String,
    key: String,
}

#[derive(Deserialize)]
struct Numbers {
    bytes_on_disk: Option<i64>,
    bytes_in_memory: Option<i64>,
    rate_per_second_data_limit: Option<i64>,
}

#[derive(Deserialize)]
struct Limits {
    usage: Numbers,
    max_limits: Numbers,
}

#[derive(Deserialize)]
struct Entity {
    aliases: Vec<String>,
    data_scope_uuid: String,
    key_uuid: String,
    usage: Limits,
}

#[derive(Deserialize)]
struct OneEntity {
    entity: Entity,
}

#[derive(Deserialize)]
struct Entities {
    entities: Vec<Entity>,
}

#[derive(Deserialize)]
struct Alias {
    alias: String,
}

#[derive(Deserialize)]
struct Aliases {
    aliases: Vec<String>,
}

#[derive(Deserialize)]
struct Ops {
    op_vs: f64,
    op_cache: f64,
    op_system: f64,
}

/// A listener, and an API key for it.
struct GoClient<'a>(SocketAddr, &'a str);

impl GoClient<'_> {
    /// Sends a request with the Go client's headers, and decodes the response.
    #[track_caller]
    fn call<T: DeserializeOwned>(&self, method: &str, path: &str, body: &str) -> T {
        let (Self(address, key), length) = (self, body.len());
        let request = format!(
            "{method} {BASE}{path} HTTP/1.1\r\nHost: {address}\r\nUser-Agent: Go-http-client/1.1\r\nAuthorization: {key}\r\n\
             Content-Type: application/json\r\nAccept-Encoding: gzip\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        let mut client = Client::connect(*address);
        client.send(request.as_bytes()).unwrap();
        let answer = client.read_answer(method).unwrap();
        assert_eq!(answer.status, 200, "{path}: {}", answer.text());
        serde_json::from_slice(&answer.body).unwrap_or_else(|error| panic!("{path}: {error}: {}", answer.text()))
    }

    #[track_caller]
    fn get<T: DeserializeOwned>(&self, path: &str) -> T {
        self.call("GET", path, "")
    }

    #[track_caller]
    fn post<T: DeserializeOwned>(&self, path: &str, body: Value) -> T {
        self.call("POST", path, &body.to_string())
    }
}

#[test]
fn the_older_client_decodes_every_response_that_it_reads() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let root = GoClient(server.private, &server.root_key);
    let Created { key, .. } = root.post("/admin/api/create", json!({"key_name": "older"}));
    let tenant = GoClient(server.public, &key);
    for client in [&tenant, &GoClient(server.public, &server.root_key)] {
        assert_eq!(client.get::<BTreeMap<String, String>>("/ping")["status"], "ok");
        client.get::<Limits>("/limits");
    }
    for store in ["", "/cache"] {
        let set = server.client(&key).post(&format!("{store}/set"), json!({"key": "k", "value": "v"}));
        assert_eq!(set.status, 200);
        assert_eq!(tenant.get::<Data<String>>(&format!("{store}/get?key=k")).data, "v");
    }
    assert_eq!(tenant.get::<Data<Vec<String>>>("/iterate/prefix?limit=10&offset=0&prefix=k").data, ["k"]);
    assert_eq!(tenant.get::<Vec<String>>("/cache/iterate/prefix?limit=10&offset=0&prefix=k"), ["k"]);
    let Alias { alias } = tenant.get("/alias/set");
    assert_eq!(tenant.get::<Aliases>("/alias/list").aliases.len(), 1);
    let limits =
        json!({"bytes_on_disk": 9_000, "events_emitted": 1, "subscribers": 2, "rate_per_second_event_limit": 3});
    let set = server.admin("POST", "/admin/limits/set", &json!({"api_key": key, "limits": limits}).to_string());
    assert_eq!((set.status, tenant.get::<Limits>("/limits").max_limits.bytes_on_disk), (200, Some(9_000)));
    root.post::<Limits>("/admin/limits/get", json!({"api_key": key}));
    root.post::<OneEntity>("/admin/insight/entity", json!({"root_api_key": key}));
    root.post::<OneEntity>("/admin/insight/entity_by_alias", json!({"alias": alias}));
    assert!(!root.post::<Entities>("/admin/insight/entities", json!({"offset": 0, "limit": 10})).entities.is_empty());
    root.get::<Ops>("/admin/metrics/ops");
}

#[test]
fn other_clients_get_the_feature_level_as_a_number() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    for headers in [format!("Authorization: Bearer {key}"), format!("Authorization: {key}\r\nAccept: */*")] {
        let mut client = Client::connect(server.public);
        client.send(format!("GET {BASE}/ping HTTP/1.1\r\nHost: x\r\n{headers}\r\n\r\n").as_bytes()).unwrap();
        let ping = client.read_answer("GET").unwrap().json();
        assert!(ping["feature_level"].is_u64(), "{ping}");
    }
}
