//! Redis commands with an idempotency key: a repeat executes nothing twice.

use std::thread::scope;

use serde_json::{Value, json};
use tempfile::tempdir;

use crate::harness::{Answer, Client, Server, books::until_served, cluster::Cluster, wait_for};

const NOT_KEPT: &str = "its reply was not kept";

fn send(client: &mut Client, route: &str, name: &str, body: &Value) -> Answer {
    client.request_with("POST", route, &format!("Idempotency-Key: {name}\r\n"), body.to_string().as_bytes())
}

/// Repeats a request until the cluster has answered in time.
fn replies(client: &mut Client, route: &str, name: &str, body: &Value) -> Value {
    wait_for("the replies", || Some(send(client, route, name, body)).filter(|answer| answer.status == 200)).json()
}

fn read(client: &mut Client, path: &str) -> Value {
    until_served(|| client.get(path)).json()["result"].take()
}

#[test]
fn a_repeat_gets_the_first_replies_even_after_a_crash() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let mixed = json!([["INCR", "n"], ["LPOP", "n"], ["NOPE"], ["SET", "a", null], ["RPUSH", "l", "a"], ["GET", "n"]]);
    let requests = [
        ("/redis/0", json!(["INCR", "n"])),
        ("/redis/0/pipeline", mixed),
        ("/redis/0/multi-exec", json!([["INCR", "n"], ["EVAL", "return redis.call('INCR', 'n')", 0]])),
        ("/redis/0/pipeline", Value::from(vec![json!(["INCR", "n"]); 2_000])),
    ];
    let all = |server: &Server| {
        let each = requests.iter().enumerate();
        Vec::from_iter(each.map(|(at, (route, body))| replies(&mut server.client(&key), route, &at.to_string(), body)))
    };
    let first = all(&server);
    let results = first[1].as_array().unwrap().iter().map(|reply| reply["result"].clone());
    assert_eq!(Value::from_iter(results), json!([2, null, null, null, 1, "2"]));
    assert_eq!(all(&server), first);
    server.kill();
    let server = Server::start(dir.path());
    assert_eq!(all(&server), first);
    let mut client = server.client(&key);
    assert_eq!([read(&mut client, "/redis/0/get/n"), read(&mut client, "/redis/0/llen/l")], [json!("2004"), json!(1)]);

    let reused = send(&mut client, "/redis/0", "0", &json!(["INCR", "m"]));
    assert_eq!((reused.status, &reused.json()["code"]), (422, &json!("idempotency_key_reused")));
    let alias = client.post("/alias/grant", json!({"read": ["n"], "write": ["n"]})).json();
    for (other, count) in [(server.create_key("second"), 1), (alias["alias"].as_str().unwrap().to_owned(), 2_005)] {
        assert_eq!(replies(&mut server.client(&other), "/redis/0", "0", &requests[0].1)["result"], count);
    }
}

#[test]
fn a_reply_that_is_too_large_to_keep_comes_back_as_an_error() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (mut client, large) = (server.client(&server.create_key("tenant")), "x".repeat(300_000));
    replies(&mut client, "/redis/1", "fill", &json!(["RPUSH", "l", large, large]));
    let body = json!([["LPOP", "l"], ["INCR", "n"]]);
    replies(&mut client, "/redis/1/pipeline", "pop", &body);
    let again = replies(&mut client, "/redis/1/pipeline", "pop", &body);
    assert!(again[0]["error"].as_str().unwrap().contains(NOT_KEPT), "{again}");
    assert_eq!([&again[1]["result"], &read(&mut client, "/redis/1/llen/l")], [1, 1]);
}

#[test]
fn refusals_flushes_and_writes_to_the_other_store_are_not_repeated() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let set_quota = |bytes: u64| {
        let limits = json!({"api_key": key, "limits": {"bytes_on_disk": bytes}});
        assert_eq!(server.admin("POST", "/admin/limits/set", &limits.to_string()).status, 200);
    };
    let mut client = server.client(&key);
    set_quota(100);
    let other_store = "redis.call('SELECT', 1) return redis.call('INCR', 'n')";
    let many = Value::from_iter(["DEL".to_owned()].into_iter().chain((0..=100_000).map(|number| format!("k{number}"))));
    let large = json!(["SET", "large", "x".repeat(200)]);
    let body = json!([["FLUSHDB"], ["INCR", "n"], large, ["EVAL", other_store, 0], many, ["INCR", "n"]]);
    let first = replies(&mut client, "/redis/0/pipeline", "once", &body);
    assert!(first[2]["error"].as_str().unwrap().starts_with("OOM"), "{first}");
    assert_eq!([1, 3, 5].map(|at| &first[at]["result"]), [1, 1, 2]);

    set_quota(10_000);
    replies(&mut client, "/redis/0", "later", &json!(["SET", "k1", "later"]));
    let again = replies(&mut client, "/redis/0/pipeline", "once", &body);
    assert_eq!([0, 1, 2, 3, 5].map(|at| &again[at]), [0, 1, 2, 3, 5].map(|at| &first[at]));
    assert!(again[4]["error"].as_str().unwrap().contains("may not have finished"), "{again}");
    assert_eq!(read(&mut client, "/redis/0/mget/n/large/k1"), json!(["2", null, "later"]));
    assert_eq!(read(&mut client, "/redis/1/get/n"), "1");
}

#[test]
fn attempts_on_all_nodes_at_once_take_effect_once() {
    let cluster = Cluster::start(3);
    let key = cluster.create_key(0, "tenant").0;
    let body = Value::from(vec![json!(["INCR", "n"]); 700]);
    for (round, database) in [0, 1, 0, 1].into_iter().enumerate() {
        let (route, name) = (format!("/redis/{database}/pipeline"), round.to_string());
        let attempt = |node| replies(&mut cluster.client(node, &key), &route, &name, &body);
        let [first, second, third] =
            scope(|scope| [0, 1, 2].map(|node| scope.spawn(move || attempt(node))).map(|it| it.join().unwrap()));
        assert!(first == second && second == third);
        assert_eq!(first[699]["result"], 700 * (round / 2 + 1));
    }
}
