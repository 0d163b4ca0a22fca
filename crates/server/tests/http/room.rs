//! Tests eviction from a full Cache (`cache_when_full`).

use serde_json::json;

use crate::harness::{Client, Server, wait_for};

fn evicting(server: &Server, bytes_in_memory: u64) -> Client {
    let (key, uuid) = server.create_key_with_id("evicting");
    let limits = json!({"bytes_in_memory": bytes_in_memory, "cache_when_full": "evict", "rate_per_second_data_limit": 1_000_000});
    let answer = server.admin("POST", "/admin/limits/set", &json!({"key_uuid": uuid, "limits": limits}).to_string());
    assert_eq!(answer.status, 200, "{}", answer.text());
    server.client(&key)
}

fn set(client: &mut Client, key: &str, bytes: usize) -> u16 {
    client.post("/cache", json!({"key": key, "value": "x".repeat(bytes)})).status
}

#[test]
fn old_keys_of_the_same_scope_go_and_those_that_are_read_stay() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut other = server.client(&server.create_key("other"));
    assert_eq!(set(&mut other, "theirs", 1_000), 200);
    let mut client = evicting(&server, 100 * 1_000);
    assert_eq!(client.get("/limits").json()["max_limits"]["cache_when_full"], "evict");
    assert_eq!(set(&mut client, "hot", 997), 200);
    for n in 0..1_000 {
        assert_eq!(set(&mut client, &format!("cold/{n:04}"), 991), 200, "write {n}");
        if n % 10 == 0 {
            assert_eq!(client.get("/cache?key=hot").status, 200, "after {n} writes");
        }
    }
    assert!(client.get("/limits").json()["usage"]["bytes_in_memory"].as_u64().unwrap() <= 100_000);
    assert_eq!(other.get("/cache?key=theirs").status, 200);
    // A write that is larger than the quota evicts nothing.
    let before = client.get("/limits").text().to_owned();
    assert_eq!(set(&mut client, "huge", 100_000), 400);
    assert_eq!(client.get("/limits").text(), before);
    // A large write needs more than one step of eviction.
    assert_eq!(set(&mut client, "large", 99_000), 200);
    // The full Cache does not affect writes to the Value Store.
    assert_eq!(client.post("/vs", json!({"key": "k", "value": "v"})).status, 200);
}

/// `cache_bytes_max` is the node's own bound, whatever the quotas say.
#[test]
fn a_full_node_makes_room_in_the_writers_scope() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_CACHE_BYTES_MAX", "3000000")]);
    let mut other = server.client(&server.create_key("other"));
    let mut client = evicting(&server, 1 << 30);
    for n in 0..10 {
        assert_eq!(set(&mut other, &format!("theirs/{n}"), 100_000), 200);
    }
    for n in 0..60 {
        assert_eq!(set(&mut client, &format!("mine/{n:02}"), 100_000), 200, "write {n}");
    }
    assert_eq!(client.get("/cache?key=mine/59").status, 200);
    for n in 0..10 {
        assert_eq!(other.get(&format!("/cache?key=theirs/{n}")).status, 200, "another scope's key {n}");
    }
}

fn usage(client: &mut Client) -> u64 {
    client.get("/limits").json()["usage"]["bytes_in_memory"].as_u64().unwrap()
}

#[test]
fn a_tenant_that_evicts_and_fills_the_node_locks_nobody_out() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_CACHE_BYTES_MAX", "3000000")]);
    let mut first = evicting(&server, 1 << 30);
    for n in 0..40 {
        assert_eq!(set(&mut first, &format!("{n:02}"), 99_998), 200);
    }
    let mut refusing = server.client(&server.create_key("refusing"));
    let accepted = (0..30).take_while(|n| set(&mut refusing, &format!("{n:02}"), 99_998) == 200).count();
    assert!((15..=16).contains(&accepted), "it gets memory until both hold about the same: {accepted}");

    let mut second = evicting(&server, 1 << 30);
    for n in 0..20 {
        assert_eq!(set(&mut second, &format!("{n:02}"), 99_998), 200, "write {n}");
    }
    let held = [&mut first, &mut second, &mut refusing].map(usage);
    assert!(held[..2].iter().all(|bytes| (500_000..=800_000).contains(bytes)), "{held:?}");
    assert_eq!(held[2], accepted as u64 * 100_000, "a tenant that does not evict loses nothing");
    assert_eq!(set(&mut second, "huge", 1_040_000), 503);
    assert_eq!([&mut first, &mut second, &mut refusing].map(usage), held, "nothing is evicted in vain");
}

#[test]
fn a_get_of_many_keys_counts_as_a_use() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = evicting(&server, 100 * 1_000);
    assert_eq!(set(&mut client, "hot", 997), 200);
    for n in 0..500 {
        assert_eq!(set(&mut client, &format!("cold/{n:04}"), 991), 200, "write {n}");
        assert!(client.post("/cache/get", json!({"keys": ["hot"]})).json()["entries"][0].is_object(), "after {n}");
    }
}

#[test]
fn a_read_with_no_touch_is_no_use() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = evicting(&server, 100 * 1_000);
    assert_eq!(set(&mut client, "seen", 996), 200);
    for n in 0..120 {
        assert_eq!(set(&mut client, &format!("cold/{n:04}"), 991), 200, "write {n}");
        for path in ["/cache?key=seen", "/cache/raw?key=seen", "/redis/1/GET/seen"] {
            assert!([200, 404].contains(&client.request_with("GET", path, "X-InsiDB-No-Touch: true\r\n", b"").status));
        }
    }
    assert_eq!(client.get("/cache?key=seen").status, 404);
}

#[test]
fn an_unused_quota_that_follows_the_node_is_lent_and_a_full_cache_takes_deletes() {
    let dir = tempfile::tempdir().unwrap();
    let limits = [("INSIDB_CACHE_BYTES_MAX", "4MiB"), ("INSIDB_CACHE_OVERHEAD_BYTES_MAX", "4MiB")];
    let server = Server::start_with(dir.path(), &[], &limits);
    let tenant = |name, limits| {
        let (key, uuid) = server.create_key_with_id(name);
        let body = json!({"key_uuid": uuid, "limits": limits}).to_string();
        assert_eq!(server.admin("POST", "/admin/limits/set", &body).status, 200);
        server.client(&key)
    };
    let mut lender = tenant("lender", json!({"auto_quotas": "memory"}));
    let mut counters = tenant("counters", json!({"bytes_in_memory": 1 << 20, "rate_per_second_data_limit": 1_000_000}));
    wait_for("the quota", || (lender.get("/limits").json()["max_limits"]["bytes_in_memory"] == 3 << 20).then_some(()));
    let mut batches = (0..).map(|round| {
        let set = |number| json!({"op": "set", "key": format!("{round}:{number}"), "value": "1", "ttl_ms": 3_600_000});
        counters.post("/cache/batch", json!({"writes": Vec::from_iter((0..1_000).map(set))})).status
    });
    let accepted = batches.by_ref().take_while(|status| *status == 200).count();
    assert!(accepted > 60, "only {accepted} thousand keys, which take about as much as the quota's own share");
    let body = |number| json!({"key": format!("0:{number}")}).to_string();
    for number in 0..1_000 {
        let answer = counters.request_with(
            "DELETE",
            "/cache",
            &format!("Idempotency-Key: {number}\r\n"),
            body(number).as_bytes(),
        );
        assert_eq!(answer.status, 200, "delete {number}: {}", answer.text());
    }
}
