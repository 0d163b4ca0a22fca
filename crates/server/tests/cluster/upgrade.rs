//! A cluster of an earlier release is upgraded node by node under traffic. `EARLIER_INSID` names that release's program.
//!
//! That release may have a lower feature level than this one, or the same. Only a raised level keeps it from coming back.

mod budget;
mod evicting_load;
mod hash_watch;
mod leaderboard;
mod messages;
mod pending;
mod scripts;

use std::{path::PathBuf, process::Command};

use serde_json::json;

use self::{evicting_load::EvictingLoad, hash_watch::HashWatch, leaderboard::Leaderboard, pending::Pending};
use crate::harness::{
    RANKS_INDEXED,
    archive::in_directory,
    books::{check_books, check_hashes},
    cluster::Cluster,
    history::Traffic,
    redis::meanwhile,
    wait_for,
};

const GROUPS: [&str; 2] = ["values", "cache"];
/// The feature level of this release.
const LEVEL: u64 = state::feature::FEATURE_LEVEL as u64;
/// The feature level of streams, and of the trees of ranks.
const STREAMS_LEVEL: u64 = 7;
/// The feature level of the archive and of restores.
const HISTORY_LEVEL: u64 = 8;
/// The lowest feature level that `feature_level_max` can hold.
const HELD_LEVEL_MIN: u64 = 8;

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

    fn version(self) -> Vec<u8> {
        Command::new(self.program()).arg("--version").output().unwrap().stdout
    }
}

