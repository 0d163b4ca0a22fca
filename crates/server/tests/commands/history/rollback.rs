//! A cluster that is rolled back to copies of its data directories, and sites that are rebuilt from its archive.

use std::fs;

use serde_json::json;
use tempfile::tempdir;

use super::{backups, files, get, path_text, rebuild, run, set, start};
use crate::harness::{Client, Server, cluster::Cluster, wait_for};

/// The revision of a new write.
fn revision(mut client: Client) -> u64 {
    wait_for("a write", || {
        client.post("/vs", json!({"key": "r", "value": ""})).header("x-insidb-revision")?.parse().ok()
    })
}

fn while_stopped(cluster: &mut Cluster, each: impl Fn(&Cluster, usize)) {
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| each(cluster, node));
    cluster.start_all();
}

#[test]
fn no_restore_has_an_abandoned_write_or_revision_and_retention_deletes_them_in_the_end() {
    let ((mut cluster, key, archive), copies) = (start(3, ""), tempdir().unwrap());
    let (archive, copy) = (archive.path(), |node: usize| copies.path().join(node.to_string()));
    set(&cluster, &key, "common");
    let common = cluster.position("shop");
    cluster.await_archive("shop");
    while_stopped(&mut cluster, |cluster, node| cluster.copy_data(node, &copy(node)));
    (0..2).for_each(|_| drop(cluster.restore(&json!({"key_uuid": "shop", "at": common}))));
    (0..100).for_each(|_| set(&cluster, &key, "abandoned"));
    let abandoned = revision(cluster.client(0, &key));
    cluster.await_archive("shop");
    let (stored, backed_up) = (files(archive), backups(archive).len());
    while_stopped(&mut cluster, |cluster, node| {
        fs::remove_dir_all(&cluster.nodes[node].dir).unwrap();
        fs::rename(copy(node), &cluster.nodes[node].dir).unwrap();
    });
    let value_at =
        |site: &tempfile::TempDir| Server::start(site.path()).client(&key).get("/vs?key=k").json()["data"].clone();

    // The archive learns of the rollback without any write.
    wait_for("a backup", || (backups(archive).len() > backed_up).then_some(()));
    let (site, said) = rebuild(archive, &[]);
    assert_eq!(value_at(&site), "common");
    let line = said.split_once("give --line ").unwrap().1.lines().next().unwrap();
    assert_eq!(value_at(&rebuild(archive, &["--line", line]).0), "abandoned");

    set(&cluster, &key, "own");
    let own = cluster.position("shop");
    set(&cluster, &key, "spoiled");
    cluster.restore(&json!({"key_uuid": "shop", "at": own}));
    assert!(get(&cluster, &key) == "own" && revision(cluster.client(0, &key)) > abandoned);
    let (code, said) = run("insic", &["backup", "--check", path_text(archive)], &[]);
    assert!(code == 0 && said.contains(line), "{said}");

    cluster.replace_settings(&format!(
        "backup_every = \"1s\"\nbackup_keep = 1\nbackup_history = \"1s\"\nbackup_directory = {archive:?}"
    ));
    while_stopped(&mut cluster, Cluster::configure);
    wait_for("the old files to go", || {
        stored.iter().all(|file| !file.exists() || path_text(file).ends_with(".part")).then_some(())
    });
}

#[test]
fn a_rebuilt_site_starts_above_the_revisions_of_every_cluster_at_its_destination_and_a_scrub_names_them() {
    let (cluster, key, archive) = start(1, "");
    let (archive, at) = (archive.path(), cluster.position("shop"));
    cluster.restore(&json!({"key_uuid": "shop", "at": at}));
    let original = path_text(&backups(archive)[0]).rsplit_once("insidb-").unwrap().1[..36].to_owned();
    let mut issued = revision(cluster.client(0, &key));
    for _ in 0..2 {
        let ((dir, _), known) = (rebuild(archive, &["--cluster", &original, "--at", &at]), backups(archive).len());
        let site =
            Server::start_with(dir.path(), &["--history", "1d"], &[("INSIDB_BACKUP_DIRECTORY", path_text(archive))]);
        let before = std::mem::replace(&mut issued, revision(site.client(&key)));
        assert!(issued > before, "{issued} after {before}");
        wait_for("its backup", || (backups(archive).len() > known).then_some(()));
        wait_for("a scrub", || (site.admin("POST", "/admin/cluster/scrub", "").status == 200).then_some(()));
        wait_for("the original", || {
            site.admin("GET", "/admin/cluster/scrub", "").text().contains(&original).then_some(())
        });
    }
}
