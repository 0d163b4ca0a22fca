//! Tests that Redis and HTTP clients see the same keys.

use std::thread;

use serde_json::json;
use tempfile::tempdir;

use crate::{
    client::Redis,
    harness::{Server, wait_for},
};

#[test]
fn both_interfaces_show_the_same_keys() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let (mut redis, mut http) = (Redis::login(&server, &key), server.client(&key));
    for (database, store) in [("0", "/vs"), ("1", "/cache")] {
        redis.ask(&["SELECT", database]);
        assert_eq!(redis.ask(&["SET", "k", database, "PX", "100000"]), "OK");
        let answer = http.get(&format!("{store}?key=k"));
        assert_eq!(answer.json(), json!({ "data": database }));
        assert!(answer.header("x-insidb-ttl-ms").is_some_and(|ttl| ttl.parse::<u64>().unwrap() > 90_000));
        assert_eq!(http.post(store, json!({"key": "k", "value": "http"})).status, 200);
        assert_eq!(redis.ask(&["GET", "k"]), "http");
        assert_eq!(redis.ask(&["TTL", "k"]), "-1");
    }
}

#[test]
fn refused_conditional_writes_add_nothing_to_the_log() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (evicting, uuid) = server.create_key_with_id("evicting");
    let policy = json!({"key_uuid": uuid, "limits": {"cache_when_full": "evict"}});
    assert_eq!(server.admin("POST", "/admin/limits/set", &policy.to_string()).status, 200);
    let plain = server.create_key("plain");
    for (key, database, store, group) in
        [(&plain, "0", "/vs", "values"), (&plain, "1", "/cache", "cache"), (&evicting, "1", "/cache", "cache")]
    {
        let last_index = || {
            let status = server.admin("GET", "/admin/cluster/status", "").json();
            status["nodes"][0][group]["last_index"].as_u64().unwrap()
        };
        let (mut redis, mut http) = (Redis::login(&server, key), server.client(key));
        redis.ask(&["SELECT", database]);
        let empty = last_index();
        assert_eq!(redis.ask(&["SET", "lock", "mine", "NX"]), "OK");
        wait_for("the accepted write to show in the log index", || (last_index() > empty).then_some(()));
        let (null, refused) = (redis.ask(&["GET", "absent"]), ["SETNX lock other", "SET absent 1 XX"]);
        // The node adds entries of its own now and then, so one round without a new entry is the proof.
        wait_for("a round of refusals without a log entry", || {
            let before = last_index();
            for _ in 0..5 {
                assert_eq!(redis.ask(&["SET", "lock", "other", "NX", "PX", "60000"]), null);
                assert_eq!(redis.pipeline(&refused), ["0", &null]);
                assert_eq!(http.post(&format!("{store}/setnx"), json!({"key": "lock", "value": "other"})).status, 409);
            }
            (last_index() == before).then_some(())
        });
        // The state before a pipeline does not decide for writes that follow a change.
        let replies =
            redis.pipeline(&["SETNX lock other", "DEL lock", "SETNX lock next", "SETNX lock other", "GET lock"]);
        assert_eq!(replies, ["0", "1", "1", "0", "next"]);
        assert_eq!(redis.pipeline(&["SET new 1 NX", "SET new 2 XX", "GET new"]), ["OK", "OK", "2"]);
    }
}

#[test]
fn a_key_may_be_any_bytes_but_not_none() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.root_key);
    redis.send(b"*3\r\n$3\r\nSET\r\n$2\r\n\xff\xfe\r\n$1\r\nv\r\n");
    assert_eq!(redis.read().unwrap(), "OK");
    redis.send(b"*3\r\n$4\r\nMGET\r\n$2\r\n\xff\xfe\r\n$2\r\n\xff\xff\r\n");
    assert_eq!(redis.read().unwrap(), "[v nil]");
    assert_eq!(redis.ask(&["SET", "", "v"]), "-ERR Key is empty");
}

#[test]
fn commands_that_read_and_write_lose_nothing_to_each_other() {
    const EACH: usize = 100;
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    for database in ["0", "1"] {
        thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    let mut redis = Redis::login(&server, &key);
                    redis.ask(&["SELECT", database]);
                    for _ in 0..EACH {
                        for command in [&["INCR", "n"][..], &["APPEND", "text", "x"]] {
                            let said = redis.ask(command);
                            assert!(said.parse::<usize>().is_ok(), "{said}");
                        }
                    }
                });
            }
        });
        let mut redis = Redis::login(&server, &key);
        redis.ask(&["SELECT", database]);
        assert_eq!(redis.ask(&["GET", "n"]), (4 * EACH).to_string());
        assert_eq!(redis.ask(&["STRLEN", "text"]), (4 * EACH).to_string());
    }
}

#[test]
fn a_scan_finds_every_key_while_others_are_deleted() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    redis.ask(&["SELECT", "1"]);
    for n in 0..2_500 {
        redis.ask(&["SET", &format!("user:{n}"), "v"]);
    }
    redis.ask(&["SET", "other", "v"]);
    let (mut cursor, mut found) = ("0".to_owned(), 0);
    loop {
        let reply = redis.ask(&["SCAN", &cursor, "MATCH", "user:*", "COUNT", "100"]);
        let words: Vec<&str> =
            reply.trim_matches(['[', ']']).split([' ', '[']).filter(|word| !word.is_empty()).collect();
        let [next, keys @ ..] = &words[..] else { panic!("{reply}") };
        found += keys.len();
        for key in keys {
            assert_eq!(redis.ask(&["DEL", key]), "1");
        }
        cursor = (*next).to_owned();
        if cursor == "0" {
            break;
        }
    }
    assert_eq!((found, redis.ask(&["KEYS", "*"])), (2_500, "[other]".to_owned()));
    assert_eq!(redis.ask(&["FLUSHDB"]), "OK");
    assert_eq!(redis.ask(&["DBSIZE"]), "0");
}

#[test]
fn a_cursor_of_another_tenant_leads_nowhere() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let [mut one, mut other] = ["one", "other"].map(|name| Redis::login(&server, &server.create_key(name)));
    for n in 0..50 {
        one.ask(&["SET", &format!("m{n:02}"), "v"]);
    }
    let reply = one.ask(&["SCAN", "0", "COUNT", "20"]);
    let cursor = reply.trim_start_matches('[').split(' ').next().unwrap().to_owned();
    assert_ne!(cursor, "0");
    for key in ["a", "m10", "z"] {
        other.ask(&["SET", key, "v"]);
    }
    assert_eq!(other.ask(&["SCAN", &cursor]), "[0 [a m10 z]]");
}

#[test]
fn a_watch_guards_no_write_to_the_other_database() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    for command in [&["WATCH", "k"][..], &["SELECT", "1"], &["MULTI"], &["SET", "k", "v"]] {
        redis.ask(command);
    }
    let refused = redis.ask(&["EXEC"]);
    assert!(refused.starts_with("-ERR a transaction writes to one database"), "{refused}");
    assert_eq!(redis.ask(&["EXISTS", "k"]), "0");
}

#[test]
fn a_write_that_keeps_the_expiry_does_not_move_it() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    redis.ask(&["SET", "k", "1", "PX", "100000"]);
    let expires_at = redis.ask(&["PEXPIRETIME", "k"]);
    for _ in 0..50 {
        redis.ask(&["APPEND", "k", "0"]);
    }
    assert_eq!(redis.ask(&["PEXPIRETIME", "k"]), expires_at);
}