#[test]
#[ignore = "needs the insid of any earlier release, in EARLIER_INSID: run `just upgrade`"]
fn an_earlier_release_is_upgraded_under_traffic_and_comes_back_only_at_its_own_level() {
    let mut upgrade = Upgrade::start();
    (0..3).for_each(|node| upgrade.restart(node, This));
    upgrade.end_and_check();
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
fn sorted_sets_and_groups_stay_right_under_writes_and_streams_wait_for_their_level() {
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
    let mut groups = Vec::new();
    if upgrade.level >= STREAMS_LEVEL {
        groups.extend(connect(&upgrade.cluster, 0).each_mut().map(Pending::fill));
    }
    for node in 0..3 {
        let mut clients = connect(&upgrade.cluster, (node + 1) % 3);
        let write = || {
            boards.iter_mut().zip(&mut clients).for_each(|(board, redis)| board.write_and_check(redis));
            groups.iter_mut().zip(&mut clients).for_each(|(group, redis)| group.write_and_check(redis));
        };
        meanwhile(write, || {
            upgrade.restart(node, This);
            if node == 2 {
                return upgrade.await_ranks();
            }
            for (from, to) in [(2, node), (node, 2)] {
                transfer(&upgrade.cluster, from, to);
                upgrade.check_xadd(node, &key);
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
        upgrade.check_xadd(node, &key);
    }
    println!("ranks were checked after {} writes to each store", boards[0].writes);
    hashes.end(&upgrade.cluster);
    upgrade.end_and_check();
}

#[test]
#[ignore = "needs the insid of the release before, in EARLIER_INSID: run `just upgrade`"]
fn an_import_leaves_streams_out_only_below_their_level() {
    let mut upgrade = Upgrade::start();
    let file = tempfile::NamedTempFile::new().unwrap();
    let stream =
        json!({"key": "jobs", "type": "stream", "members": [{"entry": {"id": "1-0", "fields": [["a", "1"]]}}]});
    std::fs::write(&file, format!("{stream}\n{}\n", json!({"key": "later", "value": "1"}))).unwrap();
    let mut insic = Command::new(PathBuf::from(env!("CARGO_BIN_EXE_insid")).with_file_name("insic"));
    insic.env("INSIDB_URL", format!("http://{}", upgrade.cluster.nodes[0].public)).arg("import").arg(file.path());
    let mut import = |cluster: &Cluster| {
        let output = insic.env("INSIDB_API_KEY", cluster.create_key(0, "shop").0).output().unwrap();
        let (code, printed) = if feature_level(cluster) < STREAMS_LEVEL {
            (1, "1 keys imported; 1 of a type that InsiDB does not have were left out\n")
        } else {
            (0, "2 keys imported\n")
        };
        assert!(output.status.code() == Some(code) && output.stdout == printed.as_bytes(), "{output:?}");
    };
    import(&upgrade.cluster);
    for node in 0..3 {
        upgrade.restart(node, This);
        import(&upgrade.cluster);
    }
}

#[test]
#[ignore = "needs the insid of the release before, in EARLIER_INSID: run `just upgrade`"]
fn a_history_goes_on_through_the_upgrade_or_begins_after_the_last_node() {
    let (mut upgrade, archive) = (Upgrade::start(), tempfile::tempdir().unwrap());
    let (key, _) = upgrade.cluster.create_key(0, "shop");
    upgrade.cluster.set_until_done(0, &key, "/vs", "k", "old");
    upgrade.cluster.add_settings(&in_directory(archive.path()));
    let before = (upgrade.level >= HISTORY_LEVEL).then(|| {
        for node in 0..3 {
            upgrade.cluster.stop(node);
            upgrade.cluster.restart(node);
            upgrade.cluster.await_voters();
        }
        upgrade.cluster.position("shop")
    });
    for node in 0..2 {
        upgrade.restart(node, This);
        let cluster = &upgrade.cluster;
        let Some(at) = &before else {
            transfer(cluster, 2, node);
            let refusal = cluster.restore_refusal(&json!({"key_uuid": "shop", "at": "now"}));
            assert!(refusal.contains("once every node runs this release"), "{refusal}");
            continue;
        };
        for (from, to) in [(2, node), (node, 2)] {
            transfer(cluster, from, to);
            cluster.set_until_done(0, &key, "/vs", "k", "new");
            cluster.restore(&json!({"key_uuid": "shop", "at": at}));
            // This leader reads the pieces of both releases.
            assert_eq!(cluster.client(to, &cluster.copy_of("shop", "now")).get("/vs?key=k").json()["data"], "old");
        }
    }
    upgrade.restart(2, This);
    let (cluster, at) = (&upgrade.cluster, before.unwrap_or_else(|| upgrade.cluster.position("shop")));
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
    let (Upgrade { mut cluster, traffic, key, level, .. }, archive) = (Upgrade::start(), tempfile::tempdir().unwrap());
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
    let hold = format!("feature_level_max = {level}\nmemory = '1GiB'");
    if level < HELD_LEVEL_MIN {
        // An older release's level cannot be held. The refusal leaves the node's directory to that release.
        cluster.stop(0);
        cluster.program = This.program();
        cluster.replace_settings(&hold);
        cluster.configure(0);
        cluster.spawn(0);
        assert_eq!(cluster.await_end(0), Some(2));
        assert!(cluster.log_text(0).contains("to hold the level of a release"));
        cluster.program = Earlier.program();
        cluster.replace_settings("");
        cluster.restart(0);
        traffic.end_and_check(&mut cluster);
        return;
    }
    roll(&mut cluster, This, &hold);
    let (shop, _) = cluster.create_key(0, "shop");
    cluster.set_until_done(0, &shop, "/vs", "k", "during the trial");
    let at = cluster.position("shop");
    cluster.set_until_done(0, &shop, "/vs", "k", "later");
    cluster.await_archive("shop");
    assert_eq!(feature_level(&cluster), level);
    roll(&mut cluster, Earlier, "");
    cluster.restore(&json!({"key_uuid": "shop", "at": at}));
    assert_eq!(cluster.client(2, &shop).get("/vs?key=k").json()["data"], "during the trial");
    traffic.end_and_check(&mut cluster);
    check_books(&cluster, &key);
}

#[test]
#[ignore = "needs the insid of any earlier release, in EARLIER_INSID: run `just upgrade`"]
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
    cluster.replace_settings(&format!("feature_level_max = {}", feature_level(&cluster).max(HELD_LEVEL_MIN)));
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

/// Three nodes under traffic, which begin with the earlier release. Node 0 must be upgraded first.
struct Upgrade {
    cluster: Cluster,
    traffic: Traffic,
    key: String,
    releases: [Release; 3],
    /// The feature level of the earlier release.
    level: u64,
}

impl Upgrade {
    fn start() -> Self {
        let cluster = Cluster::plan(3).earlier(&Earlier.program()).start();
        let (key, _) = cluster.create_key(0, "tenant");
        let traffic = Traffic::start(&cluster, &key);
        traffic.await_writes(100);
        Self { level: feature_level(&cluster), cluster, traffic, key, releases: [Earlier; 3] }
    }

    fn restart(&mut self, node: usize, release: Release) {
        assert_eq!(self.cluster.stop(node), Some(0));
        (self.cluster.program, self.releases[node]) = (release.program(), release);
        self.cluster.restart(node);
        self.cluster.await_voters();
        self.traffic.await_writes(100);
        self.check_new_requests();
    }

    /// A request that an outdated node does not know is refused, with the name of such a node.
    fn check_new_requests(&self) {
        let Self { cluster, key, releases, .. } = self;
        let outdated = (0..3).filter(|node| matches!(releases[*node], Earlier));
        let outdated: Vec<String> = outdated.map(|node| cluster.id(node)).collect();
        // Nodes tell releases apart by their feature levels and versions.
        let is_older = self.level < LEVEL || Earlier.version() != This.version();
        let reported = cluster.status(0)["outdated_nodes"].as_array().unwrap().len();
        assert_eq!(reported, if is_older { outdated.len() } else { 0 });
        cluster.await_finding(0, "node_unexamined", self.level < 9 && !outdated.is_empty());
        let expiring = cluster.root(0).post("/vs", json!({"key": "session", "value": "v", "ttl_ms": 600_000}));
        let grant = cluster.client(0, key).post("/alias/grant", json!({"read": [""]}));
        let patient = json!({"api_key": key, "limits": {"patience_ms": 5_000}}).to_string();
        let patient = cluster.admin(0, "POST", "/admin/limits/set", &patient);
        let for_redis = json!({"api_key": key, "limits": {"databases": 16, "max_value_size": 16 << 20}}).to_string();
        let for_redis = cluster.admin(0, "POST", "/admin/limits/set", &for_redis);
        let aliases = cluster.client(0, key).get("/rights").json()["aliases"].take();
        let renamed = aliases[0].get("alias_uuid").map(|alias| {
            let name = format!("renamed-{}", aliases.as_array().unwrap().len());
            let body = json!({"key_uuid": "tenant", "alias_uuid": alias, "name": name, "rights": {"read": [""]}});
            (cluster.admin(0, "POST", "/admin/alias/declare", &body.to_string()), 9)
        });
        for (answer, needed_level) in
            [(expiring, 2), (grant, 5), (patient, 8), (for_redis, 8)].into_iter().chain(renamed)
        {
            let text = answer.text();
            if outdated.is_empty() || self.level >= needed_level {
                assert_eq!(answer.status, 200, "{text}");
            } else {
                assert_eq!(answer.status, 503, "{text}");
                let names_one = outdated.iter().any(|id| text.contains(id));
                assert!(text.contains("runs an earlier release") && names_one, "{text}");
            }
        }
        if outdated.is_empty() {
            wait_for("the level of this release", || (feature_level(cluster) == LEVEL).then_some(()));
            self.use_new_databases();
        } else {
            assert_eq!(feature_level(cluster), self.level, "the level was raised too early");
        }
    }

    /// The nodes' logs were written by the earlier release, whose segments cannot hold the largest value.
    fn use_new_databases(&self) {
        let (key, _) = self.cluster.create_key(0, "application");
        let limits = json!({"api_key": key, "limits": api::account::LimitsPatch::for_redis()}).to_string();
        assert_eq!(self.cluster.admin(0, "POST", "/admin/limits/set", &limits).status, 200);
        for number in 0..16 {
            let (path, value) =
                (format!("/databases/{number}/raw?key=k"), vec![b'a'; if number == 9 { 16 << 20 } else { number }]);
            let put = || self.cluster.client(number % 3, &key).request_with("PUT", &path, "", &value).status;
            wait_for("a write", || matches!(put(), 200 | 201).then_some(()));
            let get = || Some(self.cluster.client((number + 1) % 3, &key).get(&path)).filter(|it| it.status == 200);
            assert_eq!(wait_for("a read", get).text().len(), value.len());
        }
    }

    /// Waits until the sorted sets of both stores have their trees of ranks.
    fn await_ranks(&self) {
        let stores = || (0..3).map(|node| self.cluster.log_text(node).matches(RANKS_INDEXED).count()).sum::<usize>();
        wait_for("the trees of ranks", || (self.level >= STREAMS_LEVEL || stores() >= GROUPS.len()).then_some(()));
    }

    /// Below its feature level, `XADD` is refused and leaves no key. A leader of the earlier release does not know it.
    fn check_xadd(&self, node: usize, key: &str) {
        for database in 0..2 {
            let mut redis = self.cluster.redis(node, key, database);
            let mut ask = |command: &str| {
                wait_for(command, || redis.pipeline(&[command]).pop().filter(|it| !it.starts_with("-MASTERDOWN")))
            };
            let (reply, kind) = (ask("XADD jobs * job 1"), ask("TYPE jobs"));
            if feature_level(&self.cluster) < STREAMS_LEVEL {
                let names_reason = reply.contains("earlier release") && reply.contains("nothing was done");
                assert!(names_reason || reply.starts_with("-ERR unknown command 'XADD'"), "{reply}");
                assert_eq!(kind, "none");
            } else {
                assert!(!reply.starts_with('-') && kind == "stream", "{reply}, {kind}");
            }
        }
    }

    /// Checks the history and the states, and starts the earlier release on an upgraded data directory. It must refuse
    /// the directory if the level was raised, and otherwise serve as before.
    fn end_and_check(self) {
        let Self { mut cluster, traffic, key, level, .. } = self;
        traffic.end_and_check(&mut cluster);
        cluster.stop(1);
        cluster.program = Earlier.program();
        cluster.spawn(1);
        if level < LEVEL {
            assert_eq!(cluster.await_end(1), Some(1));
            assert!(cluster.log_text(1).contains("Use the program that wrote it"));
        } else {
            cluster.await_whole();
            check_books(&cluster, &key);
            check_hashes(&cluster);
        }
    }
}

/// The cluster's feature level. A release from before the levels reports none.
fn feature_level(cluster: &Cluster) -> u64 {
    cluster.root(0).get("/ping").json()["feature_level"].as_u64().unwrap_or(1)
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
