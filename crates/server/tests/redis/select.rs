//! A client that goes on after a refused `SELECT` must not reach the database of another application.

use serde_json::json;
use tempfile::tempdir;

use crate::{
    client::Redis,
    harness::{Server, cluster::Cluster},
};

const NO_DATABASE: &str = "-ERR SELECT was refused on this connection";

#[test]
fn data_commands_are_refused_until_a_select_succeeds() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    let replies = redis.pipeline(&["SET k v", "SELECT 2", "PING"]);
    assert!(replies[1].contains("1 (the Cache)") && replies[1].contains("further API key"), "{}", replies[1]);
    assert_eq!(replies[2], "PONG");
    for command in ["GET k", "SET k w", "FLUSHDB", "KEYS *", "BLPOP l 0", "WATCH k", "EVAL \"return 1\" 0"] {
        let reply = redis.pipeline(&[command]).remove(0);
        assert!(reply.starts_with(NO_DATABASE), "{command}: {reply}");
    }
    assert!(redis.pipeline(&["MULTI", "DEL k", "EXEC"])[2].starts_with("-EXECABORT"));
    assert!(redis.pipeline(&["MULTI", "SELECT 0", "DISCARD", "GET k"])[3].starts_with(NO_DATABASE));
    for refused in [&["SELECT"][..], &["SELECT 1 2"], &["SUBSCRIBE c", "SELECT 1", "UNSUBSCRIBE"]] {
        let replies = redis.pipeline(&[&["SELECT 0"], refused, &["DEL k"]].concat());
        assert!(replies.last().unwrap().starts_with(NO_DATABASE), "{replies:?}");
    }
    assert_eq!(redis.pipeline(&["SELECT 0", "GET k"]), ["OK", "v"]);
}

#[test]
fn no_configuration_lets_such_a_client_reach_database_0() {
    for (settings, variable) in [("", None), ("resp_strict_select = false", Some("false"))] {
        let mut cluster = Cluster::start_with(1, settings);
        if let Some(value) = variable {
            cluster.environment.push(("INSIDB_RESP_STRICT_SELECT".to_owned(), value.to_owned()));
            cluster.stop(0);
            cluster.restart(0);
        }
        let commands = ["SET k v", "SELECT 2", "DEL k", "SELECT 0", "GET k"];
        let replies = cluster.redis(0, &cluster.root_key, 0).pipeline(&commands);
        assert!(replies[2].starts_with(NO_DATABASE) && replies[4] == "v", "{settings}: {replies:?}");
    }
}

#[test]
fn a_select_that_is_refused_for_another_reason_counts_too() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let replies =
        Redis::login(&server, &key).pipeline(&["SET k v", "RESET", "SELECT 1", &format!("AUTH {key}"), "FLUSHDB"]);
    assert!(replies[2].starts_with("-NOAUTH") && replies[4].starts_with(NO_DATABASE), "{replies:?}");

    let mut http = server.client(&key);
    let body = json!([["SELECT", 0], ["GET", "k"], ["SELECT", 1], ["FLUSHDB"]]).to_string();
    for header in ["", "Idempotency-Key: once\r\n"] {
        let replies = http.request_with("POST", "/redis/0/pipeline", header, body.as_bytes()).json();
        assert_eq!(replies[1]["result"], "v", "{replies}");
        assert!(replies[3]["error"].as_str().unwrap().starts_with(&NO_DATABASE[1..]), "{replies}");
    }
}
