//! Aliases with names.

use serde_json::{Value, json};
use tempfile::tempdir;

use crate::harness::{Answer, Server};

fn grant(server: &Server, key: &str, name: impl Into<Value>) -> Answer {
    server.client(key).post("/alias/grant", json!({"name": name.into(), "read": ["config/"]}))
}

#[test]
fn a_name_lasts_as_long_as_its_alias_and_belongs_to_one_api_key() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let [shop, other] = ["shop", "other"].map(|name| server.create_key(name));
    let worker = grant(&server, &shop, "worker").json();
    let unnamed = server.client(&shop).post("/alias/grant", json!({"write": ["jobs/"]})).json();
    server.kill();

    let server = Server::start(dir.path());
    assert_eq!(
        server.client(&shop).get("/rights").json()["aliases"],
        json!([
            {"alias_uuid": worker["alias_uuid"], "name": "worker", "rights": {"read": ["config/"], "write": []}},
            {"alias_uuid": unnamed["alias_uuid"], "rights": {"read": [], "write": ["jobs/"]}},
        ])
    );
    let read = |key: &str| server.client(worker["alias"].as_str().unwrap()).get(&format!("/vs?key={key}")).status;
    assert_eq!([read("config/a"), read("jobs/a")], [404, 403]);
    let taken = grant(&server, &shop, "worker");
    assert!(taken.status == 400 && taken.text().contains("Another alias"), "{}", taken.text());

    let delete = |key: &str| server.client(key).post("/alias/delete", json!({"alias": "worker"})).status;
    assert_eq!(delete(&other), 404);
    assert_eq!(grant(&server, &other, "worker").status, 200);
    assert_eq!([delete(&shop), read("config/a"), delete(&shop)], [200, 401, 404]);
    assert_eq!(grant(&server, &shop, "worker").status, 200);
}

#[test]
fn a_name_cannot_be_mistaken_for_an_id_or_a_secret() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (key, id) = server.create_key_with_id("shop");
    for name in
        [json!(""), json!(" a"), json!("a\nb"), json!("n".repeat(65)), json!(key), json!(id), json!(7), json!(null)]
    {
        let refused = grant(&server, &key, name.clone());
        assert!(refused.status == 400 && refused.text().contains("`name`"), "{name}: {}", refused.text());
    }
    assert_eq!(server.client(&key).post("/alias/grant", json!({"name": "no rights"})).status, 400);
    assert_eq!(server.client(&key).get("/alias/list").json(), json!({"aliases": []}));
}
