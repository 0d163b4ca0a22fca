//! A key gets a new secret or a new expiry, and keeps its data.

use serde_json::{Value, json};
use tempfile::tempdir;

use crate::{
    harness::{Answer, Client, Late, Server, events, wait_for},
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

#[test]
fn an_expired_key_is_not_rotated_and_works_again_with_a_new_expiry() {
    const EXPIRY: &str = "/admin/api/expiry";
    let dir = tempdir().unwrap();
    let log = dir.path().join("log");
    let server = Server::start_with_log(&dir.path().join("data"), &log, &[]);
    let (key, id) = server.create_key_with_id("shop");
    assert_eq!(server.client(&key).post("/vs", json!({"key": "k", "value": "v"})).status, 200);
    let alias = alias_of(&mut server.client(&key));
    let expire = |at: Value| admin(&server, EXPIRY, json!({"key_uuid": "shop", "expires_at": at})).0;

    assert_eq!(expire(json!("2020-01-01T00:00:00Z")), 200);
    assert_eq!([&key, &alias].map(|key| read(&server, key)), [401; 2]);
    let (_, expired) =
        admin(&server, "/admin/api/create", json!({"key_name": "old", "expires_at": "2020-01-01T00:00:00Z"}));
    let (status, said) = admin(&server, "/admin/api/rotate", json!({"key": expired["key"]}));
    assert!(status == 400 && said.to_string().contains(EXPIRY), "{status} {said}");
    for (body, status, named) in [
        (json!({"key": key}), 400, "`expires_at` is missing"),
        (json!({"key": key, "expires": null}), 400, "did you mean `expires_at`"),
        (json!({"key": key, "expires_at": "2099-01-01"}), 400, "RFC 3339"),
        (json!({"key": alias, "expires_at": null}), 404, "not found"),
        (json!({"key": server.root_key, "expires_at": null}), 403, "never expires"),
    ] {
        let (found, said) = admin(&server, EXPIRY, body);
        assert!(found == status && said.to_string().contains(named), "{found} {said}");
    }
    assert_eq!(expire(Value::Null), 200);
    assert_eq!([&key, &alias].map(|key| read(&server, key)), [200; 2]);
    wait_for("the audit event", || {
        events(&log, "audit").into_iter().find(|event| event["subject"] == id && event["change"] == "expires_at: never")
    });

    let tomorrow = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second() + 86_400).unwrap().to_string();
    assert_eq!(expire(json!(tomorrow)), 200);
    let (_, rotated) = admin(&server, "/admin/api/rotate", json!({"key": key, "grace_ms": 7 * 86_400_000}));
    assert_eq!(rotated["former_expires_at"], tomorrow, "the grace period ends with the key");
}

fn once(server: &Server, caller: &str, idempotency_key: &str, path: &str, body: &Value) -> Answer {
    let address = if path.starts_with("/admin") { server.private } else { server.public };
    let header = format!("Idempotency-Key: {idempotency_key}\r\n");
    Client::connect(address).key(caller).request_with("POST", path, &header, body.to_string().as_bytes())
}

#[test]
fn a_repeated_request_gets_its_first_secret_also_after_a_crash() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let [live, leaked, owner] = ["live", "leaked", "owner"].map(|name| server.create_key(name));
    let root = server.root_key.clone();
    let requests = [
        (&root, "/admin/api/rotate", json!({"key_uuid": "live"})),
        (&root, "/admin/api/rotate", json!({"key": leaked, "grace_ms": 0})),
        (&root, "/admin/api/create", json!({"key_name": "new"})),
        (&root, "/admin/operators/create", json!({"name": "ada", "role": "admin"})),
        (&owner, "/alias/set", json!({})),
        (&owner, "/alias/grant", json!({"read": [""]})),
    ];
    let send_all = |server: &Server, replayed: Option<&str>| -> Vec<Value> {
        let answers = requests.iter().enumerate().map(|(number, (caller, path, body))| {
            let answer = once(server, caller, &number.to_string(), path, body);
            assert_eq!((answer.status, answer.header("idempotent-replayed")), (200, replayed), "{answer:?}");
            answer.json()
        });
        answers.collect()
    };
    let first = send_all(&server, None);
    server.kill();

    let server = Server::start(dir.path());
    assert_eq!(send_all(&server, Some("true")), first);
    assert_eq!([&live, &leaked].map(|key| server.client(key).get("/ping").status), [200, 401]);
    for answer in &first {
        let secret = answer["key"].as_str().or(answer["alias"].as_str()).unwrap();
        assert_eq!(server.client(secret).get("/ping").status, 200, "{answer}");
    }
    assert_eq!(server.client(&owner).get("/alias/list").json()["aliases"].as_array().unwrap().len(), 2);
    assert_eq!(admin(&server, "/admin/insight/entity", json!({"key_uuid": "new"})).0, 200, "the name is unique");
}

#[test]
fn a_replay_ends_no_later_secret_and_belongs_to_its_caller() {
    const ROTATE: &str = "/admin/api/rotate";
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    server.create_key("shop");
    let (root, body) = (&server.root_key, json!({"key_uuid": "shop", "grace_ms": 0}));
    let first = once(&server, root, "a", ROTATE, &body).json();
    assert_eq!(once(&server, root, "a", ROTATE, &json!({"key_uuid": "shop"})).status, 422);

    let (_, ada) = admin(&server, "/admin/operators/create", json!({"name": "ada", "role": "admin"}));
    let second = once(&server, ada["key"].as_str().unwrap(), "a", ROTATE, &body).json();
    assert_ne!(second["key"], first["key"]);
    let late = once(&server, root, "a", ROTATE, &body);
    assert!(late.status == 400 && late.text().contains("no longer valid"), "{late:?}");
    assert_eq!([first, second].map(|rotated| read(&server, rotated["key"].as_str().unwrap())), [401, 404]);
}
