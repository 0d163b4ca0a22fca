//! `insid restore` and `insid recover` as operators use them: on new volumes, with `insid init`, and as root.

use std::{
    fs,
    os::unix::fs::{MetadataExt, chown},
    path::{Path, PathBuf},
};

use serde_json::json;
use tempfile::tempdir;

use crate::{
    backup::{insic, restore},
    configuration::output,
    harness::{Answer, Server, cluster::Cluster},
};

/// Takes a backup of a node that holds the key `k`, in the directory `original`.
pub(crate) fn backup_in(home: &Path) -> PathBuf {
    let server = Server::start(&home.join("original"));
    assert_eq!(server.client(&server.root_key).post("/vs", json!({"key": "k", "value": "v"})).status, 200);
    let file = home.join("backup");
    assert!(insic(server.private, &server.root_key, &[file.to_str().unwrap()]).status.success());
    file
}

#[track_caller]
fn run(arguments: &[&str], dir: &Path) {
    let (code, _, errors) = output(&[arguments, &["--data-dir", dir.to_str().unwrap()]].concat(), &[]);
    assert_eq!(code, Some(0), "{arguments:?}: {errors}");
}

#[track_caller]
fn assert_restored(dir: &Path) {
    let server = Server::start(dir);
    assert_eq!(server.client(&server.root_key).get("/vs?key=k").json()["data"], "v");
}

/// The directory and everything below it, sorted.
fn tree(path: &Path) -> Vec<PathBuf> {
    let below = fs::read_dir(path).into_iter().flatten().flat_map(|entry| tree(&entry.unwrap().path()));
    let mut paths: Vec<_> = below.chain([path.to_owned()]).collect();
    paths.sort();
    paths
}

fn snapshot(dir: &Path) -> Vec<(Option<Vec<u8>>, PathBuf)> {
    tree(dir).into_iter().map(|path| (fs::read(&path).ok(), path)).collect()
}

#[test]
fn a_restore_fits_a_new_volume_and_init_in_either_order() {
    let home = tempdir().unwrap();
    let file = backup_in(home.path());
    let (restore, init) = (["restore", file.to_str().unwrap()], ["init", "--certificate-for", "localhost"]);
    for (name, commands) in [("a", [&restore[..], &init[..]]), ("b", [&init[..], &restore[..]])] {
        let dir = home.path().join(name);
        fs::create_dir_all(dir.join("lost+found")).unwrap();
        commands.into_iter().for_each(|command| run(command, &dir));
        assert_eq!(output(&["check-config", dir.join("insid.toml").to_str().unwrap()], &[]).0, Some(0));
        assert!(dir.join("lost+found").exists() && !dir.join("bootstrap").exists());
        assert_restored(&dir);
    }
}

#[test]
fn a_restore_fits_the_first_node_of_init_in_either_order() {
    let home = tempdir().unwrap();
    let file = backup_in(home.path());
    let (restore, init) = (["restore", file.to_str().unwrap()], ["init", "--nodes", "3"]);
    let [first, second] = ["init-first", "restore-first"].map(|name| home.path().join(name));
    run(&init, &first);
    run(&restore, &first.join("node1/data"));
    assert_restored(&first.join("node1/data"));

    run(&restore, &second.join("node1/data"));
    run(&init, &second);
    let identity: serde_json::Value =
        serde_json::from_slice(&fs::read(second.join("node1/data/node.json")).unwrap()).unwrap();
    let config = fs::read_to_string(second.join("node3/insid.toml")).unwrap();
    assert!(config.contains(&format!("\ncluster_id = {}\n", identity["cluster_id"])), "{config}");
    let nodes = tempdir().unwrap();
    fs::rename(second.join("node1/data"), nodes.path().join("node0")).unwrap();
    let mut cluster = Cluster::plan(2).stored(nodes, "a secret").configure();
    cluster.add_settings(&format!("cluster_id = {}", identity["cluster_id"]));
    for node in 0..2 {
        cluster.configure(node);
        cluster.spawn(node);
    }
    cluster.await_whole();
    assert_eq!(cluster.root(1).get("/vs?key=k").json()["data"], "v");
}

