//! Nodes with a budget and a full Cache are upgraded with the level held, and taken back.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::Duration,
};

use serde_json::json;

use super::{
    Release::{Earlier, This},
    feature_level, transfer,
};
use crate::harness::{
    Client,
    books::{check_hashes, until_served},
    cluster::Cluster,
    redis::meanwhile,
    wait_for,
};

const BUDGET_MIB: u64 = 512;
/// The capacity of the Cache that 8da595f has in this budget.
const CACHE_MIB: u64 = 27;
/// So many writes of 100 kB exceed that capacity.
const FILLING_WRITES: usize = 320;
/// The pause of the writer after a node did not serve.
const PAUSE: Duration = Duration::from_millis(2);

#[test]
#[ignore = "needs the insid of the release before, in EARLIER_INSID: run `just upgrade`"]
fn a_held_upgrade_and_the_way_back_keep_nodes_with_a_full_cache_within_their_budget() {
    // The releases before 0.6.0 have no budget.
    if String::from_utf8_lossy(&Earlier.version()).contains(" 0.1.0") {
        return;
    }
    let settings = format!("memory = '{BUDGET_MIB}MiB'\nfeature_level_max = 9");
    let mut cluster = Cluster::plan(3).earlier(&Earlier.program()).settings(&settings).start();
    let (key, id) = cluster.create_key(0, "evicting");
    let limits = json!({"key_uuid": id, "limits": {"bytes_in_memory": BUDGET_MIB << 20, "cache_when_full": "evict"}});
    assert_eq!(cluster.ask_admin("/admin/limits/set", &limits).status, 200);

    let addresses = Vec::from_iter(cluster.nodes.iter().map(|node| node.public));
    let (written, mut attempt) = (AtomicUsize::new(0), 0_usize);
    let write = || {
        attempt += 1;
        let mut command = vec!["MSET".to_owned()];
        command.extend((0..100).flat_map(|number| [format!("{attempt}:{number}"), "v".repeat(1_000)]));
        let (body, client) = (json!(command).to_string(), Client::try_connect(addresses[attempt % 3]).ok());
        let answer = client.and_then(|client| client.key(&key).try_request("POST", "/redis/1", &body).ok());
        // `MASTERDOWN` has the status 400, like any error of a command.
        if let Some(answer) = answer.filter(|it| ![429, 503].contains(&it.status) && !it.text().contains("MASTERDOWN"))
        {
            assert_eq!(answer.status, 200, "{}", answer.text());
            written.fetch_add(1, Ordering::SeqCst);
        } else {
            thread::park_timeout(PAUSE);
        }
    };
    let refill = |cluster: &Cluster| {
        let before = written.load(Ordering::SeqCst);
        for count in before..before + FILLING_WRITES {
            wait_for("a write", || (written.load(Ordering::SeqCst) > count).then_some(()));
        }
        check_cache(cluster, &key);
        (0..3).for_each(|node| check_peak(cluster, node));
    };
    meanwhile(write, || {
        refill(&cluster);
        for release in [This, Earlier] {
            cluster.program = release.program();
            for node in 0..3 {
                assert_eq!(cluster.stop(node), Some(0));
                cluster.restart(node);
                cluster.await_voters();
                check_cache(&cluster, &key);
                // The leader decides what is evicted, so each release must lead followers of the other.
                transfer(&cluster, (node + 1) % 3, node);
                refill(&cluster);
            }
            assert_eq!(feature_level(&cluster), 9);
        }
    });
    cluster.await_whole();
    check_hashes(&cluster);
}

/// The Cache was not lost, and has not outgrown the earlier release.
fn check_cache(cluster: &Cluster, key: &str) {
    let limits = until_served(|| cluster.client(0, key).get("/limits"));
    let mib = limits.json()["usage"]["bytes_in_memory"].as_u64().unwrap() >> 20;
    assert!((CACHE_MIB * 3 / 4..=CACHE_MIB).contains(&mib), "the Cache holds {mib} MiB");
}

fn check_peak(cluster: &Cluster, node: usize) {
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.pid(node))).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    let kib: u64 = peak.trim_end_matches("kB").trim().parse().unwrap();
    assert!(kib <= BUDGET_MIB << 10, "node {node} has reached {kib} KiB");
}
