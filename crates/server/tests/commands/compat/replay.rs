//! A release's log is applied exactly as that release applied it. `record.py` stores a cluster after every kind of write.
//!
//! Node 0 stopped in order, so it holds the state that the release computed. The other two were killed before their first
//! checkpoint, so today's code computes their state from the log. The three state hashes must be equal.
//! Both kinds of node must answer as the release did, and so must the writes that go on from the stored state.

mod history;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
};

use serde::Deserialize;
use serde_json::Value;

use super::{
    data::{unpack, until_served},
    requests::fits,
};
use crate::{
    harness::{Answer, Client, RANKS_INDEXED, Server, books::check_hashes, cluster::Cluster, insid, wait_for},
    wrong_clock::WrongClock,
};

/// How long after the release stopped the nodes start, by their wall clocks. The brief key has expired by then, and the
/// idempotency records last another eight minutes.
const DOWNTIME_S: u64 = 120;
const TTL_HEADER: &str = "x-insidb-ttl-ms";
/// The release whose sorted sets have no trees of ranks.
const WITHOUT_TREES: &str = "944e4c7";
/// The release whose streams have no index of pending entries.
const WITHOUT_PENDING_INDEX: &str = "656d023";

/// `replay.json`.
#[derive(Deserialize)]
struct Recording {
    secret: String,
    stopped_unix_s: i64,
    /// The API key whose key `brief` had less than a minute to live.
    brief_key: String,
    /// Requests that change nothing.
    exchanges: Vec<Exchange>,
    /// Requests that change the stored state, and read the result. The release answered them after a restart.
    #[serde(default)]
    later: Vec<Exchange>,
    #[serde(default)]
    moments: Vec<history::Moment>,
}

/// A request, and the release's answer.
#[derive(Deserialize)]
struct Exchange {
    key: String,
    method: String,
    path: String,
    headers: BTreeMap<String, String>,
    body: String,
    status: u16,
    answer_headers: BTreeMap<String, String>,
    answer: Option<Value>,
    /// Whether it needs the cluster's id, which a restore replaces.
    #[serde(default)]
    needs_cluster_id: bool,
}

impl Recording {
    /// The folder and the recording of each version that has one.
    fn all() -> impl Iterator<Item = (PathBuf, Self)> {
        super::files("replay.json").into_iter().map(|file| {
            (file.parent().unwrap().to_owned(), serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap())
        })
    }

    /// A wall clock that shows [`DOWNTIME_S`] after the stop, so that the test does not depend on today's date.
    fn clock(&self, dir: &Path) -> WrongClock {
        WrongClock::showing(dir, self.stopped_unix_s.saturating_add_unsigned(DOWNTIME_S))
    }

    /// The node with these listeners answers as the release did.
    fn check(&self, public: SocketAddr, private: SocketAddr) {
        self.exchanges.iter().for_each(|exchange| exchange.check(public, private));
        assert_eq!(until_served(|| Client::connect(public).key(&self.brief_key).get("/vs?key=brief")).status, 404);
    }

    /// Repeats the reads of sorted sets or streams while they get their indexes, and once more after `log` reports the end.
    fn check_while_indexing(&self, version: &Path, public: SocketAddr, private: SocketAddr, log: impl Fn() -> String) {
        let (command, end) = match version {
            _ if version.ends_with(WITHOUT_TREES) => (r#"["Z"#, RANKS_INDEXED),
            _ if version.ends_with(WITHOUT_PENDING_INDEX) => ("XPENDING", "indexed the pending entries of streams"),
            _ => return,
        };
        let reads = self.exchanges.iter().filter(|exchange| exchange.body.contains(command));
        assert!(reads.clone().count() > 0);
        wait_for("the indexes", || {
            let is_done = log().contains(end);
            reads.clone().for_each(|exchange| exchange.check(public, private));
            is_done.then_some(())
        });
    }
}

impl Exchange {
    fn check(&self, public: SocketAddr, private: SocketAddr) {
        let Self { key, method, path, body, .. } = self;
        let address = if path.starts_with("/admin") { private } else { public };
        let headers: String = self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let send = || Client::connect(address).key(key).request_with(method, path, &headers, body.as_bytes());
        // A busy machine can make a script exceed its time limit. Each recorded request with a script can be repeated.
        let is_stopped = |answer: &Answer| body.contains("EVAL") && answer.text().contains("took too long");
        let answer = wait_for("scripts to end in time", || Some(until_served(send)).filter(|it| !is_stopped(it)));
        let context = format!("{method} {path} {body}: {:?} {}", answer.headers, answer.text());
        assert_eq!(answer.status, self.status, "{context}");
        for (name, recorded) in &self.answer_headers {
            let found = answer.header(name).unwrap_or_else(|| panic!("no {name} in {context}"));
            if name == TTL_HEADER {
                let [recorded, found] = [recorded.as_str(), found].map(|ms| ms.parse::<u64>().unwrap());
                let elapsed_s = recorded.saturating_sub(found) / 1000;
                assert!((DOWNTIME_S / 2..3600).contains(&elapsed_s), "{elapsed_s} s have elapsed for {context}");
            } else {
                assert_eq!(found, recorded, "{name} of {context}");
            }
        }
        if let Some(recorded) = &self.answer {
            assert!(fits(recorded, &answer.json()), "{recorded}\n{context}");
        }
    }
}

fn has_checkpoint(data_dir: &Path) -> bool {
    let mut files = std::fs::read_dir(data_dir.join("store")).unwrap();
    files.any(|file| file.unwrap().path().extension().is_some_and(|extension| extension == "run"))
}

#[test]
fn a_log_with_every_kind_of_write_gives_the_state_that_its_release_computed() {
    for (version, recording) in Recording::all() {
        let dir = unpack(&version, "replay.tar.gz");
        let clock = recording.clock(dir.path());
        let mut cluster = Cluster::plan(3).stored(dir, &recording.secret).configure();
        assert_eq!([0, 1, 2].map(|number| has_checkpoint(&cluster.nodes[number].dir)), [true, false, false]);
        cluster.environment = clock.environment().map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        (0..3).for_each(|number| cluster.spawn(number));
        cluster.await_ready(0);
        let logs = || (0..3).map(|number| cluster.log_text(number)).collect();
        recording.check_while_indexing(&version, cluster.nodes[0].public, cluster.nodes[0].private, logs);
        cluster.await_whole();
        check_hashes(&cluster);
        cluster.nodes[..2].iter().for_each(|node| recording.check(node.public, node.private));
        recording.later.iter().for_each(|exchange| exchange.check(cluster.nodes[0].public, cluster.nodes[0].private));
        check_hashes(&cluster);
    }
}

#[test]
fn a_backup_keeps_the_effect_of_every_kind_of_write() {
    for (version, recording) in Recording::all() {
        let home = tempfile::tempdir().unwrap();
        let (clock, data_dir) = (recording.clock(home.path()), home.path().join("data"));
        let mut restore = Command::new(insid());
        restore.arg("restore").arg(version.join("replay.backup.zst")).arg("--data-dir").arg(&data_dir);
        let output = restore.envs(clock.environment()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let log = home.path().join("log");
        let server = Server::start_with_log(&data_dir, &log, &clock.environment());
        recording
            .check_while_indexing(&version, server.public, server.private, || std::fs::read_to_string(&log).unwrap());
        recording.check(server.public, server.private);
        let later = recording.later.iter().filter(|exchange| !exchange.needs_cluster_id);
        later.for_each(|exchange| exchange.check(server.public, server.private));
    }
}
