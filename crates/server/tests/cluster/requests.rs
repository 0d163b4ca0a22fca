//! Tests idempotency records and eviction across leader changes: all nodes must keep and drop the same data.

use serde_json::json;

use crate::harness::{Client, books::check_hashes, cluster::Cluster, wait_for};

/// A client that gets no response retries on another node with the same idempotency key. Every bump must count once.
#[test]
fn a_request_counts_once_while_its_leader_is_killed() {
    let mut cluster = Cluster::start(3);
    let (key, _) = cluster.create_key(0, "tenant");
    let mut number = 0;
    let mut bump = |cluster: &Cluster, name: usize| {
        let headers = format!("Idempotency-Key: bump {name}\r\n");
        let body = json!({"key": "n", "value": "1"}).to_string();
        wait_for("an answer", || {
            number += 1;
            let mut client = cluster.connect(number % 3, &key)?;
            let answer = client.try_request_with("POST", "/vs/bump", &headers, body.as_bytes()).ok()?;
            (answer.status == 200).then(|| answer.json()["data"].as_str().unwrap().to_owned())
        })
    };
    for round in 0..3 {
        for name in 0..20 {
            assert_eq!(bump(&cluster, round * 100 + name), (round * 20 + name + 1).to_string());
        }
        let leader = cluster.leader();
        cluster.kill(leader);
        // A retry on the new leader returns the original response, and does not bump again.
        for name in 0..20 {
            assert_eq!(bump(&cluster, round * 100 + name), (round * 20 + name + 1).to_string(), "round {round}");
        }
        cluster.restart(leader);
        cluster.await_whole();
    }
    check_hashes(&cluster);
}

#[test]
fn every_node_answers_a_repeated_rotation_with_the_same_secret() {
    let mut cluster = Cluster::start(3);
    let (live, uuid) = cluster.create_key(0, "tenant");
    let body = json!({"key_uuid": uuid}).to_string();
    let rotate = |cluster: &Cluster, node: usize| {
        wait_for("an answer", || {
            let mut client = Client::connect(cluster.nodes[node].private).key(&cluster.root_key);
            let answer = client.request_with("POST", "/admin/api/rotate", "Idempotency-Key: r\r\n", body.as_bytes());
            (answer.status == 200).then(|| answer.json())
        })
    };
    let leader = cluster.leader();
    let first = rotate(&cluster, leader);
    check_hashes(&cluster);
    cluster.stop(leader);
    for node in (0..3).filter(|node| *node != leader) {
        assert_eq!(rotate(&cluster, node), first);
        for secret in [&live, first["key"].as_str().unwrap()] {
            wait_for("a valid secret", || (cluster.client(node, secret).get("/ping").status == 200).then_some(()));
        }
    }
}

/// Nodes serve different reads, but must evict the same keys.
#[test]
fn replicas_evict_the_same_keys() {
    let mut cluster = Cluster::start(3);
    let (key, uuid) = cluster.create_key(0, "tenant");
    let limits =
        json!({"bytes_in_memory": 20_000, "cache_when_full": "evict", "rate_per_second_data_limit": 1_000_000});
    let body = json!({"key_uuid": uuid, "limits": limits}).to_string();
    assert_eq!(cluster.admin(0, "POST", "/admin/limits/set", &body).status, 200);
    let mut clients = [0, 1, 2].map(|number| cluster.client(number, &key));
    for n in 0..600 {
        let [writer, readers @ ..] = &mut clients;
        let set = json!({"key": format!("k{n:04}"), "value": "x".repeat(95)});
        assert_eq!(writer.post("/cache", set).status, 200, "write {n}");
        for (reader, seen) in readers.iter_mut().zip([n / 2, n / 3]) {
            let answer = reader.get(&format!("/cache?key=k{seen:04}"));
            assert!([200, 404].contains(&answer.status), "{}", answer.text());
        }
    }
    let leader = cluster.leader();
    cluster.stop(leader);
    cluster.restart(leader);
    cluster.await_whole();
    check_hashes(&cluster);
}

/// A follower learns from the leader that the Cache is full, and chooses by its own state which scope loses keys.
#[test]
fn a_full_cache_frees_memory_for_writes_through_any_node() {
    let cluster = Cluster::start_with(3, "cache_bytes_max = 1048576");
    let (evicting, uuid) = cluster.create_key(0, "evicting");
    let body = json!({"key_uuid": uuid, "limits": {"cache_when_full": "evict"}}).to_string();
    assert_eq!(cluster.admin(0, "POST", "/admin/limits/set", &body).status, 200);
    let (refusing, _) = cluster.create_key(0, "refusing");
    for (key, writes) in [(&evicting, 30), (&refusing, 6)] {
        for n in 0..writes {
            cluster.set_until_done(n % 3, key, "/cache", &format!("k{n:02}"), &"x".repeat(50_000));
        }
    }
    let usage = |key| cluster.client(0, key).get("/limits").json()["usage"]["bytes_in_memory"].as_u64().unwrap();
    assert_eq!(usage(&refusing), 6 * 50_003);
    assert!((500_000..=1_048_576 - 6 * 50_003).contains(&usage(&evicting)));
    check_hashes(&cluster);
}
