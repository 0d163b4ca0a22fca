//! Tests scheduled backups to a directory, and invalid `[backup]` settings.

use std::{fs, path::Path, process::Command};

use serde_json::json;
use tempfile::tempdir;

use crate::{
    backup::restore,
    harness::{Server, cluster::Cluster, events, metric, wait_for},
    tour::programs,
};

pub(crate) const FAILURES: &str = "insidb_scheduled_backup_failures_total";
pub(crate) const LAST_SUCCESS: &str = "insidb_scheduled_backup_timestamp_seconds";
pub(crate) const LAST_FAILURE: &str = "insidb_scheduled_backup_failure_timestamp_seconds{step=\"store\"}";
pub(crate) const LAST_RETENTION_FAILURE: &str = "insidb_scheduled_backup_failure_timestamp_seconds{step=\"retention\"}";
pub(crate) const RETENTION_FAILED: &str = "old backups cannot be deleted";
pub(crate) const STORED: &str = "a scheduled backup is stored";

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<_> = entries.collect();
    names.sort();
    names
}

#[test]
fn a_cluster_makes_one_backup_whoever_leads() {
    let backups = tempdir().unwrap();
    let mut cluster = Cluster::start_with(3, &format!("[backup]\nevery = \"365d\"\ndirectory = {:?}", backups.path()));
    for node in &cluster.nodes {
        wait_for("every node to know of it", || (metric(node.private, LAST_SUCCESS) > 0.0).then_some(()));
    }
    let (made, leader) = (names(backups.path()), cluster.leader());
    cluster.kill(leader);
    let next = cluster.leader();
    cluster.restart(leader);
    cluster.await_whole();
    let mut insic = Command::new(programs().join("insic"));
    insic.args(["--admin-url", &format!("http://{}", cluster.nodes[next].private), "cluster", "status"]);
    let status = String::from_utf8(insic.env("INSIDB_API_KEY", &cluster.root_key).output().unwrap().stdout).unwrap();
    assert!(status.contains("last backup: ") && status.contains(" ago, "), "{status}");
    assert_eq!((made.len(), names(backups.path())), (1, made));
}

#[test]
fn old_backups_go_once_new_ones_are_whole_and_other_files_stay() {
    let home = tempdir().unwrap();
    let [data, log, mount, restored] = ["data", "log", "mount", "restored"].map(|name| home.path().join(name));
    let backups = mount.join("backups");
    fs::write(&mount, "in the way").unwrap();
    let settings = [
        ("INSIDB_BACKUP_EVERY", "1s"),
        ("INSIDB_BACKUP_KEEP", "2"),
        ("INSIDB_BACKUP_DIRECTORY", backups.to_str().unwrap()),
    ];
    let server = Server::start_with_log(&data, &log, &settings);
    wait_for("a failure", || (metric(server.private, FAILURES) > 0.0).then_some(()));
    let key = server.create_key("shop");
    assert_eq!(server.client(&key).post("/vs", json!({"key": "k", "value": "v"})).status, 200);
    let reader = server.client(&key).post("/alias/grant", json!({"read": [""]})).json();

    fs::remove_file(&mount).unwrap();
    let stored =
        |nth: usize| wait_for("a backup", || Some(events(&log, STORED).get(nth)?["name"].as_str()?.to_owned()));
    let first = stored(0);
    let others = [format!("{first}.kept"), "insidb-another-cluster-20200101T000000Z.zst".to_owned()];
    for name in others.iter().chain([&format!("{first}.part")]) {
        fs::write(backups.join(name), "").unwrap();
    }
    stored(3);
    wait_for("two backups beside the others", || (names(&backups).len() == 4).then_some(()));
    server.kill();
    let mut left = names(&backups);
    assert!(others.iter().all(|name| left.contains(name)) && !left.contains(&first), "{left:?}");

    left.retain(|name| !others.contains(name));
    assert_eq!(restore(&backups.join(&left[1]), &restored).0, Some(0));
    let restored = Server::start(&restored);
    let mut reader = restored.client(reader["alias"].as_str().unwrap());
    assert_eq!(reader.get("/vs?key=k").json()["data"], "v");
    assert_eq!(reader.request("DELETE", "/vs?key=k", "").status, 403);
    assert_eq!(metric(restored.private, LAST_SUCCESS), 0.0, "the new cluster has no backup yet");
}

