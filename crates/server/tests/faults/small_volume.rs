//! Tests that a small volume never needs an operator: at its quota, after another program has filled it, and for a node that was away.

use std::{
    fs::File,
    io::{self, Read},
    net::SocketAddr,
    path::Path,
};

use serde_json::json;

use crate::{
    disk_full::move_data,
    harness::{Server, archive::in_directory, cluster::Cluster, metric, redis::Redis, wait_for},
    small_disk::SmallDisk,
};

const PASSWORD: &str = "a-long-password-only-for-tests";
const MIB: f64 = 1_048_576.0;
/// The keys of one command, and their size together.
const BATCH_KEYS: usize = 256;
const BATCH_MIB: f64 = 0.25;

fn start(dir: &Path, password: &str) -> Server {
    Server::start_with(&dir.join("data"), &[], &[("INSIDB_PASSWORD", password), ("INSIDB_MEMORY", "512MiB")])
}

/// Sets keys of 1 KiB, which lie among those of all other batches.
fn set(redis: &mut Redis, batch: usize) -> String {
    let (keys, value) = (Vec::from_iter((0..BATCH_KEYS).map(|key| format!("{key:03}:{batch:04}"))), "x".repeat(1_016));
    redis.ask(&Vec::from_iter(["MSET"].into_iter().chain(keys.iter().flat_map(|key| [&**key, &*value]))))
}

/// Writes until a refusal with this code. Returns the number of batches.
fn fill(redis: &mut Redis, code: &str) -> usize {
    let (batches, refusal) = (0..).map(|batch| (batch, set(redis, batch))).find(|(_, reply)| reply != "OK").unwrap();
    assert!(refusal.contains(code), "{refusal}");
    batches
}

fn store_mib(private: SocketAddr) -> f64 {
    ["data", "garbage"]
        .map(|name| metric(private, &format!("insidb_volume_bytes{{use=\"{name}\"}}")))
        .iter()
        .sum::<f64>()
        / MIB
}

#[test]
fn overwrites_at_the_quota_go_on_and_a_flush_frees_the_volume() {
    let dir = tempfile::tempdir().unwrap();
    // Ext4 offers this much of 256 MiB.
    let Some(_disk) = SmallDisk::mount(dir.path(), "207m") else { return };
    let server = start(dir.path(), PASSWORD);
    let mut redis = Redis::login(&server, PASSWORD);
    let batches = fill(&mut redis, "OOM");
    assert!(batches as f64 * BATCH_MIB >= 80.0, "{batches}");
    (0..batches).for_each(|batch| assert_eq!(set(&mut redis, batch), "OK", "{batch}"));

    let status = server.admin("GET", "/admin/cluster/status", "").json();
    assert!(status["health"][0]["volume"]["used"]["data"].as_f64().unwrap() >= 80.0 * MIB, "{status}");

    assert_eq!(redis.ask(&["FLUSHALL"]), "OK");
    wait_for("the space", || (store_mib(server.private) < 5.0).then_some(()));
    let again = fill(&mut redis, "OOM");
    assert!(again >= batches * 9 / 10, "{again} after {batches}");
}

#[test]
fn whatever_frees_space_works_after_another_program_has_filled_the_volume() {
    let dir = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(dir.path(), "400m") else { return };
    let server = start(dir.path(), PASSWORD);
    let (mut redis, (revoked, id)) = (Redis::login(&server, PASSWORD), server.create_key_with_id("other"));
    (0..160).for_each(|batch| assert_eq!(set(&mut redis, batch), "OK"));
    assert_eq!(redis.ask(&["RPUSH", "jobs", "a", "b", "c"]), "3");
    let mut fillings = 0..;
    let mut fill_disk = || disk.fill_with(&format!("other-{}", fillings.next().unwrap()));
    wait_for("a refusal", || {
        fill_disk();
        (set(&mut redis, 0) != "OK" || set(&mut redis, 9_999) != "OK").then_some(())
    });
    for (command, reply) in
        [("LPOP jobs", "a"), ("LTRIM jobs 1 -1", "OK"), ("DEL 000:0000", "1"), ("EXPIRE jobs 99", "1")]
    {
        fill_disk();
        assert_eq!(redis.pipeline(&[command]), [reply]);
    }
    let deleted = server.admin("POST", "/admin/api/delete", &json!({"key_uuid": id}).to_string());
    assert_eq!((deleted.status, server.client(&revoked).get("/vs?key=k").status), (200, 401), "{}", deleted.text());

    server.kill();
    fill_disk();
    let server = start(dir.path(), "another-password-only-for-tests");
    let mut redis = Redis::login(&server, "another-password-only-for-tests");
    assert_eq!(redis.pipeline(&["LRANGE jobs 0 -1", "FLUSHALL"])[1], "OK");
    wait_for("writes to go on", || (set(&mut redis, 0) == "OK").then_some(()));
}

