//! Tests that requests which are repeated with the same idempotency key are applied once.

use serde_json::json;

use crate::harness::{Answer, Client, Server};

fn post(client: &mut Client, path: &str, name: &str, body: &serde_json::Value) -> Answer {
    let headers = format!("Idempotency-Key: {name}\r\n");
    client.request_with("POST", path, &headers, body.to_string().as_bytes())
}

fn is_replay(answer: &Answer) -> bool {
    answer.header("idempotent-replayed") == Some("true")
}

#[test]
fn a_request_that_comes_again_gets_the_first_answer() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let mut client = server.client(&key);
    let alias = client.post("/alias/set", json!({})).json()["alias"].as_str().unwrap().to_owned();
    let bump = json!({"key": "n", "value": "2"});
    let first = post(&mut client, "/vs/bump", "one", &bump);
    assert_eq!((first.status, is_replay(&first)), (200, false));
    client.post("/vs/bump", bump.clone());
    let mut by_alias = server.client(&alias);
    let again = post(&mut by_alias, "/vs/bump", "\"one\"", &bump);
    assert_eq!((again.text(), again.header("x-insidb-revision")), (first.text(), Some("1")));
    assert!(is_replay(&again), "aliases share the names of their scope");
    let other = post(&mut client, "/vs/bump", "one", &json!({"key": "n", "value": "3"}));
    assert_eq!((other.status, other.text()), (422, "This Idempotency-Key was sent with another request"));

    for store in ["/vs", "/cache"] {
        let batch = json!({"writes": [{"op": "setnx", "key": "a", "value": "1"}, {"op": "delete", "key": "b"}]});
        let path = format!("{store}/batch");
        let first = post(&mut client, &path, "two", &batch);
        client.request("DELETE", &format!("{store}?key=a"), "");
        let again = post(&mut client, &path, "two", &batch);
        assert_eq!((again.status, again.text()), (200, first.text()), "{store}");
        assert!(is_replay(&again));
        // A refused request is not recorded, so its retry is evaluated again.
        let setnx = json!({"key": "lock", "value": "1"});
        client.post(store, setnx.clone());
        assert_eq!(post(&mut client, &format!("{store}/setnx"), "three", &setnx).status, 409);
        client.request("DELETE", &format!("{store}?key=lock"), "");
        let free = post(&mut client, &format!("{store}/setnx"), "three", &setnx);
        assert_eq!((free.status, is_replay(&free)), (200, false));
        let raw = format!("{store}/raw?key=r");
        let put = |client: &mut Client| client.request_with("PUT", &raw, "Idempotency-Key: four\r\n", b"x");
        assert_eq!((put(&mut client).status, put(&mut client).status), (201, 201), "the first answer: it was made");
    }
    let long = "x".repeat(65);
    assert_eq!(post(&mut client, "/vs/bump", &long, &bump).status, 400);
}

/// A client that lost its response in a crash can safely retry.
#[test]
fn what_was_acknowledged_before_a_crash_is_remembered_after_it() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let bump = json!({"key": "n", "value": "1"});
    for n in 0..50 {
        assert_eq!(post(&mut server.client(&key), "/vs/bump", &format!("before {n}"), &bump).status, 200);
    }
    server.kill();
    let server = Server::start(dir.path());
    let mut client = server.client(&key);
    for n in 0..50 {
        let again = post(&mut client, "/vs/bump", &format!("before {n}"), &bump);
        assert_eq!(
            (again.status, is_replay(&again), again.json()["data"].clone()),
            (200, true, json!((n + 1).to_string()))
        );
    }
    assert_eq!(client.get("/vs?key=n").json()["data"], "50");
}
