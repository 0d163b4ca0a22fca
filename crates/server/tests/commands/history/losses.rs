//! Files that vanish or are damaged, a directory that is not mounted, and one that hangs.

use std::{fs, path::Path, process::Command};

use serde_json::{Value, json};
use tempfile::tempdir;

use super::{backups, files, get, path_text, rebuild, run, set, start, start_with};
use crate::harness::{archive::in_directory, cluster::Cluster, metric, wait_for};

/// The first and the last position of each window.
fn ranges(windows: &Value) -> Vec<[u64; 2]> {
    let range = |window: &Value| ["from", "to"].map(|end| window[end]["position"].as_u64().unwrap());
    windows.as_array().unwrap().iter().map(range).collect()
}

fn archived(cluster: &Cluster, key: &str, value: &str) -> u64 {
    set(cluster, key, value);
    let at = cluster.position("shop").parse().unwrap();
    cluster.await_archive("shop");
    at
}

/// The pieces that have the entry `index`.
pub(super) fn pieces_with(archive: &Path, index: u64) -> impl Iterator<Item = std::path::PathBuf> {
    let has = move |name: &str| Some((name.get(21..41)?.parse().ok()?..=name[..20].parse().ok()?).contains(&index));
    files(archive).into_iter().filter(move |it| has(it.file_name().unwrap().to_str().unwrap()) == Some(true))
}

#[test]
fn the_window_leaves_out_what_has_vanished_and_goes_on_from_a_new_backup() {
    let (mut cluster, key, archive) = start(1, "");
    let [before, lost, after] = ["1", "2", "3"].map(|value| archived(&cluster, &key, value));
    pieces_with(archive.path(), lost).for_each(|piece| fs::remove_file(piece).unwrap());
    assert!(cluster.restore_refusal(&json!({"key_uuid": "shop", "at": after.to_string()})).contains("is missing"));
    let windows =
        wait_for("two windows", || Some(ranges(&cluster.history("shop")["windows"])).filter(|it| it.len() == 2));
    assert!((before..lost).contains(&windows[0][1]) && windows[1][0] > after, "{windows:?}");
    cluster.await_problem("missing or damaged");
    assert_eq!(
        [windows[0][1], windows[1][0]].map(|at| get(&cluster, &cluster.copy_of("shop", &at.to_string()))),
        ["1", "3"]
    );

    // A lifecycle rule takes every file of an idle cluster.
    cluster.stop(0);
    files(archive.path()).iter().for_each(|file| fs::remove_file(file).unwrap());
    cluster.restart(0);
    wait_for("a new window", || (ranges(&cluster.history("shop")["windows"])[0][0] > windows[1][0]).then_some(()));
    assert_eq!(get(&cluster, &cluster.copy_of("shop", "now")), "3");
    let (code, said) = run("insic", &["backup", "--check", path_text(archive.path())], &[]);
    assert_eq!(code, 0, "{said}");
}

#[test]
fn a_restore_in_place_can_be_undone_although_a_later_piece_is_lost() {
    for lose in [fs::remove_file, |piece| fs::write(piece, "damaged")] {
        let (cluster, key, archive) = start(1, "");
        let [before, lost, _] = ["1", "2", "3"].map(|value| archived(&cluster, &key, value));
        pieces_with(archive.path(), lost).try_for_each(lose).unwrap();
        let restored = cluster.restore(&json!({"key_uuid": "shop", "at": before.to_string()}));
        assert_eq!(get(&cluster, &key), "1");
        cluster.restore(&json!({"key_uuid": "shop", "at": restored["undo_position"].to_string()}));
        assert_eq!(get(&cluster, &key), "3");
    }
}

/// Restarts a single node with a backup every second, or with its own settings again.
fn back_up_often(cluster: &mut Cluster, is_often: bool) {
    cluster.stop(0);
    cluster.nodes[0].environment = Vec::from_iter(is_often.then(|| ("INSIDB_BACKUP_EVERY", "1s".to_owned())));
    cluster.restart(0);
}

#[test]
fn a_backup_that_is_damaged_at_its_end_gives_way_to_an_earlier_one() {
    let ((mut cluster, key, archive), mut random) = (start(1, ""), insidb_testkit::Random::new(1));
    set(&cluster, &key, &String::from_iter((0..60_000).map(|_| format!("{:016x}", random.next()))));
    let known = backups(archive.path()).len();
    back_up_often(&mut cluster, true);
    wait_for("two backups", || (backups(archive.path()).len() > known + 1).then_some(()));
    back_up_often(&mut cluster, false);
    archived(&cluster, &key, "last");
    for backup in &backups(archive.path())[known..] {
        let bytes = fs::read(backup).unwrap();
        fs::write(backup, &bytes[..bytes.len() - 100]).unwrap();
    }
    let (_, said) = rebuild(archive.path(), &[]);
    assert!(said.contains("Restored 1 keys, 5 bytes") && said.contains("passed over"), "{said}");
    assert_eq!(get(&cluster, &cluster.copy_of("shop", "now")), "last");
    cluster.await_problem("missing or damaged");
}

#[test]
fn an_empty_mount_point_is_an_outage_and_a_new_directory_is_not() {
    let home = tempdir().unwrap();
    let [mount, share, other] = ["mount", "share", "other"].map(|name| home.path().join(name));
    let (mut cluster, key) = start_with(1, &in_directory(&mount));
    archived(&cluster, &key, "before");
    cluster.stop(0);
    fs::rename(&mount, &share).unwrap();
    fs::create_dir(&mount).unwrap();
    cluster.restart(0);
    set(&cluster, &key, "meanwhile");
    cluster.await_problem("to be mounted");
    cluster.await_problem("The present cannot be restored");
    cluster.await_finding(0, "archive_incomplete", true);
    // This fails unless the mount point is still empty.
    fs::rename(&share, &mount).unwrap();
    let await_calm = |cluster: &Cluster, problem: &str| {
        wait_for("the archive", || {
            cluster.status(0)["attention"]
                .as_array()?
                .iter()
                .all(|it| !it["message"].to_string().contains(problem))
                .then_some(())
        });
    };
    await_calm(&cluster, "archive");
    assert_eq!(get(&cluster, &cluster.copy_of("shop", "now")), "meanwhile");
    assert_eq!(ranges(&cluster.history("shop")["windows"]).len(), 1);

    cluster.stop(0);
    cluster.replace_settings(&in_directory(&other));
    cluster.restart(0);
    wait_for("a backup", || (other.exists() && !backups(&other).is_empty()).then_some(()));
    await_calm(&cluster, "cannot");
    assert_eq!(get(&cluster, &cluster.copy_of("shop", "now")), "meanwhile");
}

/// To open a named pipe blocks, as a network file system does that has lost its server.
#[test]
fn a_task_that_hangs_in_the_directory_stops_neither_the_others_nor_the_lag() {
    let (mut cluster, key, archive) = start(1, "");
    archived(&cluster, &key, "before");
    cluster.kill(0);
    for piece in files(archive.path()).iter().filter(|file| path_text(file).contains("-log/")) {
        fs::remove_file(piece).unwrap();
        assert!(Command::new("mkfifo").arg(piece).status().unwrap().success());
    }
    cluster.nodes[0].environment.push(("INSIDB_BACKUP_EVERY", "1s".to_owned()));
    cluster.restart(0);
    set(&cluster, &key, "meanwhile");
    let known = backups(archive.path()).len();
    wait_for("the lag", || (metric(cluster.nodes[0].private, "insidb_history_lag_seconds") >= 5.0).then_some(()));
    wait_for("a backup", || (backups(archive.path()).len() > known).then_some(()));
}
