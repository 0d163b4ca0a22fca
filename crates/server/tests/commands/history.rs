//! Tests of the archive, of restores from it, and of scrubs, with real processes.

#![allow(clippy::print_stdout)]

mod bank;
mod check;
mod destination;
mod kills;
mod losses;
mod missing;
mod revoked;
mod rollback;
mod secrecy;
mod tenant;
mod together;
mod undo;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{SystemTime, UNIX_EPOCH},
};

use tempfile::{TempDir, tempdir};

use crate::{
    harness::{
        archive::{HISTORY, in_directory},
        cluster::Cluster,
        wait_for,
    },
    tour::programs,
};

/// A cluster whose archive is the returned directory, and the secret of its tenant `shop`.
fn start(nodes: usize, settings: &str) -> (Cluster, String, TempDir) {
    let archive = tempdir().unwrap();
    let (cluster, key) = start_with(nodes, &(in_directory(archive.path()) + settings));
    (cluster, key, archive)
}

fn start_with(nodes: usize, settings: &str) -> (Cluster, String) {
    let mut cluster = Cluster::plan(nodes).settings(settings).configure();
    cluster.environment.push(("NO_PROXY".to_owned(), "127.0.0.1,localhost".to_owned()));
    cluster.start_all();
    let (key, _) = cluster.create_key(0, "shop");
    cluster.history("shop");
    (cluster, key)
}

/// The settings of a history in a bucket. They name a file in `home`.
fn in_bucket(home: &Path, endpoint: &str) -> String {
    let file = home.join("credentials");
    fs::write(&file, "aws_access_key_id = id\naws_secret_access_key = secret\n").unwrap();
    format!(
        "{HISTORY}backup_bucket = \"s3://backups/db\"\nbackup_endpoint = {endpoint:?}\nbackup_credentials_file = {file:?}\n"
    )
}

/// Makes an identity with `age-keygen`. Returns its file, and the setting of its recipient.
fn identity(home: &Path) -> Option<(PathBuf, String)> {
    let file = home.join("backup.key");
    if Command::new("age-keygen").arg("-o").arg(&file).output().is_err() {
        crate::harness::skip("age is not installed");
        return None;
    }
    let text = fs::read_to_string(&file).unwrap();
    let recipient = text.lines().find_map(|line| line.strip_prefix("# public key: ")).unwrap();
    Some((file, format!("backup_recipients = [{recipient:?}]\n")))
}

fn unix_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis().try_into().unwrap()
}

fn set(cluster: &Cluster, key: &str, value: &str) {
    let node = (0..cluster.nodes.len()).find(|node| cluster.is_running(*node)).unwrap();
    cluster.set_until_done(node, key, "/vs", "k", value);
}

fn get(cluster: &Cluster, key: &str) -> String {
    let node = (0..cluster.nodes.len()).find(|node| cluster.is_running(*node)).unwrap();
    let answer = wait_for("a read", || Some(cluster.client(node, key).get("/vs?key=k")).filter(|it| it.status != 503));
    answer.json()["data"].as_str().unwrap_or_else(|| panic!("{}", answer.text())).to_owned()
}

/// All files below a directory, in order.
fn files(dir: &Path) -> Vec<PathBuf> {
    let mut entries = Vec::from_iter(fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()));
    entries.sort();
    entries.into_iter().flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// The finished backups in an archive, oldest first.
fn backups(archive: &Path) -> Vec<PathBuf> {
    files(archive).into_iter().filter(|file| path_text(file).ends_with("Z.zst")).collect()
}

/// Rebuilds a site from an archive. Returns its data directory, and what `insid restore` said.
fn rebuild(archive: &Path, more: &[&str]) -> (TempDir, String) {
    let dir = tempdir().unwrap();
    let (code, said) =
        run("insid", &[&["restore", path_text(archive), "--data-dir", path_text(dir.path())], more].concat(), &[]);
    assert_eq!(code, 0, "{said}");
    (dir, said)
}

/// Runs one of the two programs, and returns its exit code and what it said.
fn run(program: &str, arguments: &[&str], environment: &[(&str, &str)]) -> (i32, String) {
    let mut command = Command::new(programs().join(program));
    let output = command
        .args(arguments)
        .env("NO_PROXY", "127.0.0.1,localhost")
        .envs(environment.iter().copied())
        .output()
        .unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn insic(cluster: &Cluster, arguments: &[&str]) -> (i32, String) {
    let [url, admin_url] =
        [cluster.nodes[0].public, cluster.nodes[0].private].map(|address| format!("http://{address}"));
    run(
        "insic",
        arguments,
        &[("INSIDB_URL", &url), ("INSIDB_ADMIN_URL", &admin_url), ("INSIDB_API_KEY", &cluster.root_key)],
    )
}

fn path_text(path: &Path) -> &str {
    path.to_str().unwrap()
}
