//! A cluster of the last release is upgraded node by node under traffic. `EARLIER_INSID` names that release's program.

mod evicting_load;
mod hash_watch;
mod leaderboard;
mod messages;
mod pending;
mod scripts;

use std::path::PathBuf;

use serde_json::json;

use self::{evicting_load::EvictingLoad, hash_watch::HashWatch, leaderboard::Leaderboard, pending::Pending};
use crate::harness::{
    archive::in_directory,
    books::{check_books, until_served},
    cluster::Cluster,
    history::Traffic,
    redis::meanwhile,
    wait_for,
};

const GROUPS: [&str; 2] = ["values", "cache"];
/// The feature level of this release.
const LEVEL: u64 = state::feature::FEATURE_LEVEL as u64;
/// That of the last release.
const EARLIER_LEVEL: u64 = state::feature::BASE_LEVEL as u64;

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
#[ignore = "needs the insid of the release before, in EARLIER_INSID: run `just upgrade`"]
fn a_node_goes_back_to_the_release_before_until_the_last_one_is_upgraded() {
    let mut upgrade = Upgrade::start();
    for (node, release) in [(0, This), (1, This), (1, Earlier), (1, This), (2, This)] {
        upgrade.restart(node, release);
    }
    upgrade.end_and_check();
}

#[test]
#[ignore = "needs the insid of the release before, in EARLIER_INSID: run `just upgrade`"]
fn the_release_before_and_this_one_evict_and_expire_alike_and_hand_over_to_each_other() {
    let mut upgrade = Upgrade::start();
    let load = EvictingLoad::start(&upgrade.cluster);
    let hashes = HashWatch::start(&upgrade.cluster);
    let check = |cluster: &Cluster| {
        load.await_eviction_and_expiry(cluster);
        hashes.await_comparison_of_all_nodes();
    };
    for node in 0..2 {
        upgrade.restart(node, This);
        // Node 2 runs the release before. The third voter does too in the first round, and not in the second.
        for (from, to) in [(2, node), (node, 2)] {
            transfer(&upgrade.cluster, from, to);
            check(&upgrade.cluster);
        }
    }
    upgrade.restart(2, This);
    check(&upgrade.cluster);
    load.end(&upgrade.cluster);
    hashes.end(&upgrade.cluster);
    upgrade.end_and_check();
}

#[test]
#[ignore = "needs the insid of the release before, in EARLIER_INSID: run `just upgrade`"]
fn scripts_and_messages_pass_between_nodes_of_both_releases_whichever_leads() {
    let mut upgrade = Upgrade::start();
    upgrade.cluster.has_resp = true;
    for (node, release) in [(0, This), (1, Earlier), (2, Earlier)] {
        upgrade.restart(node, release);
    }
    let check = |upgrade: &Upgrade, transfers: &[(usize, usize)]| {
        for (from, to) in transfers {
            transfer(&upgrade.cluster, *from, *to);
            scripts::count_at_all_nodes(&upgrade.cluster);
            scripts::load_at_all_nodes(&upgrade.cluster);
            messages::pass_between_all_nodes(&upgrade.cluster);
        }
    };
    check(&upgrade, &[(0, 2), (2, 0)]);
    upgrade.restart(1, This);
    check(&upgrade, &[(0, 2), (2, 0)]);
    upgrade.restart(2, This);
    check(&upgrade, &[(0, 2)]);
    upgrade.end_and_check();
}

