//! A cluster of an earlier release is upgraded node by node under traffic. `EARLIER_INSID` names that release's program.

use std::path::PathBuf;

use serde_json::json;

use crate::harness::{cluster::Cluster, history::Traffic};

#[derive(Clone, Copy)]
enum Release {
    Earlier,
    This,
}

use Release::{Earlier, This};

impl Release {
    fn program(self) -> PathBuf {
        match self {
            Earlier => std::env::var("EARLIER_INSID").unwrap().into(),
            This => env!("CARGO_BIN_EXE_insid").into(),
        }
    }
}

#[test]
#[ignore = "needs the insid of any earlier release, in EARLIER_INSID"]
fn an_earlier_release_is_upgraded_under_traffic_and_refuses_to_come_back() {
    upgrade(&[(0, This), (1, This), (2, This)]);
}

#[test]
#[ignore = "needs the insid of the release before, in EARLIER_INSID"]
fn a_node_goes_back_to_the_release_before_until_the_last_one_is_upgraded() {
    upgrade(&[(0, This), (1, This), (1, Earlier), (1, This), (2, This)]);
}

/// Restarts nodes with these releases, one after another. Node 0 comes first, and is asked from then on.
fn upgrade(restarts: &[(usize, Release)]) {
    let mut cluster = Cluster::start_by(3, &Earlier.program());
    let (key, _) = cluster.create_key(0, "tenant");
    let ids = [0, 1, 2].map(|node| cluster.id(node));
    let mut releases = [Earlier; 3];
    let traffic = Traffic::start(&cluster, &key);
    traffic.await_writes(100);
    for &(node, release) in restarts {
        assert_eq!(cluster.stop(node), Some(0));
        (cluster.program, releases[node]) = (release.program(), release);
        cluster.restart(node);
        cluster.await_voters();
        traffic.await_writes(100);
        let outdated = (0..3).filter(|node| matches!(releases[*node], Earlier)).map(|node| ids[node].as_str());
        check_new_requests(&cluster, &key, &outdated.collect::<Vec<_>>());
    }
    traffic.end_and_check(&mut cluster);

    cluster.stop(1);
    cluster.program = Earlier.program();
    cluster.spawn(1);
    assert_eq!(cluster.await_end(1), Some(1));
    assert!(cluster.log_text(1).contains("Use the program that wrote it"));
}

/// What the `outdated` nodes do not know is refused, with the name of one of them.
fn check_new_requests(cluster: &Cluster, key: &str, outdated: &[&str]) {
    assert_eq!(cluster.status(0)["outdated_nodes"].as_array().unwrap().len(), outdated.len());
    let mut client = cluster.root(0);
    let level = client.get("/ping").json()["feature_level"].as_u64().unwrap();
    let expiring = client.post("/vs", json!({"key": "session", "value": "v", "ttl_ms": 60_000}));
    let grant = cluster.client(0, key).post("/alias/grant", json!({"read": [""]}));
    for (answer, needed_level) in [(expiring, 2), (grant, 5)] {
        let text = answer.text();
        if outdated.is_empty() || level >= needed_level {
            assert_eq!(answer.status, 200, "{text}");
        } else {
            assert_eq!(answer.status, 503, "{text}");
            assert!(text.contains("runs an earlier release") && outdated.iter().any(|id| text.contains(id)), "{text}");
        }
    }
    assert!(outdated.is_empty() || level < 5, "the level was raised too early");
}