#[test]
fn a_refused_or_failed_restore_changes_nothing() {
    let home = tempdir().unwrap();
    let file = backup_in(home.path());
    let [cut, single, cluster, documents, original, restored] =
        ["cut", "single", "cluster", "documents", "original", "restored"].map(|name| home.path().join(name));
    let whole = fs::read(&file).unwrap();
    fs::write(&cut, &whole[..whole.len() - 1]).unwrap();
    run(&["init"], &single);
    run(&["init", "--nodes", "2"], &cluster);
    fs::create_dir_all(documents.join("letters")).unwrap();
    for (file, dir, expected) in [
        (&cut, &single, "cut off"),
        (&documents, &single, "cannot read it"),
        (&file, &original, "move these away: log, store,"),
        (&file, &documents, "It holds letters"),
        (&file, &cluster.join("node2"), "node2/data: restore into that directory"),
    ] {
        let before = snapshot(dir);
        let (code, said) = restore(file, dir);
        assert!(code == Some(1) && said.contains(expected), "{said}");
        assert!(snapshot(dir) == before, "{said}");
    }
    assert_eq!(restore(&file, &restored).0, Some(0));
    assert!(restore(&file, &restored).1.contains("It holds a node's data"));
    let (code, _, said) = output(&["init", "--nodes", "3", "--data-dir", restored.to_str().unwrap()], &[]);
    assert!(code == Some(2) && said.contains("restore into DIR/node1/data"), "{said}");
}

#[test]
fn files_written_by_root_go_to_the_owner_of_the_directory() {
    const SERVICE: u32 = 10_001;
    if !rustix::process::geteuid().is_root() {
        return crate::harness::skip("it needs root");
    }
    let home = tempdir().unwrap();
    let file = backup_in(home.path());
    let volume = home.path().join("volume");
    fs::create_dir(&volume).unwrap();
    chown(&volume, Some(SERVICE), Some(SERVICE)).unwrap();
    for command in [&["restore", file.to_str().unwrap()][..], &["recover", "--yes"], &["init"]] {
        run(command, &volume.join("insidb/data"));
        for path in tree(&volume) {
            let found = fs::metadata(&path).unwrap();
            assert_eq!((found.uid(), found.gid()), (SERVICE, SERVICE), "{command:?}: {}", path.display());
        }
    }
    let (code, said) = restore(&file, &home.path().join("owned-by-root"));
    assert!(code == Some(0) && said.contains("chown -R"), "{said}");
}

#[test]
fn a_repeated_request_gets_its_first_answer_after_restore_and_recover() {
    let home = tempdir().unwrap();
    let [original, restored, file] = ["original", "restored", "backup"].map(|name| home.path().join(name));
    let server = Server::start(&original);
    let key = server.create_key("shop");
    let bump = json!({"op": "bump", "key": "orders", "value": "1"});
    let requests = [("/vs/bump", json!({"key": "orders", "value": "1"})), ("/vs/batch", json!({"writes": [bump]}))];
    let send = |server: &Server| {
        requests.each_ref().map(|(path, body)| {
            let header = format!("Idempotency-Key: {path}\r\n");
            server.client(&key).request_with("POST", path, &header, body.to_string().as_bytes())
        })
    };
    let told = |answer: &Answer| (answer.status, answer.json(), answer.header("x-insidb-revision").map(str::to_owned));
    let first = send(&server);
    assert!(insic(server.private, &server.root_key, &[file.to_str().unwrap()]).status.success());
    server.kill();
    run(&["restore", file.to_str().unwrap()], &restored);
    run(&["recover", "--yes"], &original);

    for dir in [restored, original] {
        let server = Server::start(&dir);
        // A new record removes the records that count as too old.
        let set = br#"{"key":"other","value":"v"}"#;
        assert_eq!(server.client(&key).request_with("POST", "/vs", "Idempotency-Key: new\r\n", set).status, 200);
        for (again, first) in send(&server).iter().zip(&first) {
            assert_eq!((again.header("idempotent-replayed"), told(again)), (Some("true"), told(first)));
        }
        assert_eq!(server.client(&key).get("/vs?key=orders").json()["data"], "2");
    }
}
