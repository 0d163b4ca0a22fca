//! Tests key expiry and conditional writes.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::{
    data::{check, check_both},
    harness::{Client, Server, wait_for},
};

const BOTH_STORES: &str = r#"
POST /STORE {"key":"a","value":"1","if_revision":0}
  200 r1
POST /STORE {"key":"a","value":"2","if_revision":0}
  409 r1 The key was last written at another revision
POST /STORE {"key":"a","value":"2","if_revision":1}
  200 r2
POST /STORE {"key":"a","value":"3","if_value":"1"}
  409 r2 The stored value differs, or the key is absent
POST /STORE {"key":"a","value":"3","if_value":"2","ttl_ms":600000}
  200 r3
POST /STORE/touch {"key":"a","ttl_ms":900000,"if_value":"3"}
  200 r4
GET /STORE?key=a
  200 r3 {"data":"3"}
POST /STORE/touch {"key":"a","ttl_ms":null}
  200 r5
POST /STORE/touch {"key":"absent","ttl_ms":5}
  404 r5 Key not found
POST /STORE/cas {"key":"a","old_value":"3","new_value":"4","keep_ttl":true}
  200 r6
POST /STORE/setnx {"key":"lock","value":"mine","ttl_ms":600000}
  200 r7
DELETE /STORE {"key":"lock","if_value":"yours"}
  409 r7 The stored value differs, or the key is absent
DELETE /STORE?key=lock {"if_value":"mine"}
  200 r8
DELETE /STORE {"key":"lock","if_revision":7}
  409 r8 The key was last written at another revision
POST /STORE {"key":"a","value":"5","ttl_ms":0}
  400 Field `ttl_ms` must be 1 to 315360000000
POST /STORE {"key":"a","value":"5","ttl_ms":315360000001}
  400 Field `ttl_ms` must be 1 to 315360000000
POST /STORE {"key":"a","value":"5","ttl_ms":-1}
  400 Field `ttl_ms` must be a whole number, 1 or more
POST /STORE {"key":"a","value":"5","ttl_ms":1.5}
  400 Field `ttl_ms` must be a whole number, 1 or more
POST /STORE {"key":"a","value":"5","ttl_ms":"60"}
  400 Field `ttl_ms` must be a whole number, 1 or more
POST /STORE {"key":"a","value":"5","ttl_ms":null}
  400 Field `ttl_ms` must be a whole number, 1 or more
POST /STORE {"key":"a","value":"5","ttl_ms":5,"keep_ttl":true}
  400 Give `ttl_ms` or `keep_ttl`, not both
POST /STORE {"key":"a","value":"5","keep_ttl":"yes"}
  400 Field `keep_ttl` must be true or false
POST /STORE {"key":"a","value":"5","if_revision":1,"if_value":"4"}
  400 Give `if_revision` or `if_value`, not both
POST /STORE {"key":"a","value":"5","if_revision":-1}
  400 Field `if_revision` must be a whole number, 0 or more
POST /STORE/setnx {"key":"a","value":"5","if_revision":0}
  400 setnx takes no `if_revision`: it has a condition of its own
POST /STORE/setnx {"key":"a","value":"5","keep_ttl":true}
  400 Field `keep_ttl` is for a key that exists: setnx makes one
POST /STORE/cas {"key":"a","old_value":"4","new_value":"5","if_value":"4"}
  400 cas takes no `if_value`: it has a condition of its own
POST /STORE/touch {"key":"a"}
  400 Field `ttl_ms` is missing
POST /STORE/touch {"key":"a","ttl":5}
  400 Field `ttl` is not known here: did you mean `ttl_ms`?
GET /STORE?key=a
  200 r6 {"data":"4"}
"#;

#[test]
fn both_stores_answer_alike() {
    check_both(BOTH_STORES);
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let counter = r#"
POST /vs/bump {"key":"n","value":"2","ttl_ms":600000,"if_revision":0}
  200 r1 {"data":"2"}
POST /vs/bump {"key":"n","value":"2","if_revision":0}
  409 r1 The key was last written at another revision
POST /vs/bump {"key":"n","value":"2","ttl_ms":0}
  400 Field `ttl_ms` must be 1 to 315360000000
"#;
    check(&mut server.client(&server.create_key("tenant")), counter);
}