#[test]
fn a_flush_frees_the_volume_after_another_program_has_taken_all_that_deletes_have_freed() {
    let dir = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(dir.path(), "207m") else { return };
    let server = start(dir.path(), PASSWORD);
    let mut redis = Redis::login(&server, PASSWORD);
    (0..240).for_each(|batch| assert_eq!(set(&mut redis, batch), "OK"));
    for batch in 0..40 {
        disk.fill_with(&format!("other-{batch}"));
        let keys = Vec::from_iter((0..BATCH_KEYS).map(|key| format!("{key:03}:{batch:04}")));
        assert_eq!(redis.pipeline(&[&format!("DEL {}", keys.join(" "))]), [BATCH_KEYS.to_string()]);
    }
    assert_eq!(redis.ask(&["FLUSHDB"]), "OK");
    wait_for("writes to go on", || (set(&mut redis, 0) == "OK").then_some(()));
}

#[test]
fn the_largest_values_fill_the_quota_and_are_overwritten_there() {
    let dir = tempfile::tempdir().unwrap();
    let Some(_disk) = SmallDisk::mount(dir.path(), "207m") else { return };
    let server = start(dir.path(), PASSWORD);
    let mut redis = Redis::login(&server, PASSWORD);
    // The history of these letters takes most of their size.
    let mut random = insidb_testkit::Random::new(1);
    let value = String::from_iter((0..16 << 20).map(|_| char::from(random.between(33, 126) as u8)));
    let mut put = |number: usize| redis.ask(&["SET", &format!("large{number}"), &value]);
    let (count, refusal) = (0..).map(|number| (number, put(number))).find(|(_, reply)| reply != "OK").unwrap();
    assert!(count >= 6 && refusal.contains("OOM"), "{count}: {refusal}");
    (0..4).for_each(|number| assert_eq!(put(number), "OK"));
}

#[test]
fn quotas_follow_the_smallest_volume_whose_node_catches_up_without_a_second_copy() {
    let dir = tempfile::tempdir().unwrap();
    let Some(_disk) = SmallDisk::mount(dir.path(), "128m") else { return };
    let mut cluster = Cluster::start_with(3, "log_tail_bytes = 1048576\ncheckpoint_bytes = 8388608");
    let (key, id) = cluster.create_key(0, "tenant");
    let (leader, small) = (cluster.leader(), (cluster.leader() + 1) % 3);
    cluster.kill(small);
    move_data(&mut cluster, small, &dir.path().join("data"));
    cluster.restart(small);
    cluster.await_voters();
    for limits in [json!({"bytes_on_disk": 1, "rate_per_second_data_limit": 1_000_000}), json!({"auto_quotas": "disk"})]
    {
        let set =
            cluster.admin(leader, "POST", "/admin/limits/set", &json!({"key_uuid": id, "limits": limits}).to_string());
        assert_eq!(set.status, 200, "{}", set.text());
    }
    let mut redis = cluster.redis(leader, &key, 0);
    wait_for("the quota", || (set(&mut redis, 0) == "OK").then_some(()));
    let batches = fill(&mut redis, "OOM");
    assert!((60.0..80.0).contains(&(batches as f64 * BATCH_MIB)), "{batches}");

    cluster.kill(small);
    (0..batches / 2).for_each(|batch| assert_eq!(set(&mut redis, batch), "OK"));
    cluster.spawn(small);
    wait_for("the rebuild", || cluster.log_text(small).contains("has discarded its store").then_some(()));
    // It goes on from there after a crash.
    cluster.kill(small);
    cluster.restart(small);
    cluster.await_voters();
    let keys = (batches * BATCH_KEYS).to_string();
    assert_eq!(cluster.redis(small, &key, 0).ask(&["DBSIZE"]), keys);
    cluster.kill(leader);
    cluster.set_until_done(small, &key, "/vs", "000:0000", "shorter");
    drop(cluster);
}