#[test]
#[ignore = "needs the insid of the release before, in EARLIER_INSID: run `just upgrade`"]
fn sorted_sets_and_groups_stay_right_under_writes() {
    let mut upgrade = Upgrade::start();
    upgrade.cluster.has_resp = true;
    for node in 0..3 {
        upgrade.cluster.stop(node);
        upgrade.cluster.restart(node);
        upgrade.cluster.await_voters();
    }
    let ((key, _), hashes) = (upgrade.cluster.create_key(0, "ranking"), HashWatch::start(&upgrade.cluster));
    let connect = |cluster: &Cluster, node: usize| [0, 1].map(|database| cluster.redis(node, &key, database));
    let mut boards = connect(&upgrade.cluster, 0).each_mut().map(Leaderboard::fill);
    let mut groups = connect(&upgrade.cluster, 0).each_mut().map(Pending::fill);
    for node in 0..3 {
        let mut clients = connect(&upgrade.cluster, (node + 1) % 3);
        let write = || {
            boards.iter_mut().zip(&mut clients).for_each(|(board, redis)| board.write_and_check(redis));
            groups.iter_mut().zip(&mut clients).for_each(|(group, redis)| group.write_and_check(redis));
        };
        meanwhile(write, || {
            upgrade.restart(node, This);
            for (from, to) in [(2, node), (node, 2)].into_iter().filter(|_| node < 2) {
                transfer(&upgrade.cluster, from, to);
            }
        });
    }
    for node in 0..3 {
        for (board, mut redis) in boards.iter_mut().zip(connect(&upgrade.cluster, node)) {
            board.write_and_check(&mut redis);
            board.check_all(&mut redis);
        }
        for (group, mut redis) in groups.iter_mut().zip(connect(&upgrade.cluster, node)) {
            group.write_and_check(&mut redis);
            group.check_all(&mut redis);
        }
    }
    println!("ranks were checked after {} writes to each store", boards[0].writes);
    hashes.end(&upgrade.cluster);
    upgrade.end_and_check();
}

#[test]
#[ignore = "needs the insid of the release before, in EARLIER_INSID: run `just upgrade`"]
fn a_history_goes_on_through_the_upgrade() {
    let (mut upgrade, archive) = (Upgrade::start(), tempfile::tempdir().unwrap());
    let (key, _) = upgrade.cluster.create_key(0, "shop");
    upgrade.cluster.set_until_done(0, &key, "/vs", "k", "old");
    upgrade.cluster.add_settings(&in_directory(archive.path()));
    for node in 0..3 {
        upgrade.cluster.stop(node);
        upgrade.cluster.restart(node);
        upgrade.cluster.await_voters();
    }
    let at = upgrade.cluster.position("shop");
    for node in 0..2 {
        upgrade.restart(node, This);
        let cluster = &upgrade.cluster;
        for (from, to) in [(2, node), (node, 2)] {
            transfer(cluster, from, to);
            cluster.set_until_done(0, &key, "/vs", "k", "new");
            cluster.restore(&json!({"key_uuid": "shop", "at": at}));
            // This leader reads the pieces of both releases.
            assert_eq!(cluster.client(to, &cluster.copy_of("shop", "now")).get("/vs?key=k").json()["data"], "old");
        }
    }
    upgrade.restart(2, This);
    let cluster = &upgrade.cluster;
    cluster.set_until_done(0, &key, "/vs", "k", "new");
    cluster.restore(&json!({"key_uuid": "shop", "at": at}));
    assert_eq!(cluster.client(2, &key).get("/vs?key=k").json()["data"], "old");
    upgrade.cluster.replace_settings("");
    upgrade.cluster.configure(1);
    upgrade.end_and_check();
}

#[test]
#[ignore = "needs the insid of the release before, in EARLIER_INSID: run `just upgrade`"]
fn a_held_upgrade_is_taken_back_under_traffic_with_its_archive_and_a_rebuilt_node() {
    let (Upgrade { mut cluster, traffic, key, .. }, archive) = (Upgrade::start(), tempfile::tempdir().unwrap());
    let roll = |cluster: &mut Cluster, release: Release, settings: &str| {
        cluster.program = release.program();
        cluster.replace_settings(&format!("{settings}\n{}", in_directory(archive.path())));
        for node in 0..3 {
            assert_eq!(cluster.stop(node), Some(0));
            if node == 2 && matches!(release, This) {
                cluster.wipe(node);
            }
            cluster.restart(node);
            cluster.await_whole();
            traffic.await_writes(100);
        }
    };
    roll(&mut cluster, This, &format!("feature_level_max = {EARLIER_LEVEL}"));
    let (shop, _) = cluster.create_key(0, "shop");
    cluster.set_until_done(0, &shop, "/vs", "k", "during the trial");
    let at = cluster.position("shop");
    cluster.set_until_done(0, &shop, "/vs", "k", "later");
    cluster.await_archive("shop");
    assert_eq!(feature_level(&cluster), EARLIER_LEVEL);
    roll(&mut cluster, Earlier, "");
    cluster.restore(&json!({"key_uuid": "shop", "at": at}));
    assert_eq!(cluster.client(2, &shop).get("/vs?key=k").json()["data"], "during the trial");
    traffic.end_and_check(&mut cluster);
    check_books(&cluster, &key);
}

