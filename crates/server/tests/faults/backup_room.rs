//! Tests that backups and restores yield their disk space when the store needs it, and that the history outlasts a full disk.

use std::fs;

use serde_json::json;
use tempfile::tempdir;

use crate::{
    harness::{
        Server,
        archive::in_directory,
        backups::{CUT_OFF, begin, fill},
        cluster::Cluster,
        events, metric, wait_for,
    },
    small_disk::SmallDisk,
};

#[test]
fn a_stalled_backup_outlasts_a_full_disk_until_it_stops_the_writes() {
    let dir = tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(dir.path(), "1g") else { return };
    let an_hour = [("INSIDB_BACKUP_TIME_MAX_MS", "3600000"), ("INSIDB_WRITE_TIMEOUT_MS", "3600000")];
    let server = Server::start_with(&dir.path().join("data"), &[], &an_hour);
    fill(&server, 48);
    let mut stalled = begin(&server).unwrap();
    assert!(begin(&server).is_none(), "the backup has ended with room to spare");

    fs::write(dir.path().join("other"), vec![0; usize::try_from(disk.free_bytes()).unwrap() - (50 << 20)]).unwrap();
    std::thread::park_timeout(std::time::Duration::from_millis(1_500));
    assert!(begin(&server).is_none(), "another program has ended the backup");
    let mut client = server.client(&server.root_key);
    let has_ended = (0..300).any(|n| {
        let answer = client.request_with("PUT", &format!("/vs/raw?key=noise{}", n % 8), "", &[0; 1 << 20]);
        assert_eq!(answer.status, 204, "{}", answer.text());
        metric(server.private, CUT_OFF) == 1.0
    });
    assert!(has_ended, "the volume has taken more than it holds");
    assert!(!stalled.read_to_close().ends_with(b"\r\n0\r\n\r\n"), "the part looks whole");
    assert_eq!(server.client(&server.root_key).post("/vs", json!({"key": "k", "value": "v"})).status, 200);
}

#[test]
fn a_schedule_leaves_the_last_room_of_a_shared_disk_to_the_store() {
    let dir = tempdir().unwrap();
    let Some(_disk) = SmallDisk::mount(dir.path(), "40m") else { return };
    let [data, backups, log] = ["data", "backups", "log"].map(|name| dir.path().join(name));
    let settings = [("INSIDB_BACKUP_EVERY", "1s"), ("INSIDB_BACKUP_DIRECTORY", backups.to_str().unwrap())];
    let server = Server::start_with_log(&data, &log, &settings);

    let failure = wait_for("a failure", || events(&log, "a scheduled backup has failed").pop());
    assert!(failure["reason"].as_str().unwrap().contains("the store needs the room"), "{failure}");
    wait_for("the part's removal", || fs::read_dir(&backups).unwrap().next().is_none().then_some(()));
    assert_eq!(server.client(&server.root_key).post("/vs", json!({"key": "k", "value": "v"})).status, 200);
}

#[test]
fn a_full_disk_refuses_a_restore_and_leaves_no_gap() {
    let (dir, archive) = (tempdir().unwrap(), tempdir().unwrap());
    let Some(disk) = SmallDisk::mount(dir.path(), "400m") else { return };
    let cluster = Cluster::plan(1).dir(dir.path()).settings(&in_directory(archive.path())).start();
    let (key, _) = cluster.create_key(0, "shop");
    cluster.history("shop");
    cluster.set_until_done(0, &key, "/vs", "k", "before");
    let (at, ballast) = (cluster.position("shop"), dir.path().join("some"));
    fs::write(&ballast, vec![0; usize::try_from(disk.free_bytes()).unwrap() - (1 << 20)]).unwrap();
    let refusal = cluster.restore_refusal(&json!({"key_uuid": "shop", "at": at}));
    assert!(refusal.contains("of free disk space"), "{refusal}");

    let (rest, mut client, mut acknowledged) = (disk.fill(), cluster.client(0, &key), 0);
    wait_for("a refusal", || {
        let status = client.post("/vs", json!({"key": acknowledged.to_string(), "value": "x".repeat(500_000)})).status;
        acknowledged += usize::from(status == 200);
        (status == 503).then_some(())
    });
    std::thread::park_timeout(std::time::Duration::from_secs(8));
    [ballast, rest].iter().for_each(|file| fs::remove_file(file).unwrap());
    cluster.set_until_done(0, &key, "/vs", "k", "after");
    for (at, replies) in
        [(&*at, ["before".to_owned(), "1".to_owned()]), ("now", ["after".to_owned(), (acknowledged + 1).to_string()])]
    {
        assert_eq!(cluster.redis(0, &cluster.copy_of("shop", at), 0).pipeline(&["GET k", "DBSIZE"]), replies);
    }
    assert_eq!(cluster.history("shop")["windows"].as_array().unwrap().len(), 1);
}