fn ttl_ms(client: &mut Client, path: &str) -> Option<u64> {
    client.get(path).header("x-insidb-ttl-ms").map(|ttl_ms| ttl_ms.parse().unwrap())
}

/// Times count whole milliseconds.
const LATE_MAX: Duration = Duration::from_millis(1);

/// The key must not expire early, and must not be visible after its expiry.
#[test]
fn a_key_lives_as_long_as_it_was_given() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = server.client(&server.create_key("tenant"));
    for (store, ttl_ms) in [("/vs", 1), ("/cache", 1), ("/vs", 700), ("/cache", 700)] {
        let ttl = Duration::from_millis(ttl_ms);
        let called = Instant::now();
        assert_eq!(client.post(store, json!({"key": "k", "value": "v", "ttl_ms": ttl_ms})).status, 200);
        let written = Instant::now();
        loop {
            let asked = Instant::now();
            let answer = client.get(&format!("{store}?key=k"));
            match answer.status {
                200 => {
                    let late = asked.saturating_duration_since(written + ttl);
                    assert!(late <= LATE_MAX, "{store}: it is seen {late:?} after its time");
                    let left_ms: u64 = answer.header("x-insidb-ttl-ms").unwrap().parse().unwrap();
                    assert!((1..=ttl_ms).contains(&left_ms));
                }
                404 => break assert!(called.elapsed() >= ttl, "{store}: it is gone after {:?}", called.elapsed()),
                status => panic!("{status} {}", answer.text()),
            }
        }
        assert_eq!(client.post(&format!("{store}/setnx"), json!({"key": "k", "value": "w"})).status, 200);
        assert_eq!(client.request("DELETE", &format!("{store}?key=k"), "").status, 200);
    }
}

#[test]
fn iterate_reports_no_more_time_to_live_than_an_earlier_get() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = server.client(&server.create_key("tenant"));
    for store in ["/vs", "/cache"] {
        client.post(store, json!({"key": "k", "value": "v", "ttl_ms": 600_000}));
        let left_ms = wait_for("the time to live to fall", || {
            let left_ms: u64 = client.get(&format!("{store}?key=k")).header("x-insidb-ttl-ms")?.parse().unwrap();
            (left_ms < 600_000).then_some(left_ms)
        });
        let page = client.get(&format!("{store}/iterate?prefix=k&entries=true")).json();
        assert!(page["entries"][0]["ttl_ms"].as_u64().unwrap() <= left_ms, "{store}: {page}, after {left_ms}");
    }
}

#[test]
fn iterate_lists_no_key_that_a_get_has_found_expired() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = server.client(&server.create_key("tenant"));
    for store in ["/vs", "/cache"] {
        assert_eq!(client.post(store, json!({"key": "stays", "value": ""})).status, 200);
        // The keys of a batch expire together, and one step does not remove them all.
        let writes = (0..1_000).map(|n| json!({"op": "set", "key": format!("s{n:03}"), "value": "", "ttl_ms": 1}));
        assert_eq!(client.post(&format!("{store}/batch"), json!({"writes": Vec::from_iter(writes)})).status, 200);
        wait_for("the expiry", || (client.get(&format!("{store}?key=s999")).status == 404).then_some(()));
        assert_eq!(client.get(&format!("{store}/iterate?prefix=s")).json(), json!(["stays"]));
    }
}

#[test]
fn what_is_written_says_whether_the_key_still_expires() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = server.client(&server.create_key("tenant"));
    for store in ["/vs", "/cache"] {
        let path = format!("{store}?key=k");
        client.post(store, json!({"key": "k", "value": "1", "ttl_ms": 600_000}));
        assert!(ttl_ms(&mut client, &path).is_some_and(|left_ms| left_ms > 500_000));
        client.post(store, json!({"key": "k", "value": "2", "keep_ttl": true}));
        assert!(ttl_ms(&mut client, &path).is_some());
        client.post(&format!("{store}/touch"), json!({"key": "k", "ttl_ms": 60_000}));
        assert!(ttl_ms(&mut client, &path).is_some_and(|left_ms| left_ms <= 60_000));
        client.post(store, json!({"key": "k", "value": "3"}));
        assert_eq!(ttl_ms(&mut client, &path), None);
    }
    for _ in 0..2 {
        client.post("/vs/bump", json!({"key": "minute", "value": "1", "ttl_ms": 60_000}));
    }
    assert!(ttl_ms(&mut client, "/vs?key=minute").is_some());
}