#[test]
#[ignore = "needs the insid of the release before, in EARLIER_INSID: run `just upgrade`"]
fn an_empty_node_joins_plain_peers_only_with_a_held_level_and_an_upgraded_cluster_refuses_them() {
    let mut cluster = Cluster::plan(3).earlier(&Earlier.program()).start();
    let start_empty = |cluster: &mut Cluster, release: Release, (logger, reason): (usize, &str)| {
        assert_eq!(cluster.stop(2), Some(0));
        cluster.wipe(2);
        cluster.program = release.program();
        cluster.configure(2);
        cluster.spawn(2);
        wait_for(reason, || cluster.log_text(logger).contains(reason).then_some(()));
        assert!(!cluster.nodes[2].dir.exists(), "it has found the cluster");
        cluster.kill(2);
        cluster.program = This.program();
    };
    start_empty(&mut cluster, This, (2, "set `feature_level_max`"));
    cluster.replace_settings(&format!("feature_level_max = {EARLIER_LEVEL}"));
    cluster.restart(2);
    cluster.await_whole();
    cluster.replace_settings("");
    for node in 0..3 {
        assert_eq!(cluster.stop(node), Some(0));
        cluster.restart(node);
        cluster.await_whole();
    }
    wait_for("the level of this release", || (feature_level(&cluster) == LEVEL).then_some(()));
    start_empty(&mut cluster, Earlier, (0, peer::SENDS_PLAINTEXT));
}

#[test]
#[ignore = "needs the insid of a release before 0.7.0, in OLDER_INSID: run `just upgrade`"]
fn an_older_release_is_refused_as_a_peer_and_upgraded_by_stopping_all_nodes() {
    let older = PathBuf::from(std::env::var("OLDER_INSID").unwrap());
    let mut cluster = Cluster::plan(3).earlier(&older).start();
    let (key, _) = cluster.create_key(0, "shop");
    cluster.set_until_done(0, &key, "/vs", "k", "before");
    let files =
        |cluster: &Cluster| ["node.json", "starts.json"].map(|it| std::fs::read(cluster.nodes[1].dir.join(it)).ok());
    assert_eq!(cluster.stop(1), Some(0));
    let before = files(&cluster);
    cluster.program = This.program();
    cluster.spawn(1);
    assert_eq!(cluster.await_end(1), Some(1));
    assert!(cluster.log_text(1).contains("stop all nodes") && files(&cluster) == before, "{}", cluster.log_text(1));

    [0, 2].into_iter().for_each(|node| cluster.kill(node));
    (0..2).for_each(|node| cluster.spawn(node));
    cluster.await_ready(0);
    assert_eq!(until_served(|| cluster.client(1, &key).get("/vs?key=k")).json()["data"], "before");
    // The third node returns as it was, and gets none of the entries that it could not read.
    cluster.program = older;
    cluster.spawn(2);
    wait_for("the refusal", || cluster.log_text(0).contains("refusing a peer").then_some(()));
    cluster.set_until_done(0, &key, "/vs", "k", "after");
    assert_eq!(cluster.stop(2), Some(0));
    cluster.program = This.program();
    cluster.restart(2);
    cluster.await_whole();
    assert_eq!(until_served(|| cluster.client(2, &key).get("/vs?key=k")).json()["data"], "after");
    wait_for("the level of this release", || (feature_level(&cluster) == LEVEL).then_some(()));
    check_books(&cluster, &key);
}

