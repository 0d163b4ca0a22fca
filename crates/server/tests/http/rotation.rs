//! A key gets a new secret, and keeps its data.

use serde_json::{Value, json};
use tempfile::tempdir;

use crate::{
    harness::{Late, Server, wait_for},
    keys::{admin, alias_of},
};

fn rotate(server: &Server, body: Value) -> String {
    let (status, rotated) = admin(server, "/admin/api/rotate", body);
    assert_eq!(status, 200, "{rotated}");
    rotated["key"].as_str().unwrap().to_owned()
}

fn read(server: &Server, key: &str) -> u16 {
    server.client(key).get("/vs?key=k").status
}

#[test]
fn the_former_secret_works_for_its_grace_period_and_no_longer() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let first = server.create_key("shop");
    assert_eq!(server.client(&first).post("/vs", json!({"key": "k", "value": "v"})).status, 200);
    let alias = alias_of(&mut server.client(&first));
    let second = rotate(&server, json!({"key_uuid": "shop"}));
    server.kill();

    let server = Server::start(dir.path());
    assert_eq!([&first, &second, &alias].map(|key| read(&server, key)), [200; 3]);
    assert_eq!(server.client(&first).get("/alias/set").status, 403, "it would outlive itself in an alias");
    assert_eq!(server.client(&first).post("/alias/delete", json!({"alias": alias})).status, 403);
    let third = rotate(&server, json!({"key": second, "grace_ms": 300}));
    assert_eq!(read(&server, &first), 401);
    wait_for("the end of the grace period", || (read(&server, &second) == 401).then_some(()));
    assert_eq!([&third, &alias].map(|key| read(&server, key)), [200; 2]);
}

#[test]
fn a_leaked_key_is_locked_out_with_its_aliases_and_its_unfinished_requests() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let leaked = server.create_key("shop");
    let alias = alias_of(&mut server.client(&leaked));
    let write = Late::begin(&server, &leaked, "/vs", &json!({"key": "k", "value": "v"}));
    let grant = Late::begin(&server, &leaked, "/alias/grant", &json!({"write": [""]}));
    let new = rotate(&server, json!({"key": leaked, "grace_ms": 0, "delete_aliases": true}));
    assert_eq!([write.finish().status, grant.finish().status], [401; 2]);
    assert_eq!([&leaked, &alias, &new].map(|key| read(&server, key)), [401, 401, 404]);
}

#[test]
fn a_wrong_rotation_names_its_fault_and_changes_nothing() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("shop");
    for (body, status, named) in [
        (json!({"key": key, "grace": 0}), 400, "grace_ms"),
        (json!({"key": key, "grace_ms": -1}), 400, "grace_ms"),
        (json!({"key": key, "grace_ms": "1h"}), 400, "grace_ms"),
        (json!({"key": key, "grace_ms": u64::MAX}), 400, "grace_ms"),
        (json!({"key_uuid": "shpo"}), 404, "not found"),
        (json!({"key": server.root_key}), 403, "instance secret"),
    ] {
        let (found, said) = admin(&server, "/admin/api/rotate", body);
        assert!(found == status && said.to_string().contains(named), "{found} {said}");
    }
    assert_eq!(server.client(&key).get("/alias/set").status, 200);
}
