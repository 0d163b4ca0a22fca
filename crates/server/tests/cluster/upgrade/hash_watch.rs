//! Compares the nodes' state hashes for as long as it runs.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use serde_json::Value;

use super::GROUPS;
use crate::harness::{Client, cluster::Cluster, wait_for};

/// The pause between two requests for the cluster's status.
const PAUSE: Duration = Duration::from_millis(10);

/// A group, its generation, and an applied index.
type At = (&'static str, u64, u64);

/// Polls the cluster's status. Fails if two nodes report different hashes for the same index.
pub(super) struct HashWatch {
    shared: Arc<Shared>,
    poller: JoinHandle<()>,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    /// The hash at each index, and the nodes that have reported it.
    reported: Mutex<BTreeMap<At, (String, BTreeSet<String>)>>,
}

impl HashWatch {
    pub(super) fn start(cluster: &Cluster) -> Self {
        let shared = Arc::new(Shared::default());
        let addresses: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.private).collect();
        let (own, key) = (shared.clone(), cluster.root_key.clone());
        let poller = thread::spawn(move || {
            for address in addresses.iter().cycle().take_while(|_| !own.stop.load(Ordering::SeqCst)) {
                let client = Client::try_connect(*address);
                let answer = client.and_then(|client| client.key(&key).try_request("GET", "/admin/cluster/status", ""));
                if let Some(answer) = answer.ok().filter(|answer| answer.status == 200) {
                    answer.json()["nodes"].as_array().unwrap().iter().for_each(|node| own.compare(node));
                }
                thread::park_timeout(PAUSE);
            }
        });
        Self { shared, poller }
    }

    /// Returns once all three nodes have reported the same hash in each group, at an index that is newer than this call.
    pub(super) fn await_comparison_of_all_nodes(&self) {
        let newest = |group: &str, nodes_min: usize| {
            assert!(!self.poller.is_finished(), "the states differ");
            let reported = self.shared.reported.lock().unwrap();
            reported.iter().rev().find(|(at, (_, nodes))| at.0 == group && nodes.len() >= nodes_min).map(|(at, _)| *at)
        };
        for (group, before) in GROUPS.map(|group| (group, newest(group, 1))) {
            wait_for(&format!("three hashes at one index of {group}"), || (newest(group, 3) > before).then_some(()));
        }
    }

    /// Ends the polling. Also fails if the nodes' own comparison, at each renewal of a lease, has found a difference.
    pub(super) fn end(self, cluster: &Cluster) {
        self.shared.stop.store(true, Ordering::SeqCst);
        self.poller.join().expect("the states differ");
        for node in 0..cluster.nodes.len() {
            assert!(!cluster.log_text(node).contains("states differ"), "node {node} has found a difference");
        }
        let reported = self.shared.reported.lock().unwrap();
        println!("hashes were compared at {} indexes", reported.values().filter(|(_, nodes)| nodes.len() > 1).count());
    }
}

impl Shared {
    fn compare(&self, node: &Value) {
        let id = node["node"].as_str().unwrap();
        for group in GROUPS {
            let member = &node[group];
            let (Some(index), Some(hash)) = (member["applied_index"].as_u64(), member["state_hash"].as_str()) else {
                continue;
            };
            let at = (group, member["generation"].as_u64().unwrap(), index);
            let mut reported = self.reported.lock().unwrap();
            let (expected, nodes) = reported.entry(at).or_insert_with(|| (hash.to_owned(), BTreeSet::new()));
            assert_eq!(hash, expected, "node {id} differs from {nodes:?} at {at:?}");
            nodes.insert(id.to_owned());
        }
    }
}
