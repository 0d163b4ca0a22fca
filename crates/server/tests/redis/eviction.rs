//! A full Cache, as Redis clients see it.

use resp::request;
use serde_json::json;
use tempfile::tempdir;

use crate::{
    client::Redis,
    harness::{Client, Server},
};

/// A connection to the Cache, and the id of its API key.
fn tenant(server: &Server, when_full: &str, bytes_in_memory: u64) -> (Redis, String) {
    let (key, uuid) = server.create_key_with_id(when_full);
    let limits = json!({"bytes_in_memory": bytes_in_memory, "cache_when_full": when_full, "rate_per_second_data_limit": 1_000_000});
    limit(server, &uuid, &limits);
    let mut redis = Redis::login(server, &key);
    redis.ask(&["SELECT", "1"]);
    (redis, uuid)
}

fn limit(server: &Server, uuid: &str, limits: &serde_json::Value) {
    let answer = server.admin("POST", "/admin/limits/set", &json!({"key_uuid": uuid, "limits": limits}).to_string());
    assert_eq!(answer.status, 200, "{}", answer.text());
}

fn pipeline(redis: &mut Redis, commands: &[&[&str]]) -> Vec<String> {
    let mut bytes = Vec::new();
    commands.iter().for_each(|command| request::write(&mut bytes, command));
    redis.send(&bytes);
    commands.iter().map(|_| redis.read().unwrap()).collect()
}

/// Replaces the tenant's keys by 1,200 of ten bytes each, which are more than two steps of eviction remove.
fn fill(redis: &mut Redis) {
    assert_eq!(redis.ask(&["FLUSHDB"]), "OK");
    let keys: Vec<_> = (0..1_200).map(|number| format!("{number:06}")).collect();
    for keys in keys.chunks(300) {
        let command: Vec<_> = ["MSET"].into_iter().chain(keys.iter().flat_map(|key| [key, "vvvv"])).collect();
        assert_eq!(redis.ask(&command), "OK");
    }
}

fn metric(server: &Server, name: &str) -> u64 {
    let mut client = Client::connect(server.private);
    client.send(b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
    let page = client.read_answer("GET").unwrap();
    page.text().lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap()
}

#[test]
fn every_way_to_write_evicts_until_it_fits() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (mut redis, uuid) = tenant(&server, "evict", 12_000);
    let large = "x".repeat(11_000);
    let ways: [(&[&[&str]], &[&str]); 6] = [
        (&[&["SET", "k", &large]], &["OK"]),
        (&[&["APPEND", "k", &large]], &["11000"]),
        (&[&["MSET", "k", &large, "l", "1"]], &["OK"]),
        (&[&["MULTI"], &["SET", "k", &large], &["INCR", "n"], &["EXEC"]], &["OK", "QUEUED", "QUEUED", "[OK 1]"]),
        (&[&["EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", "1", "k", &large]], &["OK"]),
        // Each write is done once, and in its order.
        (
            &[&["INCR", "n"], &["SET", "k", &large], &["SET", "k", "last"], &["INCR", "n"], &["GET", "k"]],
            &["1", "OK", "OK", "2", "last"],
        ),
    ];
    for (commands, replies) in ways {
        fill(&mut redis);
        assert_eq!(pipeline(&mut redis, commands), replies, "{}", commands[0][0]);
    }
    fill(&mut redis);
    let before = metric(&server, "insidb_cache_evicted_keys_total");
    limit(&server, &uuid, &json!({"bytes_in_memory": 102}));
    assert_eq!(pipeline(&mut redis, &[&["SET", "k", "1"], &["DBSIZE"]]), ["OK", "11"], "after the quota was lowered");
    assert_eq!(metric(&server, "insidb_cache_evicted_keys_total") - before, 1_190);
    let evicted = format!("evicted_keys:{}", before + 1_190);
    assert!(redis.ask(&["INFO", "stats"]).contains(&evicted), "the only tenant has all evictions");
}

#[test]
fn a_full_node_refuses_only_the_writes_that_need_memory() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_CACHE_BYTES_MAX", "1048576")]);
    let (mut redis, _) = tenant(&server, "refuse", 1 << 30);
    assert_eq!(redis.ask(&["MSET", "a", &"x".repeat(1_048_569), "n", "1", "d", "123"]), "OK");
    let commands: [&[&str]; 7] = [
        &["INCR", "new"],
        &["SET", "new", "1"],
        &["INCR", "n"],
        &["DEL", "d"],
        &["SET", "long", "too long"],
        &["INCR", "new"],
        &["INCRBY", "n", "100"],
    ];
    let replies = pipeline(&mut redis, &commands);
    let words: Vec<_> = replies.iter().map(|reply| reply.split(' ').next().unwrap()).collect();
    assert_eq!(words, ["-OOM", "-OOM", "2", "1", "-OOM", "1", "-OOM"]);
    assert_eq!(metric(&server, "insidb_stored_bytes{store=\"cache\"}"), 1_048_576);
}

#[test]
fn set_and_incr_evict_on_a_full_node() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_CACHE_BYTES_MAX", "1048576")]);
    let (mut redis, _) = tenant(&server, "evict", 1 << 30);
    let long = "x".repeat(50_000);
    for number in 0..30 {
        let key = format!("{number}{long}");
        assert_eq!(pipeline(&mut redis, &[&["INCR", &key], &["SET", &number.to_string(), &long]]), ["1", "OK"]);
    }
    assert!(metric(&server, "insidb_stored_bytes{store=\"cache\"}") <= 1_048_576);
    let (mut other, _) = tenant(&server, "refuse", 1 << 30);
    assert_eq!(other.ask(&["SET", "k", &long.repeat(4)]), "OK");
}
