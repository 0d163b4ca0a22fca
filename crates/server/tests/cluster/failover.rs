//! Tests three real nodes through kills, pauses and disk losses: no acknowledged write is lost, and the other nodes
//! keep serving.

use std::{
    thread,
    time::{Duration, Instant},
};

use serde_json::json;

use crate::harness::{Client, cluster::Cluster, time_bounds, wait_for};

/// The most time without an acknowledged write after the leader's process was killed.
const SILENCE_MAX: Duration = Duration::from_secs(1);

#[test]
fn any_node_serves_and_what_one_acknowledges_all_have() {
    let cluster = Cluster::start(3);
    let (key, _) = cluster.create_key(1, "tenant");
    for store in ["/vs", "/cache"] {
        for writer in 0..3 {
            let name = format!("k{writer}");
            let set = cluster.client(writer, &key).post(store, json!({"key": name, "value": "v"}));
            assert_eq!(set.status, 200, "{}", set.text());
            for reader in 0..3 {
                let got = cluster.client(reader, &key).get(&format!("{store}?key={name}"));
                assert_eq!((got.status, got.json()), (200, json!({"data": "v"})), "{store} {writer} {reader}");
            }
        }
    }
    for n in 1..=30 {
        let bumped = cluster.client(n % 3, &key).post("/vs/bump", json!({"key": "n", "value": "1"}));
        assert_eq!(bumped.json(), json!({"data": n.to_string()}));
    }
    for number in 0..3 {
        let usage = cluster.client(number, &key).get("/limits").json()["usage"].clone();
        assert_eq!(usage, json!({"bytes_on_disk": 12, "bytes_in_memory": 9}), "node {number}");
        wait_for("a stale read that is less than a second old", || {
            let stale = cluster.client(number, &key).get("/vs?key=k0&consistency=stale");
            assert_eq!(stale.status, 200);
            (stale.header("x-insidb-staleness-ms").unwrap().parse::<u64>().unwrap() < 1_000).then_some(())
        });
    }
}

#[test]
fn a_dead_leader_costs_no_acknowledged_write_and_no_cache_and_is_replaced_in_time() {
    let mut cluster = Cluster::start(3);
    let (key, _) = cluster.create_key(0, "tenant");
    let leader = cluster.leader();
    let survivor = cluster.others(leader)[0];
    let mut client = cluster.client(leader, &key);
    for n in 0..200 {
        assert_eq!(client.post("/vs", json!({"key": format!("k{n}"), "value": "v"})).status, 200);
        assert_eq!(client.post("/cache", json!({"key": format!("k{n}"), "value": "v"})).status, 200);
    }
    let generation = client.get("/cache?key=k0").header("x-insidb-cache-generation").unwrap().to_owned();
    cluster.kill(leader);
    let killed_at = Instant::now();
    cluster.set_until_done(survivor, &key, "/vs", "after", "v");
    time_bounds::check("the first write", killed_at.elapsed(), SILENCE_MAX);
    for number in cluster.others(leader) {
        let mut client = cluster.client(number, &key);
        for n in 0..200 {
            assert_eq!(client.get(&format!("/vs?key=k{n}")).status, 200, "k{n} through {number}");
            let cached = client.get(&format!("/cache?key=k{n}"));
            assert_eq!(cached.status, 200, "k{n} through {number}");
            assert_eq!(cached.header("x-insidb-cache-generation").unwrap(), generation);
        }
    }
    // A restarted node must never report an acknowledged key as missing, even in its first response.
    cluster.restart(leader);
    let mut client = cluster.client(leader, &key);
    for name in (0..200).map(|n| format!("k{n}")).chain(["after".to_owned()]) {
        assert_eq!(client.get(&format!("/vs?key={name}")).status, 200, "{name}");
    }
    assert_eq!(client.get("/cache?key=k7").header("x-insidb-cache-generation").unwrap(), generation);
    cluster.await_whole();
}

