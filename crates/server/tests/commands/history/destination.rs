//! A destination that is away, forbids reading, is not shared, or has a damaged piece.

use std::{
    collections::BTreeSet,
    fs,
    process::Command,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use serde_json::json;
use tempfile::{TempDir, tempdir};

use super::{files, get, in_bucket, losses::pieces_with, path_text, run, set, start, start_with};
use crate::{
    harness::{Server, archive::in_directory, cluster::Cluster, metric, setting, wait_for},
    mock_bucket::{Fault, MockBucket, Operation},
    tour::programs,
};

/// The log is purged often.
const SHORT_LOG: &str =
    "checkpoint_bytes = 65536\nlog_segment_bytes = 1048576\nlog_tail_bytes = 16384\nmax_value_size = 65536\n";

/// A bucket that refuses everything while the flag is set.
fn unreliable() -> (MockBucket, Arc<AtomicBool>, TempDir) {
    let is_away = Arc::<AtomicBool>::default();
    let flag = is_away.clone();
    (MockBucket::start(move |_, _, _| flag.load(Relaxed).then_some(Fault::Refuse(503))), is_away, tempdir().unwrap())
}

fn windows(cluster: &Cluster) -> usize {
    cluster.history("shop")["windows"].as_array().unwrap().len()
}

fn write_a_mebibyte(cluster: &Cluster, key: &str) {
    (0..16).for_each(|_| set(cluster, key, &"x".repeat(65_536)));
}

/// `INSIDB_OUTAGE_S` sets the length of the outage.
#[test]
fn an_outage_of_the_bucket_is_caught_up_from_the_log_through_a_change_of_leader() {
    let (bucket, is_away, home) = unreliable();
    let (mut cluster, key) = start_with(3, &(in_bucket(home.path(), &bucket.url()) + SHORT_LOG));
    is_away.store(true, Relaxed);
    let (until, mut moments) = (Instant::now() + Duration::from_secs(setting("INSIDB_OUTAGE_S", 12)), Vec::new());
    while moments.len() < 8 || Instant::now() < until {
        write_a_mebibyte(&cluster, &key);
        set(&cluster, &key, &moments.len().to_string());
        moments.push(cluster.position("shop"));
        if moments.len() == 4 {
            let leader = cluster.leader();
            cluster.kill(leader);
            cluster.restart(leader);
        }
        std::thread::park_timeout(Duration::from_secs(1));
    }
    cluster.await_problem("cannot archive the log");
    let lag = || metric(cluster.nodes[0].private, "insidb_history_lag_seconds");
    assert!(lag() >= 5.0);
    cluster.await_finding(0, "archive_failing", true);
    is_away.store(false, Relaxed);
    wait_for("the archive to catch up", || (lag() == 0.0).then_some(()));
    cluster.await_finding(0, "archive_failing", false);
    for number in [0, 3, 4, moments.len() - 1] {
        assert_eq!(get(&cluster, &cluster.copy_of("shop", &moments[number])), number.to_string());
    }
    assert_eq!(windows(&cluster), 1);
}

#[test]
fn an_outage_beyond_the_bound_leaves_a_gap_that_is_shown() {
    let (bucket, is_away, home) = unreliable();
    let (cluster, key) =
        start_with(1, &(in_bucket(home.path(), &bucket.url()) + SHORT_LOG + "backup_backlog_bytes_max = 1048576"));
    set(&cluster, &key, "before");
    let before = cluster.position("shop");
    cluster.await_archive("shop");
    is_away.store(true, Relaxed);
    write_a_mebibyte(&cluster, &key);
    let lost = cluster.position("shop");
    let first_segment = files(&cluster.nodes[0].dir.join("log"))
        .into_iter()
        .rfind(|it| it.extension() == Some("log".as_ref()))
        .unwrap();
    wait_for("the log to be purged", || {
        write_a_mebibyte(&cluster, &key);
        (!first_segment.exists()).then_some(())
    });
    is_away.store(false, Relaxed);
    cluster.await_problem("The history has a gap");
    set(&cluster, &key, "after");
    assert_eq!((windows(&cluster), metric(cluster.nodes[0].private, "insidb_history_gaps")), (2, 1.0));
    assert!(cluster.restore_refusal(&json!({"key_uuid": "shop", "at": lost})).contains("outside the history"));
    assert_eq!([before, "now".to_owned()].map(|at| get(&cluster, &cluster.copy_of("shop", &at))), ["before", "after"]);
}

#[test]
fn credentials_that_only_write_keep_the_archive_and_refuse_a_restore() {
    use Operation::{Delete, Get, Head, List};
    let bucket = MockBucket::start(|operation, _, _| {
        matches!(operation, Get | Head | List | Delete).then_some(Fault::Refuse(403))
    });
    let home = tempdir().unwrap();
    let (cluster, key) = start_with(1, &in_bucket(home.path(), &bucket.url()));
    wait_for("two pieces", || {
        set(&cluster, &key, "v");
        (bucket.contents().count(Operation::Put) >= 2).then_some(())
    });
    cluster.await_problem("cannot restore a tenant");
    let said = cluster.restore_refusal(&json!({"key_uuid": "shop", "at": "now"}));
    assert!(said.contains("cannot read the archive") && said.contains("403"), "{said}");
    assert_eq!(windows(&cluster), 1);
}

#[test]
fn a_restore_that_waits_for_its_bucket_can_be_cancelled() {
    let is_slow = Arc::<AtomicBool>::default();
    let flag = is_slow.clone();
    let bucket = MockBucket::start(move |operation, key, _| {
        (flag.load(Relaxed) && operation == Operation::Get && !key.contains("-log/")).then_some(Fault::Stall)
    });
    let home = tempdir().unwrap();
    let (cluster, key) = start_with(1, &in_bucket(home.path(), &bucket.url()));
    set(&cluster, &key, "v");
    is_slow.store(true, Relaxed);
    let begun = cluster.begin_restore(&json!({"key_uuid": "shop", "at": "now", "as": "copy"}));
    cluster.await_restore(&begun, &["reading"]);
    let early = cluster.client(0, begun["new_key"].as_str().unwrap()).post("/vs", json!({"key": "k", "value": "lost"}));
    assert_eq!(early.status, 503, "the new tenant takes a write before it has its data");
    let (code, said) = super::insic(&cluster, &["keys", "restore", "shop", "--cancel"]);
    assert!(code == 0 && cluster.await_restore(&begun, &[])["stage"] == "cancelled", "{said}");
    assert_eq!(cluster.client(0, begun["new_key"].as_str().unwrap()).get("/limits").status, 401);
    is_slow.store(false, Relaxed);
    let copy = cluster.copy_of("shop", "now");
    assert_eq!(get(&cluster, &copy), "v");
    set(&cluster, &copy, "its own");
}

#[test]
fn a_site_is_rebuilt_from_many_pieces_after_a_first_attempt_was_killed() {
    let is_slow = Arc::<AtomicBool>::default();
    let flag = is_slow.clone();
    // The first read of a backup is for its head, before anything is written.
    let opened = Mutex::new(BTreeSet::new());
    let bucket = MockBucket::start(move |operation, key, _| {
        let is_backup = flag.load(Relaxed) && operation == Operation::Get && key.ends_with("Z.zst");
        (is_backup && !opened.lock().unwrap().insert(key.to_owned())).then_some(Fault::Stall)
    });
    let (home, mut random) = (tempdir().unwrap(), insidb_testkit::Random::new(1));
    let (mut cluster, key) = start_with(1, &in_bucket(home.path(), &bucket.url()));
    // The pieces arrive in hundreds of parts.
    for _ in 0..150 {
        set(&cluster, &key, &String::from_iter((0..60_000).map(|_| format!("{:016x}", random.next()))));
    }
    set(&cluster, &key, "last");
    cluster.await_archive("shop");
    cluster.kill(0);

    let (dir, config) = (home.path().join("new"), cluster.config(0));
    assert_eq!(run("insid", &["init", "--data-dir", path_text(&dir)], &[]).0, 0);
    let arguments = ["restore", "s3://backups/db", "--config", path_text(&config), "--data-dir", path_text(&dir)];
    is_slow.store(true, Relaxed);
    let mut killed =
        Command::new(programs().join("insid")).args(arguments).env("NO_PROXY", "127.0.0.1").spawn().unwrap();
    wait_for("a part of the store", || dir.join("store").exists().then_some(()));
    killed.kill().unwrap();
    killed.wait().unwrap();
    is_slow.store(false, Relaxed);
    let (code, said) = run("insid", &arguments, &[]);
    assert_eq!(code, 0, "{said}");
    assert_eq!(Server::start(&dir).client(&key).get("/vs?key=k").json()["data"], "last");
}

#[test]
fn nodes_notice_that_they_share_no_directory() {
    let (home, mut cluster) = (tempdir().unwrap(), Cluster::plan(2).configure());
    for node in 0..2 {
        cluster.replace_settings(&in_directory(&home.path().join(node.to_string())));
        cluster.configure(node);
    }
    cluster.start_all();
    cluster.create_key(0, "shop");
    cluster.await_problem("does not find the archive at its destination");
}

#[test]
fn a_damaged_or_missing_piece_is_named_and_nothing_is_built_past_it() {
    let (mut cluster, key, archive) = start(1, "");
    let moments = ["1", "2", "3"].map(|value| {
        set(&cluster, &key, value);
        let at = cluster.position("shop");
        cluster.await_archive("shop");
        at
    });
    // The cluster mends its own archive by a new backup.
    let copy = tempdir().unwrap();
    cluster.stop(0);
    assert!(Command::new("cp").arg("-R").arg(archive.path().join(".")).arg(copy.path()).status().unwrap().success());
    cluster.restart(0);
    let [own, piece] = [&archive, &copy].map(|it| pieces_with(it.path(), moments[1].parse().unwrap()).next().unwrap());
    let archive = &copy;
    let check = || run("insic", &["backup", "--check", path_text(archive.path())], &[]);
    assert_eq!(check().0, 0, "{}", check().1);

    let (whole, home) = (fs::read(&piece).unwrap(), tempdir().unwrap());
    let rebuild = |more: &[&str]| {
        run(
            "insid",
            &[&["restore", path_text(archive.path()), "--data-dir", path_text(home.path())], more].concat(),
            &[],
        )
    };
    let mut flipped = whole.clone();
    flipped[whole.len() / 2] ^= 4;
    let name = piece.file_name().unwrap().to_str().unwrap();
    for (bytes, named) in [(Some(&flipped[..]), name), (Some(&whole[..whole.len() - 2]), name), (None, "is missing")] {
        for piece in [&own, &piece] {
            bytes.map_or_else(|| fs::remove_file(piece), |bytes| fs::write(piece, bytes)).unwrap();
        }
        let refusal = cluster.restore_refusal(&json!({"key_uuid": "shop", "at": moments[2]}));
        for (code, said) in [check(), rebuild(&[]), (1, refusal)] {
            assert!(code == 1 && said.contains(named), "{code}: {said}");
        }
    }
    assert_eq!(
        (get(&cluster, &key), get(&cluster, &cluster.copy_of("shop", &moments[0]))),
        ("3".to_owned(), "1".to_owned())
    );
    let said = rebuild(&[]).1;
    let at = said.split_once("give --at ").unwrap().1.trim().strip_suffix(" --accept-gap").unwrap();
    let (code, asked) = rebuild(&["--at", at]);
    assert!(code == 1 && asked.contains("revoked") && asked.contains("add --accept-gap"), "{asked}");
    assert_eq!(rebuild(&["--at", at, "--accept-gap"]).0, 0);
    assert_eq!(Server::start(home.path()).client(&key).get("/vs?key=k").json()["data"], "1");
}

#[test]
fn an_idle_cluster_stores_nothing_and_retention_deletes_only_what_has_left_the_window() {
    let (mut cluster, key, archive) = start(1, "");
    set(&cluster, &key, "v");
    cluster.stop(0);
    cluster.restart(0);
    let stored = files(archive.path());
    std::thread::park_timeout(Duration::from_secs(5));
    assert_eq!(files(archive.path()), stored);

    let foreign = archive.path().join("notes.txt");
    fs::write(&foreign, "").unwrap();
    cluster.stop(0);
    cluster.replace_settings(&format!(
        "backup_every = \"1s\"\nbackup_keep = 1\nbackup_history = \"4s\"\nbackup_directory = {:?}",
        archive.path()
    ));
    cluster.restart(0);
    wait_for("the old files to go", || {
        set(&cluster, &key, "v");
        stored.iter().all(|file| !file.exists()).then_some(())
    });
    assert!(foreign.exists() && metric(cluster.nodes[0].private, "insidb_history_restorable_seconds") >= 4.0);
    assert_eq!(get(&cluster, &cluster.copy_of("shop", "2s ago")), "v");
}
