//! A cluster that is rebuilt at an earlier moment keeps what was revoked after it.

use serde_json::{Value, json};

use super::{insic, rebuild, start};
use crate::harness::{Server, books::until_served};

#[test]
fn a_rebuild_keeps_later_revocations_and_gets_no_later_credentials() {
    let (cluster, leaked, archive) = start(1, "");
    let admin = |path: &str, body: Value| {
        let answer = cluster.ask_admin(&format!("/admin/{path}"), &body);
        assert_eq!(answer.status, 200, "{}", answer.text());
        serde_json::from_str::<Value>(answer.text()).unwrap_or_default()["key"].as_str().unwrap_or_default().to_owned()
    };
    let alias_of =
        |key: &str| cluster.client(0, key).post("/alias/set", json!({})).json()["alias"].as_str().unwrap().to_owned();
    let rotate = |name: &str| admin("api/rotate", json!({"key_uuid": name, "grace_ms": 0}));
    let [suspended, narrowed, deleted, twice] =
        ["suspended", "narrowed", "deleted", "twice"].map(|name| cluster.create_key(0, name).0);
    let [made, ended, kept, with_tenant] = [&leaked, &narrowed, &narrowed, &deleted].map(|key| alias_of(key));
    let operator = admin("operators/create", json!({"name": "ada", "role": "admin"}));
    admin("api/expiry", json!({"key_uuid": "suspended", "expires_at": "2099-01-01T00:00:00Z"}));
    super::set(&cluster, &leaked, "then");
    let at = cluster.position("shop");

    super::set(&cluster, &leaked, "spoiled");
    let (rotated, _) = (rotate("shop"), rotate("twice"));
    assert_eq!(insic(&cluster, &["keys", "suspend", "suspended"]).0, 0);
    assert_eq!(cluster.client(0, &narrowed).post("/alias/delete", json!({"alias": ended})).status, 200);
    admin("rights/set", json!({"key_uuid": "narrowed", "rights": {"read": [""]}}));
    admin("limits/set", json!({"key_uuid": "narrowed", "limits": {"scripts": false}}));
    admin("operators/delete", json!({"name": "ada"}));
    for name in ["deleted", "twice"] {
        admin("api/delete", json!({"key_uuid": name}));
    }
    let (later, later_alias) = (cluster.create_key(0, "later").0, alias_of(&rotated));
    cluster.await_archive("shop");

    let (dir, said) = rebuild(archive.path(), &["--at", &at]);
    assert!(["\"shop\"", "\"narrowed\"", "\"twice\"", "[\"ada\"]"].iter().all(|name| said.contains(name)), "{said}");
    let server = Server::start(dir.path());
    let write =
        |key: &String| until_served(|| server.client(key).post("/vs", json!({"key": "new", "value": "v"}))).status;
    assert_eq!(until_served(|| server.client(&rotated).get("/vs?key=k")).json()["data"], "then");
    assert_eq!([&leaked, &made, &ended, &suspended, &deleted, &twice, &later, &later_alias].map(write), [401; 8]);
    assert_eq!([&narrowed, &kept].map(write), [403; 2]);
    assert_eq!(server.client(&narrowed).get("/limits").json()["max_limits"]["scripts"], false);
    assert_eq!(server.client(&operator).get("/ping").status, 401);

    for (name, own) in [("suspended", json!("2099-01-01T00:00:00Z")), ("deleted", Value::Null), ("twice", Value::Null)]
    {
        let entity = server.admin("POST", "/admin/insight/entity", &json!({"key_uuid": name}).to_string()).json();
        assert_eq!(entity["entity"]["suspension"], json!({"own_expires_at": own}));
        let resume = json!({"key_uuid": name, "expires_at": own}).to_string();
        assert_eq!(server.admin("POST", "/admin/api/expiry", &resume).status, 200);
    }
    assert_eq!([&suspended, &deleted, &with_tenant, &twice].map(write), [200, 200, 200, 401]);
}
