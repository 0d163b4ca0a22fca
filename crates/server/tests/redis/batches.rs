//! The executor: scripts, transactions and mixed pipelines share log entries, from any node.
//!
//! A command that misses its deadline fails these tests, unless the machine has paused: then the round is
//! [repeated](undisturbed) with a new tenant. A wrong reply fails them at once.

mod busy_keys;
mod followers;
mod generated;
mod pipelines;

use serde_json::{Value, json};

pub(crate) use crate::harness::pauses::{Round, undisturbed};
use crate::{
    client::Redis,
    harness::{cluster::Cluster, pauses, wait_for},
};

/// The Raft group of each database.
const GROUPS: [&str; 2] = ["values", "cache"];

const INCREMENT: &str = r#"EVAL "local n = (redis.call('GET', 'n') or 0) + 1 redis.call('SET', 'n', n) return n" 0"#;
/// It runs until its deadline. An empty loop would reach the limit on computing time earlier.
const ENDLESS: &str = r#"EVAL "while true do redis.call('TIME') end" 0"#;

/// Runs a round that also measures something, such as log entries, and returns whether the measure was as expected. A node
/// adds entries of its own at any time, and corrects its clock, so one round of several must succeed.
#[track_caller]
fn in_one_round(what: &str, mut round: impl FnMut() -> Round<bool>) {
    const ROUNDS: usize = 10;
    assert!((0..ROUNDS).any(|_| undisturbed(&mut round)), "none of {ROUNDS} rounds had {what}");
}

/// Sends a pipeline. A command that misses its deadline is the error of the round.
pub(crate) fn ask(redis: &mut Redis, commands: &[impl AsRef<str>]) -> Round<Vec<String>> {
    const LATE: [&str; 4] = ["try again", "start again", "outcome unknown", "MASTERDOWN"];
    let is_late = |command: &str, reply: &str| {
        LATE.iter().any(|text| reply.contains(text)) || (reply.contains("took too long") && command != ENDLESS)
    };
    let replies = redis.pipeline(commands);
    match commands.iter().zip(&replies).find(|(command, reply)| is_late(command.as_ref(), reply)) {
        Some((command, reply)) => Err(format!("{:.80}: {reply:.200}", command.as_ref())),
        None => Ok(replies),
    }
}

/// Starts three nodes, and waits until followers forward to the leader.
pub(crate) fn start() -> Cluster {
    start_with("")
}

pub(crate) fn start_with(settings: &str) -> Cluster {
    pauses::watch();
    Cluster::start_with(3, settings)
}

/// Makes a node the leader of both stores.
pub(crate) fn elect(cluster: &Cluster, node: usize) {
    let id = cluster.id(node);
    wait_for("a transfer", || {
        let status = cluster.status(node);
        let own = status["nodes"].as_array()?.iter().find(|other| other["node"] == id)?;
        if GROUPS.iter().all(|group| own[group]["role"] == "leader") {
            return Some(());
        }
        cluster.admin(node, "POST", "/admin/cluster/transfer", &json!({ "node": id }).to_string());
        None
    });
}

/// The node that [`start_led`] makes the leader, and another one.
const LEADER: usize = 0;
const FOLLOWER: usize = 1;

/// As [`start`], with [`LEADER`] as the leader of both stores.
fn start_led() -> Cluster {
    let cluster = start();
    elect(&cluster, LEADER);
    cluster
}

/// Creates a tenant, and returns its API key.
fn tenant(cluster: &Cluster) -> String {
    cluster.create_key(LEADER, "tenant").0
}

/// The highest index that a node has applied in the database's log.
fn applied_index(cluster: &Cluster, database: usize) -> u64 {
    let index = |node: &Value| node[GROUPS[database]]["applied_index"].as_u64();
    wait_for("an applied index", || cluster.status(LEADER)["nodes"].as_array()?.iter().filter_map(index).max())
}

/// Whether the database's log has grown by at most `entries_max` since `index`.
fn has_few_entries(cluster: &Cluster, database: usize, index: u64, entries_max: usize) -> bool {
    let entries = applied_index(cluster, database).saturating_sub(index);
    println!("{entries} log entries, of at most {entries_max}");
    entries <= entries_max as u64
}