#[test]
fn files_that_cannot_be_deleted_stop_neither_backups_nor_retention() {
    let home = tempdir().unwrap();
    let [data, log, backups] = ["data", "log", "backups"].map(|name| home.path().join(name));
    let directory = ("INSIDB_BACKUP_DIRECTORY", backups.to_str().unwrap());
    let server =
        Server::start_with_log(&data, &log, &[("INSIDB_BACKUP_EVERY", "1s"), ("INSIDB_BACKUP_KEEP", "1"), directory]);
    let newest = || Some(events(&log, STORED).pop()?["name"].as_str()?.to_owned());
    let first = wait_for("a backup", newest);
    let stem = first.rsplit_once('-').unwrap().0;
    // Not even root can delete a directory as a file.
    for end in ["20000101T000000Z.zst.part", "20000101T000000Z.zst", "29990101T000000Z.zst"] {
        fs::create_dir(backups.join(format!("{stem}-{end}"))).unwrap();
    }
    wait_for("the report", || events(&log, RETENTION_FAILED).pop());
    let later = newest().unwrap();
    wait_for("a later backup to be deleted", || (!backups.join(&later).exists()).then_some(()));
    assert!(metric(server.private, LAST_RETENTION_FAILURE) > 0.0 && metric(server.private, FAILURES) == 0.0);
}

#[test]
fn a_wrong_schedule_is_refused_with_its_cause() {
    let home = tempdir().unwrap();
    let file = home.path().join("insid.toml");
    fs::write(home.path().join("empty"), "").unwrap();
    let bucket = "every = '1d'\nendpoint = 'http://127.0.0.1:1'\nbucket";
    for (table, expected) in [
        ("every = '0 3 * * *'", ":2: `backup_every` must be a time with its unit"),
        ("every = 24", ":2: `backup_every` must be a time with its unit"),
        ("every = '1d'", "need `backup_directory` or `backup_bucket`"),
        ("directory = 'b'", "no schedule"),
        ("every = '0s'\ndirectory = 'b'", "from 1s"),
        ("every = '1d'\ndirectory = 'b'\nkeep = 0", ":4: `backup_keep`: it must be 1 to"),
        ("every = '1d'\ndirectory = 'empty'", "is no directory"),
        ("every = '1d'\ndirectory = 's3://b'", "set `backup_bucket`"),
        ("at = '3am'", "`backup_at` must be a time of day"),
        ("addressing = 'dns'", "`backup_addressing` must be \"path\" or \"virtual-host\""),
        (&format!("{bucket} = 'b'\ncredentials_file = 'empty'\naddressing = 'virtual-host'"), "not an IP address"),
        ("kepe = 3", "the nearest is `backup_keep`"),
        ("log_level = 'warn'", "move it above"),
        (&format!("{bucket} = 'b'"), "it needs `backup_credentials_file`"),
        (&format!("{bucket} = 'b'\ncredentials_file = 'absent'"), "absent"),
        (&format!("{bucket} = 'b'\ncredentials_file = 'empty'"), "no line `aws_access_key_id"),
        (&format!("{bucket} = 'http://127.0.0.1/b'\ncredentials_file = 'empty'"), "goes into `backup_endpoint`"),
    ] {
        fs::write(&file, format!("[backup]\n{table}\n")).unwrap();
        for command in [&["check-config"][..], &["run", "--stop-with-stdin", "--config"]] {
            let mut insid = Command::new(env!("CARGO_BIN_EXE_insid"));
            insid.current_dir(home.path()).env("INSIDB_INSTANCE_SECRET", "secret");
            let output = insid.args(command).arg(&file).output().unwrap();
            let said = String::from_utf8(output.stderr).unwrap();
            assert!(output.status.code() == Some(2) && said.contains(expected), "{table}: {said}");
        }
    }
}