#[test]
fn a_lost_majority_keeps_the_values_and_empties_the_cache_visibly() {
    let mut cluster = Cluster::start(3);
    let (key, _) = cluster.create_key(0, "tenant");
    let mut client = cluster.client(0, &key);
    for store in ["/vs", "/cache"] {
        assert_eq!(client.post(store, json!({"key": "k", "value": "v"})).status, 200);
    }
    let generation: u64 = generation(&mut client);
    cluster.kill(1);
    cluster.kill(2);
    // Without a majority, the node refuses both reads and writes with 503.
    wait_for("the remaining node to refuse", || {
        let mut client = cluster.connect(0, &key)?;
        let answer = client.try_request("GET", "/vs?key=k", "").ok()?;
        (answer.status == 503).then_some(())
    });
    let write = cluster.client(0, &key).request("POST", "/vs", &json!({"key": "k", "value": "w"}).to_string());
    assert_eq!(write.status, 503, "{}", write.text());
    cluster.restart(1);
    cluster.restart(2);
    cluster.await_whole();
    for number in 0..3 {
        let mut client = cluster.client(number, &key);
        assert_eq!(client.get("/vs?key=k").json(), json!({"data": "v"}));
        let cached = client.get("/cache?key=k");
        assert_eq!(cached.status, 404);
        let now: u64 = cached.header("x-insidb-cache-generation").unwrap().parse().unwrap();
        assert!(now > generation, "{now}");
        assert_eq!(client.get("/limits").json()["usage"], json!({"bytes_on_disk": 2, "bytes_in_memory": 0}));
    }
    for number in 0..3 {
        cluster.kill(number);
    }
    for number in 0..3 {
        cluster.configure(number);
        cluster.spawn(number);
    }
    cluster.await_whole();
    assert_eq!(cluster.client(2, &key).get("/vs?key=k").json(), json!({"data": "v"}));
}

pub(crate) fn generation(client: &mut Client) -> u64 {
    client.get("/cache?key=k").header("x-insidb-cache-generation").unwrap().parse().unwrap()
}