/// Three nodes under traffic, which begin with the earlier release. Node 0 must be upgraded first.
struct Upgrade {
    cluster: Cluster,
    traffic: Traffic,
    key: String,
    releases: [Release; 3],
}

impl Upgrade {
    fn start() -> Self {
        let cluster = Cluster::plan(3).earlier(&Earlier.program()).start();
        let (key, _) = cluster.create_key(0, "tenant");
        let traffic = Traffic::start(&cluster, &key);
        traffic.await_writes(100);
        Self { cluster, traffic, key, releases: [Earlier; 3] }
    }

    fn restart(&mut self, node: usize, release: Release) {
        assert_eq!(self.cluster.stop(node), Some(0));
        (self.cluster.program, self.releases[node]) = (release.program(), release);
        self.cluster.restart(node);
        self.cluster.await_voters();
        self.traffic.await_writes(100);
        self.check_level();
    }

    /// The status names the outdated nodes, and the level rises only when none is left.
    fn check_level(&self) {
        let outdated = self.releases.iter().filter(|release| matches!(release, Earlier)).count();
        assert_eq!(self.cluster.status(0)["outdated_nodes"].as_array().unwrap().len(), outdated);
        if outdated == 0 {
            wait_for("the level of this release", || (feature_level(&self.cluster) == LEVEL).then_some(()));
        } else {
            assert_eq!(feature_level(&self.cluster), EARLIER_LEVEL, "the level was raised too early");
        }
        // Both releases must apply a change of limits and a new alias alike, whichever has encoded it.
        for node in 0..3 {
            let limits = json!({"api_key": self.key, "limits": {"patience_ms": 5_000 + node}}).to_string();
            assert_eq!(until_served(|| self.cluster.admin(node, "POST", "/admin/limits/set", &limits)).status, 200);
            let grant =
                until_served(|| self.cluster.client(node, &self.key).post("/alias/grant", json!({"read": [""]})));
            assert_eq!(grant.status, 200, "{}", grant.text());
        }
    }

    /// Checks the history and the states, and starts the earlier release on an upgraded data directory. It must refuse it.
    fn end_and_check(self) {
        let Self { mut cluster, traffic, .. } = self;
        traffic.end_and_check(&mut cluster);
        cluster.stop(1);
        cluster.program = Earlier.program();
        cluster.spawn(1);
        assert_eq!(cluster.await_end(1), Some(1));
        assert!(cluster.log_text(1).contains("Use the program that wrote it"));
    }
}

/// The cluster's feature level.
fn feature_level(cluster: &Cluster) -> u64 {
    cluster.root(0).get("/ping").json()["feature_level"].as_u64().unwrap()
}

/// Hands the leadership of both groups from one node to the other.
///
/// The target must win the very next term. If its requests for votes were misread, it could still win a later one.
/// A slow machine causes elections too, so a transfer that took more terms is repeated.
fn transfer(cluster: &Cluster, from: usize, to: usize) {
    let terms_after_transfer_to = |node: usize| {
        let id = cluster.id(node);
        let answer = cluster.admin(node, "POST", "/admin/cluster/transfer", &json!({ "node": id }).to_string());
        let status = (answer.status == 200).then(|| cluster.status(node))?;
        let own = status["nodes"].as_array()?.iter().find(|other| other["node"] == id)?;
        let term = |group: &str| own[group]["term"].as_u64().filter(|_| own[group]["role"] == "leader");
        GROUPS.into_iter().map(term).collect::<Option<Vec<u64>>>()
    };
    wait_for(&format!("a transfer from node {from} to node {to}"), || {
        let (before, after) = (terms_after_transfer_to(from)?, terms_after_transfer_to(to)?);
        before.iter().zip(after).all(|(before, after)| after == before + 1).then_some(())
    });
}