#[test]
fn usage_and_pages_follow_and_a_quota_refuses_nobody_for_what_has_expired() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let (key, uuid) = server.create_key_with_id("tenant");
    let limits = json!({"bytes_on_disk": 10, "bytes_in_memory": 10, "rate_per_second_data_limit": 1_000_000});
    let answer = server.admin("POST", "/admin/limits/set", &json!({"key_uuid": uuid, "limits": limits}).to_string());
    assert_eq!(answer.status, 200);
    let mut client = server.client(&key);
    for (store, usage) in [("/vs", "bytes_on_disk"), ("/cache", "bytes_in_memory")] {
        for round in 0..20 {
            let full = json!({"key": format!("k{}", round % 10), "value": "12345678", "ttl_ms": 5});
            let answer = client.post(store, full);
            assert_eq!(answer.status, 200, "round {round}: {}", answer.text());
            std::thread::sleep(Duration::from_millis(8));
        }
        wait_for("the usage to follow", || (client.get("/limits").json()["usage"][usage] == 0).then_some(()));
        assert_eq!(client.get(&format!("{store}/iterate?prefix=k")).text(), "[]");
    }
}

#[test]
fn a_write_succeeds_when_more_keys_have_expired_than_one_step_removes() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let (key, uuid) = server.create_key_with_id("tenant");
    let limits = json!({"bytes_on_disk": 30_000, "bytes_in_memory": 30_000, "rate_per_second_data_limit": 1_000_000});
    let answer = server.admin("POST", "/admin/limits/set", &json!({"key_uuid": uuid, "limits": limits}).to_string());
    assert_eq!(answer.status, 200);
    let mut client = server.client(&key);
    let large = "x".repeat(29_990);
    for store in ["/vs", "/cache"] {
        let batch = format!("{store}/batch");
        let set = json!({"op": "set", "key": "large", "value": large});
        for (path, body) in [(store, json!({"key": "large", "value": large})), (&batch, json!({"writes": [set]}))] {
            for first in [0, 1_000, 2_000] {
                let set = |number| json!({"op": "set", "key": format!("{number:06}"), "value": "vvvv", "ttl_ms": 1});
                let writes: Vec<_> = (first..first + 1_000).map(set).collect();
                assert_eq!(client.post(&batch, json!({"writes": writes})).status, 200);
            }
            wait_for("the keys to expire", || (client.get(&format!("{store}?key=002999")).status == 404).then_some(()));
            let answer = client.post(path, body);
            assert_eq!(answer.status, 200, "{path}: {}", answer.text());
            assert_eq!(client.request("DELETE", &format!("{store}?key=large"), "").status, 200);
        }
    }
}

/// The downtime of a single node is measured by the wall clock.
#[test]
fn time_goes_on_while_the_node_is_down() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let mut client = server.client(&key);
    for (name, ttl_ms) in [("short", 300), ("long", 600_000)] {
        assert_eq!(client.post("/vs", json!({"key": name, "value": "v", "ttl_ms": ttl_ms})).status, 200);
    }
    server.kill();
    std::thread::sleep(Duration::from_millis(350));
    let server = Server::start(dir.path());
    let mut client = server.client(&key);
    assert_eq!(client.get("/vs?key=short").status, 404);
    assert!(ttl_ms(&mut client, "/vs?key=long").is_some_and(|left_ms| left_ms < 600_000));
}

/// Nothing else reads or writes, so the log has no later time than the key's own.
#[test]
fn a_key_is_in_no_listing_from_the_moment_it_expires() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = server.client(&server.create_key("tenant"));
    for store in ["vs", "cache"] {
        assert_eq!(client.post(&format!("/{store}"), json!({"key": "a2", "value": "v"})).status, 200);
        for options in ["", "&entries=true"] {
            assert_eq!(client.post(&format!("/{store}"), json!({"key": "a1", "value": "v", "ttl_ms": 1})).status, 200);
            std::thread::sleep(Duration::from_millis(5));
            let page = client.get(&format!("/{store}/iterate?prefix=a{options}"));
            assert!(page.text().contains("a2") && !page.text().contains("a1"), "{store}: {}", page.text());
        }
    }
}
