//! Searches the archive and the nodes' files for a tenant's data.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::json;
use tempfile::tempdir;

use super::{files, get, identity, insic, path_text, run, set, start};
use crate::harness::{archive::in_directory, cluster::Cluster, wait_for};

const MARKER: &str = "M4RKER";

/// Whether the bytes hold the marker, as they are or after decompressing.
fn has_marker(bytes: &[u8]) -> bool {
    let has = |bytes: &[u8]| bytes.split(|byte| *byte == b'M').any(|rest| rest.starts_with(&MARKER.as_bytes()[1..]));
    has(bytes) || zstd::decode_all(bytes).is_ok_and(|plain| has(&plain))
}

fn marked_files(dir: &Path) -> Vec<PathBuf> {
    files(dir).into_iter().filter(|file| fs::read(file).is_ok_and(|bytes| has_marker(&bytes))).collect()
}

#[test]
fn the_age_program_opens_an_encrypted_archive_and_nothing_else_does() {
    let home = tempdir().unwrap();
    let Some((identity, recipients)) = identity(home.path()) else { return };
    let [(_, _, control), (mut cluster, _, archive)] = ["", &recipients].map(|settings| {
        let (mut cluster, key, archive) = start(1, settings);
        cluster.create_key(0, MARKER);
        set(&cluster, &key, MARKER);
        // A node archives its last writes as it stops. The next backup has them too.
        cluster.stop(0);
        let stored = files(archive.path()).len();
        cluster.nodes[0].environment.push(("INSIDB_BACKUP_EVERY", "1s".to_owned()));
        cluster.restart(0);
        wait_for("a backup", || (files(archive.path()).len() > stored + 1).then_some(()));
        cluster.stop(0);
        (cluster, key, archive)
    });
    let in_both_kinds = |marked: &[PathBuf]| {
        [true, false].map(|is_piece| marked.iter().any(|it| path_text(it).contains("-log/") == is_piece))
    };
    assert_eq!((in_both_kinds(&marked_files(control.path())), marked_files(archive.path())), ([true; 2], Vec::new()));
    let mut opened = files(archive.path());
    opened.retain(|file| file.extension() != Some("part".as_ref()));
    opened.retain(|file| {
        let output = Command::new("age").arg("-d").arg("-i").arg(&identity).arg(file).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        has_marker(&output.stdout)
    });
    assert_eq!(in_both_kinds(&opened), [true; 2]);

    let check = |more: &[&str]| run("insic", &[&["backup", "--check", path_text(archive.path())], more].concat(), &[]);
    assert!(
        check(&[]).1.contains("give --identity") && check(&["--identity", path_text(&identity)]).0 == 0,
        "{:?}",
        check(&[])
    );
    let (code, said) = run("insid", &["restore", "--check", path_text(archive.path())], &[]);
    assert!(code == 1 && said.contains("Give --identity"), "{said}");
    cluster.restart(0);
    cluster.await_problem("`backup_identity_file` is not set");
    assert!(
        cluster
            .restore_refusal(&json!({"key_uuid": "shop", "at": "now"}))
            .contains("`backup_identity_file` is not set")
    );
    cluster.await_finding(0, "restore_impossible", true);
    cluster.stop(0);
    cluster.add_settings(&format!("backup_identity_file = {identity:?}"));
    cluster.restart(0);
    assert_eq!(get(&cluster, &cluster.copy_of("shop", "now")), MARKER);
    cluster.await_finding(0, "restore_impossible", false);

    // New recipients get a backup at once, so that their identity alone restores the present.
    let other = tempdir().unwrap();
    let (new_identity, new_recipients) = super::identity(other.path()).unwrap();
    cluster.stop(0);
    cluster.nodes[0].environment.clear();
    cluster.replace_settings(&format!(
        "{}{new_recipients}backup_identity_file = {new_identity:?}",
        in_directory(archive.path())
    ));
    let stored = cluster.log_text(0).matches("a scheduled backup is stored").count();
    cluster.restart(0);
    wait_for("a backup", || {
        (cluster.log_text(0).matches("a scheduled backup is stored").count() > stored).then_some(())
    });
    assert_eq!(get(&cluster, &cluster.copy_of("shop", "now")), MARKER);
}

/// Keys, members and values of all sizes, in the log, in runs and in value files.
fn write_markers(cluster: &mut Cluster, key: &str, neighbour: &str) {
    for round in 0..3 {
        let mut redis = cluster.redis(0, key, 0);
        for n in 0..100 {
            let (name, long) = (format!("{MARKER}{round}-{n}"), MARKER.repeat(2_000));
            let writes = [
                format!("SET {name} {long} EX 9999"),
                format!("ZADD {MARKER} {n} {name}"),
                format!("XADD s * {name} {MARKER}"),
            ];
            wait_for("the writes", || redis.pipeline(&writes).iter().all(|it| !it.starts_with('-')).then_some(()));
        }
        set(cluster, neighbour, &"kept".repeat(2_000));
        cluster.stop(round);
        cluster.restart(round);
        cluster.await_voters();
    }
}

#[test]
fn a_scrub_leaves_no_byte_of_a_deleted_tenant_on_any_node() {
    let (mut cluster, neighbour, archive) =
        start(3, "log_segment_bytes = 1048576\nmax_value_size = 65536\ncheckpoint_bytes = 500000");
    let (key, id) = cluster.create_key(0, MARKER);
    write_markers(&mut cluster, &key, &neighbour);
    let at = cluster.position(&id);
    cluster.restore(&json!({"key_uuid": id, "at": at}));
    cluster.redis(0, &key, 0).ask(&["DEL", MARKER]);
    cluster.restore(&json!({"key_uuid": id, "at": at, "dry_run": true}));
    assert_eq!(cluster.ask_admin("/admin/api/delete", &json!({"key_uuid": id})).status, 200);
    for place in ["log", "store"] {
        assert!(cluster.nodes.iter().all(|node| !marked_files(&node.dir.join(place)).is_empty()));
    }

    let absent = cluster.id(2);
    cluster.kill(2);
    let (code, said) = insic(&cluster, &["cluster", "scrub"]);
    assert!(
        code == 1
            && said.contains(&format!("not done on node {absent}"))
            && said.contains("the archive hold deleted tenants until"),
        "{said}"
    );
    cluster.restart(2);
    wait_for("the last node", || (insic(&cluster, &["cluster", "scrub", "--status"]).0 == 0).then_some(()));
    cluster.nodes.iter().for_each(|node| assert_eq!(marked_files(&node.dir), [""; 0].map(PathBuf::from)));

    // The log that was dropped is in the archive.
    (0..3).for_each(|node| cluster.kill(node));
    cluster.start_all();
    assert_eq!(get(&cluster, &neighbour).len(), 8_000);
    assert_eq!(cluster.redis(0, &cluster.copy_of(&id, &at), 0).ask(&["ZCARD", MARKER]), "300");
    assert_eq!(run("insic", &["backup", "--check", path_text(archive.path())], &[]).0, 0);
}