#[test]
fn a_leader_that_sleeps_serves_nothing_stale_when_it_wakes() {
    let mut cluster = Cluster::start(3);
    let (key, _) = cluster.create_key(0, "tenant");
    let leader = cluster.leader();
    let other = cluster.others(leader)[0];
    assert_eq!(cluster.client(leader, &key).post("/vs", json!({"key": "k", "value": "old"})).status, 200);
    assert_eq!(cluster.client(leader, &key).post("/cache", json!({"key": "k", "value": "old"})).status, 200);
    let before = generation(&mut cluster.client(leader, &key));
    cluster.signal(leader, "STOP");
    let asleep_since = Instant::now();
    cluster.set_until_done(other, &key, "/vs", "k", "new");
    cluster.set_until_done(other, &key, "/cache", "k", "new");
    // The length of the pause is under test: it must outlast every lease.
    thread::park_timeout(Duration::from_secs(5).saturating_sub(asleep_since.elapsed()));
    let mut waiting = Client::connect(cluster.nodes[leader].public).key(&key);
    waiting
        .send(format!("GET /db/api/v1/vs?key=k HTTP/1.1\r\nHost: x\r\nAuthorization: {key}\r\n\r\n").as_bytes())
        .unwrap();
    cluster.signal(leader, "CONT");
    let answer = waiting.read_answer("GET").unwrap();
    assert!(answer.status == 503 || answer.text() == r#"{"data":"new"}"#, "{} {}", answer.status, answer.text());
    cluster.await_whole();
    for number in 0..3 {
        let mut client = cluster.client(number, &key);
        assert_eq!(client.get("/vs?key=k").json(), json!({"data": "new"}));
        assert_eq!(client.get("/cache?key=k").json(), json!({"data": "new"}));
        assert_eq!(generation(&mut client), before, "a pause costs no cache");
    }
}

#[test]
fn a_node_that_lost_its_disk_comes_back_as_another_in_the_old_ones_place() {
    let mut cluster = Cluster::start_with(3, "checkpoint_bytes = 65536");
    let (key, _) = cluster.create_key(0, "tenant");
    let mut client = cluster.client(1, &key);
    for n in 0..300 {
        let value = "x".repeat(1_000);
        assert_eq!(client.post("/vs", json!({"key": format!("k{n}"), "value": value})).status, 200);
    }
    for n in 0..50 {
        assert_eq!(client.request("DELETE", &format!("/vs?key=k{n}"), "").status, 200);
    }
    // Wipe the founder, which must rejoin instead of founding a second cluster.
    let old = cluster.id(0);
    cluster.kill(0);
    cluster.wipe(0);
    cluster.restart(0);
    cluster.await_whole();
    assert_ne!(cluster.id(0), old);
    let status = cluster.status(1);
    let ids: Vec<&str> =
        status["nodes"].as_array().unwrap().iter().map(|node| node["node"].as_str().unwrap()).collect();
    assert!(ids.len() == 3 && !ids.contains(&old.as_str()), "{status:#}");
    let mut client = cluster.client(0, &key);
    for n in 0..300 {
        let expected = if n < 50 { 404 } else { 200 };
        assert_eq!(client.get(&format!("/vs?key=k{n}")).status, expected, "k{n}");
    }
}

#[test]
fn a_node_with_the_smallest_segments_catches_up_from_the_log() {
    let mut cluster = Cluster::start_with(3, "log_segment_bytes = 1048576\nmax_value_size = 65536");
    let (key, _) = cluster.create_key(0, "tenant");
    cluster.kill(2);
    let value = "x".repeat(60_000);
    let mut client = cluster.client(0, &key);
    for n in 0..200 {
        assert_eq!(client.post("/vs", json!({"key": format!("k{n}"), "value": value})).status, 200);
    }
    // Fill one entry with many commands up to its size limit. It must still fit in a segment.
    let writers: Vec<_> = (0..48)
        .map(|writer| {
            let (mut client, value) = (cluster.client(0, &key), value.clone());
            std::thread::spawn(move || {
                for n in 0..4 {
                    let set = client.post("/vs", json!({"key": format!("w{writer}.{n}"), "value": value}));
                    assert_eq!(set.status, 200, "{}", set.text());
                }
            })
        })
        .collect();
    for writer in writers {
        writer.join().unwrap();
    }
    cluster.restart(2);
    cluster.await_whole();
    assert!(!cluster.log_text(2).contains("installing a snapshot"), "it should have come from the log");
    let mut client = cluster.client(2, &key);
    for last in ["k199", "w47.3"] {
        assert_eq!(client.get(&format!("/vs?key={last}")).json(), json!({"data": value}), "{last}");
    }
}

#[test]
fn a_node_that_lost_its_log_and_store_alone_does_not_come_back_as_itself() {
    let mut cluster = Cluster::start(3);
    let old = cluster.id(2);
    cluster.kill(2);
    for part in ["log", "store"] {
        std::fs::remove_dir_all(cluster.nodes[2].dir.join(part)).unwrap();
    }
    // The node must refuse every restart. It must never answer its peers under its old id, which would be fatal to the
    // leader.
    for _ in 0..6 {
        let said = cluster.refusal(2);
        assert!(said.contains("its log is empty: it was lost"), "{said}");
    }
    cluster.wipe(2);
    cluster.restart(2);
    cluster.await_whole();
    assert_ne!(cluster.id(2), old);
}

#[test]
fn a_patient_command_over_http_waits_for_its_nodes_lease() {
    let mut cluster = Cluster::start(3);
    let (key, _) = cluster.create_key(0, "patient");
    let patience = r#"{"key_uuid":"patient","limits":{"patience_ms":30000}}"#;
    assert_eq!(cluster.admin(0, "POST", "/admin/limits/set", patience).status, 200);
    [1, 2].into_iter().for_each(|node| cluster.kill(node));
    let mut client = cluster.client(0, &key);
    wait_for("the lease to end", || (client.get("/stats").status == 503).then_some(()));
    let sending = thread::spawn(move || client.request("POST", "/redis/0", r#"["INCR","n"]"#));
    [1, 2].into_iter().for_each(|node| cluster.spawn(node));
    assert_eq!(sending.join().unwrap().text(), r#"{"result":1}"#);
}
