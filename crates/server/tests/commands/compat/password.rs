//! A node with `INSIDB_PASSWORD` and a budget keeps its password, its data and its limits. `record_password.py` stores it.

use std::path::PathBuf;

use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    data::{unpack, until_served},
    requests::fits,
};
use crate::{
    harness::{Server, books, redis::Redis, wait_for},
    wrong_clock::WrongClock,
};

/// `password.json`.
#[derive(Deserialize)]
struct Stored {
    password: String,
    memory: String,
    largest_bytes: usize,
    limits: Value,
    past: Option<Past>,
}

/// What a node has from 0.7.0 on, besides a function and a history.
#[derive(Deserialize)]
struct Past {
    /// A former password that an operator has revoked, and one that the variable has replaced.
    revoked: String,
    replaced: String,
    /// The position before the flush of database 3.
    before_flush: String,
    stopped_unix_s: i64,
}

fn stored() -> impl Iterator<Item = (PathBuf, Stored)> {
    super::files("password.json").into_iter().map(|file| {
        (file.parent().unwrap().to_owned(), serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap())
    })
}

fn status(server: &Server, password: &str) -> u16 {
    books::until_served(|| server.client(password).get("/limits")).status
}

#[test]
fn a_node_with_a_password_and_a_budget_opens_with_its_data_and_limits() {
    for (version, Stored { password, memory, largest_bytes, limits: recorded, past }) in stored() {
        let dir = unpack(&version, "password.tar.gz");
        let server = Server::start_with(dir.path(), &[], &[("INSIDB_PASSWORD", &password), ("INSIDB_MEMORY", &memory)]);
        let limits = until_served(|| server.client(&password).get("/limits")).json();
        assert!(fits(&recorded, &limits), "{limits}");

        let mut redis = Redis::login(&server, &password);
        let reads = ["GET greeting", "HGET hash a", "SELECT 15", "LRANGE list 0 -1"];
        assert_eq!(redis.pipeline(&reads), ["hello", "1", "OK", "[a b]"]);
        let largest = redis.ask(&["GET", "largest"]);
        assert_eq!(largest_bytes, largest.len());
        assert!(largest.bytes().all(|byte| byte == b'v'));
        assert_eq!(redis.ask(&["SET", "later", &largest]), "OK");
        assert_eq!(status(&server, "another-password"), 401);
        if past.is_none() {
            let history = server.admin("POST", "/admin/history", r#"{"key_uuid":"default"}"#);
            assert!(history.status == 409 && limits["max_limits"]["auto_quotas"].is_null(), "{}", history.text());
        }
    }
}

#[test]
fn a_node_with_a_password_keeps_its_function_its_history_and_its_revocations() {
    let with_past = Vec::from_iter(stored().filter_map(|(version, it)| Some((version, it.password, it.past?))));
    assert!(!with_past.is_empty());
    for (version, password, past) in with_past {
        let (dir, home) = (unpack(&version, "password.tar.gz"), tempfile::tempdir().unwrap());
        let clock = WrongClock::showing(home.path(), past.stopped_unix_s + 60);
        let start = |password| {
            Server::start_with(dir.path(), &[], &[&clock.environment()[..], &[("INSIDB_PASSWORD", password)]].concat())
        };
        let statuses = |server: &Server| [&password, &past.revoked, &past.replaced].map(|it| status(server, it));

        let server = start(&password);
        assert_eq!(statuses(&server), [200, 401, 401]);
        let undo = json!({"key_uuid": "default", "at": past.before_flush, "only_missing": true}).to_string();
        wait_for("the history", || (server.admin("POST", "/admin/history/restore", &undo).status == 200).then_some(()));
        let mut redis = Redis::login(&server, &password);
        assert_eq!(redis.pipeline(&["FCALL greet 0", "SELECT 3"]), ["hello", "OK"]);
        wait_for("the flushed key", || (redis.ask(&["GET", "flushed"]) == "back").then_some(()));
        drop(server);

        assert_eq!(statuses(&start(&past.replaced)), [200, 401, 401]);
        assert_eq!(statuses(&start(&past.revoked)), [200, 401, 401]);
    }
}
