//! `INFO` and `CONFIG GET` describe the caller's own scope.

use std::collections::BTreeMap;

use serde_json::json;
use tempfile::tempdir;

use crate::{
    client::Redis,
    harness::{Server, wait_for},
};

fn info(redis: &mut Redis) -> BTreeMap<String, String> {
    let text = redis.ask(&["INFO"]);
    text.lines().filter_map(|line| line.split_once(':')).map(|(name, value)| (name.into(), value.into())).collect()
}

#[test]
fn info_counts_the_data_and_the_traffic_of_one_tenant() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (key, uuid) = server.create_key_with_id("tenant");
    let limits = json!({"bytes_in_memory": 1 << 20, "cache_when_full": "evict"});
    let set = server.admin("POST", "/admin/limits/set", &json!({"key_uuid": uuid, "limits": limits}).to_string());
    assert_eq!(set.status, 200, "{}", set.text());
    let mut stranger = Redis::login(&server, &server.create_key("stranger"));
    stranger.pipeline(&["SET a 1 EX 9", "GET a", "SELECT 1", "SET a 1", "GET b", "NOTHING"]);

    let [mut redis, second] = [(); 2].map(|()| Redis::login(&server, &key));
    redis.pipeline(&["SET disk 1", "SELECT 1", "SET a 1 EX 600", "SET b 22", "MGET a b c", "APPEND b 2", "NOTHING"]);
    let found = info(&mut redis);
    for (name, value) in [
        ("connected_clients", "2"),
        ("blocked_clients", "0"),
        ("arch_bits", "64"),
        ("total_connections_received", "2"),
        ("total_commands_processed", "10"),
        ("total_error_replies", "1"),
        ("keyspace_hits", "2"),
        ("keyspace_misses", "1"),
        ("used_memory", "6"),
        ("maxmemory", "1048576"),
        ("maxmemory_policy", "allkeys-lru"),
        ("insidb_used_disk", "5"),
        ("db0", "keys=1,expires=0,avg_ttl=0"),
    ] {
        assert_eq!(found[name], value, "{name}");
    }
    let ttl_ms: u64 = found["db1"].strip_prefix("keys=2,expires=1,avg_ttl=").unwrap().parse().unwrap();
    assert!((300_000..=600_000).contains(&ttl_ms), "{ttl_ms}");
    assert_eq!(redis.ask(&["CONFIG", "GET", "maxmemory*"]), "[maxmemory 1048576 maxmemory-policy allkeys-lru]");

    redis.ask(&["ECHO", &"x".repeat(100_000)]);
    let later = info(&mut redis);
    for name in ["total_net_input_bytes", "total_net_output_bytes"] {
        let added = later[name].parse::<u64>().unwrap() - found[name].parse::<u64>().unwrap();
        assert!((100_000..104_000).contains(&added), "{name}: {added}");
    }
    drop(second);
    wait_for("the second connection to end", || (info(&mut redis)["connected_clients"] == "1").then_some(()));

    let granted = server.client(&key).post("/alias/grant", json!({"write": ["jobs/"]})).json();
    let limited = info(&mut Redis::login(&server, granted["alias"].as_str().unwrap()));
    for name in ["connected_clients", "total_commands_processed", "used_memory", "insidb_used_disk", "db1"] {
        assert!(!limited.contains_key(name), "{name}");
    }
}

#[test]
fn without_a_database_in_the_cache_the_memory_is_the_value_stores() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let limits = json!({"databases": 16, "cache_databases": [], "bytes_on_disk": 1 << 20});
    assert_eq!(crate::applications::set_limits(&server, &key, &limits).status, 200);
    let mut redis = Redis::login(&server, &key);
    redis.pipeline(&["SET a 1", "SELECT 9", "SET b 22", "SET gone 1 PX 1"]);
    let found = wait_for("the expiry", || Some(info(&mut redis)).filter(|it| it["expired_keys"] == "1"));
    let names = [
        "used_memory",
        "used_memory_human",
        "maxmemory",
        "maxmemory_human",
        "maxmemory_policy",
        "uptime_in_days",
        "rejected_connections",
    ];
    assert_eq!(names.map(|name| &found[name]), ["5", "5B", "1048576", "1.00M", "noeviction", "0", "0"]);
    assert_eq!(
        redis.pipeline(&["CONFIG GET maxmemory", "COMMAND LIST FILTERBY PATTERN geod*"]),
        ["[maxmemory 1048576]", "[geodist]"]
    );
}

#[test]
fn the_run_id_changes_only_with_a_restart() {
    let dir = tempdir().unwrap();
    let [before, after] = [(); 2].map(|()| {
        let server = Server::start(dir.path());
        [(); 2].map(|()| info(&mut Redis::login(&server, &server.root_key))["run_id"].clone())
    });
    assert!(before[0] == before[1] && before[0] != after[0] && before[0].len() == 40, "{before:?} {after:?}");
}

#[test]
fn the_expiring_keys_of_a_large_database_are_counted() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.root_key);
    redis.pipeline(&(0..1_500).map(|n| format!("SET k{n} v EX 600")).collect::<Vec<_>>());
    for expires in [1_500, 1_499] {
        let expected = format!("keys=1500,expires={expires},");
        wait_for(&expected, || info(&mut redis)["db0"].starts_with(&expected).then_some(()));
        redis.ask(&["PERSIST", "k0"]);
    }
}

#[test]
fn what_clients_ask_on_connecting_is_answered_and_no_refusal() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let mut redis = Redis::login(&server, &key);
    assert!(info(&mut redis)["os"].starts_with("Linux"));
    let replies = redis.pipeline(&["CLIENT MAINT_NOTIFICATIONS ON", "CLUSTER SLOTS", "SENTINEL MASTERS", "NOTHING"]);
    assert!(replies.iter().all(|reply| reply.starts_with("-ERR unknown")), "{replies:?}");
    let refusals = wait_for("the statistics", || {
        let refusals = server.client(&key).get("/stats").json()["total"]["refusals"].take();
        Some(refusals.as_object()?.values().filter_map(serde_json::Value::as_u64).sum::<u64>()).filter(|sum| *sum > 0)
    });
    assert_eq!(refusals, 1);
}
