//! The executor: scripts, transactions and mixed pipelines share log entries, from any node.
//!
//! On a busy machine any command can miss its deadline, and a node adds log entries of its own. So these tests repeat
//! their work with a new tenant until one round is [undisturbed]. A wrong reply fails them at once.

mod busy_keys;
mod followers;
mod generated;
mod pipelines;

use std::time::Instant;

use serde_json::{Value, json};
use state::applied::FEATURE_LEVEL;

use crate::{
    client::Redis,
    harness::{PATIENCE, cluster::Cluster, wait_for},
};

/// The Raft group of each database.
const GROUPS: [&str; 2] = ["values", "cache"];

const INCREMENT: &str = r#"EVAL "local n = (redis.call('GET', 'n') or 0) + 1 redis.call('SET', 'n', n) return n" 0"#;
/// It runs until its deadline. An empty loop would reach the limit on computing time earlier.
const ENDLESS: &str = r#"EVAL "while true do redis.call('TIME') end" 0"#;

/// The result of one round of a test, or what has disturbed it.
pub(crate) type Round<T = ()> = Result<T, String>;

/// Repeats a round until nothing disturbs it.
pub(crate) fn undisturbed<T>(mut round: impl FnMut() -> Round<T>) -> T {
    let deadline = Instant::now() + 2 * PATIENCE;
    loop {
        match round() {
            Ok(result) => return result,
            Err(cause) if Instant::now() < deadline => println!("a round is repeated: {cause}"),
            Err(cause) => panic!("no round was undisturbed: {cause}"),
        }
    }
}

/// Sends a pipeline. A command that misses its deadline disturbs the round.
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
    let cluster = Cluster::start_with(3, settings);
    for node in 0..3 {
        let level = || cluster.root(node).get("/ping").json()["feature_level"].clone();
        wait_for("the feature level", || (level() == FEATURE_LEVEL).then_some(()));
    }
    cluster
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

/// Disturbs the round if the database's log has grown by more than `entries_max` since `index`.
fn check_entries(cluster: &Cluster, database: usize, index: u64, entries_max: usize) -> Round {
    let entries = applied_index(cluster, database).saturating_sub(index);
    println!("{entries} log entries, of at most {entries_max}");
    if entries <= entries_max as u64 { Ok(()) } else { Err(format!("{entries} log entries, not {entries_max}")) }
}
