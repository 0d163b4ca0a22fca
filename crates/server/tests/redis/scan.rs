//! Commands that go through the keys do bounded work, and stay correct while many keys expire.

use std::collections::BTreeSet;

use serde_json::json;
use tempfile::tempdir;

use crate::{
    client::Redis,
    harness::{Server, wait_for},
};

/// One `SCAN`: the next cursor and the keys.
fn scan(redis: &mut Redis, cursor: &str, count: &str) -> (String, Vec<String>) {
    let reply = redis.ask(&["SCAN", cursor, "COUNT", count]);
    assert!(reply.starts_with('['), "{reply}");
    let mut words = reply.split([' ', '[', ']']).filter(|word| !word.is_empty()).map(str::to_owned);
    (words.next().unwrap(), words.collect())
}

/// The keys of a whole scan.
fn scan_all(redis: &mut Redis) -> BTreeSet<String> {
    let (mut cursor, mut found) = ("0".to_owned(), BTreeSet::new());
    loop {
        let (next, keys) = scan(redis, &cursor, "10");
        found.extend(keys);
        if next == "0" {
            return found;
        }
        cursor = next;
    }
}

/// Sets the keys `m00000` and so on in the Value Store.
fn fill(server: &Server, key: &str, thousands: u32) {
    let mut http = server.client(key);
    for thousand in 0..thousands {
        let set = |n| format!(r#"{{"op":"set","key":"m{thousand:02}{n:03}","value":"v"}}"#);
        let writes: Vec<String> = (0..1_000).map(set).collect();
        assert_eq!(http.request("POST", "/vs/batch", &format!(r#"{{"writes":[{}]}}"#, writes.join(","))).status, 200);
    }
}

#[test]
fn live_keys_are_found_among_many_that_have_just_expired() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let (mut redis, mut http) = (Redis::login(&server, &key), server.client(&key));
    redis.ask(&["SET", "z", "v"]);
    // The node removes expired keys four times a second, so a round may come too late to meet any.
    wait_for("a command to run among expired keys", || {
        let writes = (0..1_000).map(|n| json!({"op": "set", "key": format!("m{n:03}"), "value": "v", "ttl_ms": 1}));
        assert_eq!(http.post("/vs/batch", json!({"writes": writes.collect::<Vec<_>>()})).status, 200);
        wait_for("the keys to expire", || (redis.ask(&["KEYS", "*"]) == "[z]").then_some(()));
        assert_eq!(redis.ask(&["RANDOMKEY"]), "z");
        assert_eq!(scan_all(&mut redis), ["z".to_owned()].into());
        (redis.ask(&["DBSIZE"]) == "1001").then_some(())
    });
}

/// Keys that a transaction has deleted are hidden from its pages as expired keys are, and nothing removes them meanwhile.
#[test]
fn a_scan_does_not_search_far_for_the_next_live_key() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    fill(&server, &key, 2);
    let mut redis = Redis::login(&server, &key);
    let hidden: Vec<String> = (10..2_000).map(|n| format!("m{n:05}")).collect();
    redis.ask(&["MULTI"]);
    redis.ask(&["DEL"].into_iter().chain(hidden.iter().map(String::as_str)).collect::<Vec<_>>());
    redis.ask(&["SCAN", "0"]);
    let reply = redis.ask(&["EXEC"]);
    let cursor = reply.strip_prefix("[1990 [").and_then(|page| page.split(' ').next());
    let cursor = cursor.unwrap_or_else(|| panic!("{reply}"));
    assert_ne!(cursor, "0", "the scan has read all hidden keys");
    redis.ask(&["SET", "m00010", "v"]);
    assert_eq!(scan(&mut redis, cursor, "10"), ("0".to_owned(), vec!["m00010".to_owned()]));
}

/// A restarted node has lost its cursors, so this is the same as continuing a scan on another node.
#[test]
fn the_search_for_an_unknown_cursor_takes_several_calls_and_finds_it() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    fill(&server, &key, 52);
    let (mut redis, mut cursor, mut last) = (Redis::login(&server, &key), "0".to_owned(), String::new());
    while last.as_str() < "m50500" {
        let (next, mut keys) = scan(&mut redis, &cursor, "1000");
        (cursor, last) = (next, keys.pop().unwrap());
    }
    server.signal("TERM");
    assert_eq!(server.wait(), Some(0));

    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &key);
    assert_eq!(scan(&mut redis, &cursor, "10"), (cursor.clone(), Vec::new()));
    let first = wait_for("the search to end", || scan(&mut redis, &cursor, "10").1.into_iter().next());
    assert_eq!(first, format!("m{}", last[1..].parse::<u32>().unwrap() + 1));
    let first = wait_for("a scan to begin anew", || scan(&mut redis, "12345", "10").1.into_iter().next());
    assert_eq!(first, "m00000");
}

#[test]
fn pages_that_end_early_at_long_values_leave_out_no_key() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    redis.ask(&["SELECT", "1"]);
    let keys: Vec<String> = (0..1_000).map(|n| format!("m{n:0900}")).collect();
    // These are the longest values that a scan reads, and together more than the 4 MiB of a page.
    for key in &keys {
        assert_eq!(redis.ask(&["SET", key, &"v".repeat(4_096)]), "OK");
    }
    assert!(scan(&mut redis, "0", "1000").1 == keys);
    assert_eq!(redis.ask(&["KEYS", "*"]), format!("[{}]", keys.join(" ")));
    assert_eq!(scan_all(&mut redis), keys.into_iter().collect());
}