#[test]
fn an_undo_that_lacks_space_is_refused_before_it_reads_and_names_the_missing_amount() {
    let (dir, archive) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let Some(disk) = SmallDisk::mount(dir.path(), "400m") else { return };
    let cluster = Cluster::plan(1).dir(dir.path()).settings(&in_directory(archive.path())).start();
    let (key, id) = cluster.create_key(0, "shop");
    let limits = json!({"key_uuid": id, "limits": {"rate_per_second_data_limit": 1_000_000}});
    assert_eq!(cluster.admin(0, "POST", "/admin/limits/set", &limits.to_string()).status, 200);
    cluster.history("shop");
    let mut redis = cluster.redis(0, &key, 0);
    (0..160).for_each(|batch| assert_eq!(set(&mut redis, batch), "OK"));
    let undo = json!({"key_uuid": "shop", "at": cluster.position("shop"), "only_missing": true});
    assert_eq!(redis.ask(&["FLUSHDB"]), "OK");

    // The rest of the volume holds the scratch store, but not the keys beside it.
    let mut other = File::create(dir.path().join("other")).unwrap();
    io::copy(&mut io::repeat(0).take(290 << 20), &mut other).unwrap();
    let refused = cluster.await_restore(&cluster.begin_restore(&undo), &[]);
    let failure = refused["failure"].as_str().unwrap_or_else(|| panic!("{refused}"));
    let missing_mib: u64 = failure.split(' ').find_map(|word| word.parse().ok()).unwrap();
    assert!(refused["past"].is_null() && (1..40).contains(&missing_mib), "{refused}, {} free", disk.free_bytes());

    other.set_len((290 - missing_mib) << 20).unwrap();
    cluster.restore(&undo);
    assert_eq!(redis.ask(&["DBSIZE"]), (160 * BATCH_KEYS).to_string());
    drop(cluster);
}

#[test]
#[ignore = "needs the insid of the release before, in EARLIER_INSID: run `just upgrade`"]
fn a_volume_that_the_last_release_has_filled_gets_out_after_the_upgrade() {
    let dir = tempfile::tempdir().unwrap();
    let Some(_disk) = SmallDisk::mount(dir.path(), "207m") else { return };
    let earlier = std::env::var("EARLIER_INSID").unwrap();
    let mut cluster = Cluster::plan(1).program(earlier.as_ref()).configure();
    cluster.nodes[0].dir = dir.path().join("data");
    cluster.configure(0);
    cluster.start_all();
    let (key, _) = cluster.create_key(0, "tenant");
    let mut redis = cluster.redis(0, &key, 0);
    let refusal = (0..100_000).map(|number| set(&mut redis, number % 160)).find(|reply| reply != "OK").unwrap();
    assert!(refusal.contains("disk") && redis.ask(&["FLUSHDB"]).contains("disk"), "{refusal}");

    cluster.kill(0);
    cluster.program = env!("CARGO_BIN_EXE_insid").into();
    cluster.restart(0);
    let mut redis = cluster.redis(0, &key, 0);
    assert_eq!(redis.ask(&["DBSIZE"]), (160 * BATCH_KEYS).to_string());
    wait_for("writes to go on", || (set(&mut redis, 0) == "OK").then_some(()));
    (0..800).for_each(|number| assert_eq!(set(&mut redis, number % 160), "OK"));
    drop(cluster);
}
