//! `insic keys move` run again: after it has broken off, after the move, and for a target that was restored.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::tempdir;

use crate::{
    harness::{
        cluster::{Cluster, SECRET},
        insid,
        redis::Redis,
    },
    moves::{Fault, Pair, SOURCE, TARGET},
};

#[track_caller]
fn insic(pair: &mut Pair, profile: &str, arguments: &[&str]) {
    let (exit, printed) = pair.run(&[&["--profile", profile], arguments].concat(), None);
    assert_eq!(exit, Some(0), "{printed}");
}

fn redis_url(pair: &Pair, side: usize) -> String {
    format!("redis://{}", pair.clusters[side].nodes[0].resp)
}

/// Moves `shop` with a relay, which must be refused for this reason.
#[track_caller]
fn assert_refused(pair: &mut Pair, reason: &str) {
    let (exit, printed) = pair.carry("shop", &["--to-redis-url", &redis_url(pair, TARGET)], None);
    assert!(exit == Some(3) && printed.contains(reason), "{printed}");
}

#[test]
fn the_connection_limit_and_the_patience_arrive_once_however_the_move_ends() {
    let mut pair = Pair::start(1);
    let limits = |pair: &Pair, key: &str| {
        let limits = pair.client(TARGET, key).get("/limits").json();
        ["connections", "patience_ms"].map(|name| limits["max_limits"][name].as_u64().unwrap_or(0))
    };
    let set = |pair: &mut Pair, profile, id: &str, [connections, ms]: [u64; 2]| {
        let (connections, patience) = (format!("--connections={connections}"), format!("--patience={ms}ms"));
        insic(pair, profile, &["limits", "set", id, &connections, &patience]);
    };
    let ends = [("handover", &[][..]), ("handover", &["--abort"]), ("finish", &[])];
    let keys = [0, 1, 2].map(|number| pair.clusters[SOURCE].create_key(0, &format!("shop{number}")));
    for ((step, options), (key, id)) in ends.into_iter().zip(&keys) {
        set(&mut pair, "source", id, [5, 6]);
        pair.carry(id, &[], Some((&[step], Fault::KillCommand)));
        pair.carry(id, options, None);
        assert_eq!(limits(&pair, key), [5, 6], "{step} {options:?}");
        for own in [[500, 600], [0, 600], [500, 0]] {
            set(&mut pair, "target", id, own);
            let printed = pair.succeed(id, &["--to-redis-url", &redis_url(&pair, TARGET)]);
            assert_eq!(limits(&pair, key), own, "{printed}");
        }
    }
    // The target serves, and is changed, before the source knows of the takeover.
    let (key, id) = pair.clusters[SOURCE].create_key(0, "early");
    set(&mut pair, "source", &id, [5, 6]);
    pair.carry(&id, &[], Some((&["handover"], Fault::KillCommand)));
    assert_eq!(limits(&pair, &key), [5, 6], "the limits come with the takeover");
    set(&mut pair, "target", &id, [7, 8]);
    pair.succeed(&id, &[]);
    assert_eq!(limits(&pair, &key), [7, 8]);

    let home = tempdir().unwrap();
    pair.replace_target(restored(&back_up(&pair, TARGET, home.path().join("backup"))));
    assert_eq!(limits(&pair, &key), [7, 8]);
}

#[test]
fn an_old_source_leaves_the_relay_of_a_later_move_alone() {
    let (mut first, mut second) = (Pair::start(1), Pair::start(1));
    let (key, id) = first.clusters[SOURCE].create_key(0, "shop");
    first.succeed("shop", &["--to-redis-url", &redis_url(&first, TARGET)]);
    // The tenant goes on from the target to a third cluster, and comes back with a relay from there.
    let spare = second.replace_target(first.replace_target(Cluster::start(1)));
    insic(&mut second, "target", &["keys", "move", "shop", "--to", "source"]);
    insic(&mut second, "target", &["keys", "delete", &id]);
    second.succeed("shop", &["--to-redis-url", &redis_url(&second, TARGET)]);
    first.replace_target(second.replace_target(spare));

    first.succeed("shop", &[]);
    assert_refused(&mut first, "has come back by another move");
    Redis::login_at(second.clusters[SOURCE].nodes[0].resp, &key);
}

pub(crate) fn back_up(pair: &Pair, side: usize, file: PathBuf) -> PathBuf {
    let cluster = &pair.clusters[side];
    let mut command = Command::new(insid().with_file_name("insic"));
    command.args(["--admin-url", &format!("http://{}", cluster.nodes[0].private), "backup"]).arg(&file);
    assert!(command.env("INSIDB_API_KEY", &cluster.root_key).output().unwrap().status.success());
    file
}

pub(crate) fn restored(backup: &Path) -> Cluster {
    let dir = tempdir().unwrap();
    let mut restore = Command::new(insid());
    restore.arg("restore").arg(backup).arg("--data-dir").arg(dir.path().join("node0"));
    assert!(restore.output().unwrap().status.success());
    Cluster::plan(1).stored(dir, SECRET).start()
}

#[test]
fn the_relay_follows_a_restored_target_only_if_that_has_the_tenant() {
    let (mut pair, home) = (Pair::start(1), tempdir().unwrap());
    let ((key, _), old_address) = (pair.clusters[SOURCE].create_key(0, "shop"), pair.clusters[SOURCE].nodes[0].resp);
    let relay = ["--to-redis-url", &redis_url(&pair, TARGET)];
    let before = back_up(&pair, TARGET, home.path().join("before"));
    pair.carry("shop", &relay, Some((&["freeze"], Fault::KillCommand)));
    let during = back_up(&pair, TARGET, home.path().join("during"));
    pair.succeed("shop", &relay);
    let mut redis = Redis::login_at(old_address, &key);
    assert_eq!(redis.ask(&["SET", "a", "backed up"]), "OK");
    let [of_source, after] = [SOURCE, TARGET].map(|side| back_up(&pair, side, home.path().join(side.to_string())));
    assert_eq!(redis.ask(&["SET", "a", "later"]), "OK");

    let mut clusters = Vec::new();
    for backup in [&before, &of_source, &during] {
        clusters.push(pair.replace_target(restored(backup)));
        assert_refused(&mut pair, "has moved to another cluster");
    }
    assert_eq!(redis.ask(&["GET", "a"]), "later");
    clusters.push(pair.replace_target(restored(&after)));
    // HTTP clients would go to the copy, and Redis clients to the original.
    let (exit, printed) = pair.carry("shop", &[], None);
    assert!(exit == Some(2) && printed.contains("--to-redis-url"), "{printed}");
    assert!(pair.succeed("shop", &["--to-redis-url", &redis_url(&pair, TARGET)]).contains("was restored"));
    // The original still runs, and must lose its clients.
    assert_eq!(redis.read(), None);
    assert_eq!(Redis::login_at(old_address, &key).ask(&["GET", "a"]), "backed up");
    let moved_to = format!("http://{}", pair.clusters[TARGET].nodes[0].public);
    assert_eq!(pair.client(SOURCE, &key).get("/limits").header("x-insidb-moved-to"), Some(&*moved_to));

    // The unfinished copy has the relay's token, and comes up at the relay's URL.
    let mut unfinished = clusters.pop().unwrap();
    pair.clusters[TARGET].kill(0);
    unfinished.kill(0);
    unfinished.nodes[0].resp = pair.clusters[TARGET].nodes[0].resp;
    unfinished.restart(0);
    let refusal = Redis::connect(old_address).ask(&["AUTH", &key]);
    assert!(refusal.starts_with("-MASTERDOWN") && refusal.contains("has not arrived"), "{refusal}");
}
