//! Tests that data directories from earlier versions open with all their data.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::Command,
};

use serde::Deserialize;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::requests::fits;
use crate::harness::{Answer, Client, Server, books::check_hashes, cluster::Cluster, encode, wait_for};

/// `contents.json`, as `write.py` writes it.
#[derive(Deserialize)]
struct Contents {
    cluster_secret: String,
    node: Directory,
    killed: Directory,
    cluster: Directory,
}

/// What one archive holds.
#[derive(Deserialize)]
struct Directory {
    api_keys: Vec<ApiKey>,
    /// Deleted API keys and aliases, and one that has expired.
    refused_keys: Vec<String>,
    interrupted: Option<Interrupted>,
}

#[derive(Deserialize)]
struct ApiKey {
    key: String,
    key_uuid: String,
    aliases: Vec<String>,
    values: BTreeMap<String, String>,
    /// Keys and values, each as a text and how often it is repeated.
    long: Vec<[(String, usize); 2]>,
    /// The number of numbered keys under each prefix.
    numbered: BTreeMap<String, usize>,
    /// The answer of `/admin/insight/entity`, before the interrupted writes.
    entity: Value,
}

/// The first API key's writes that were in flight when the nodes were killed. Each client has one with unknown outcome.
#[derive(Deserialize)]
struct Interrupted {
    bumps: u64,
    numbered: BTreeMap<String, usize>,
}

type Rows = BTreeMap<String, String>;

impl ApiKey {
    fn rows(&self) -> Rows {
        let long = self.long.iter().map(|pair| {
            let [key, value] = pair.each_ref().map(|(text, times)| text.repeat(*times));
            (key, value)
        });
        let numbered =
            self.numbered.iter().flat_map(|(prefix, count)| (0..*count).map(move |number| row(prefix, number)));
        self.values.clone().into_iter().chain(long).chain(numbered).collect()
    }
}

fn row(prefix: &str, number: usize) -> (String, String) {
    (format!("{prefix}{number:05}"), number.to_string().repeat(50))
}

/// Access to a node's public and private listeners.
trait Node {
    fn public(&self, key: &str) -> Client;
    fn entity(&self, uuid: &str) -> Answer;
}

impl Node for Server {
    fn public(&self, key: &str) -> Client {
        self.client(key)
    }

    fn entity(&self, uuid: &str) -> Answer {
        self.admin("POST", "/admin/insight/entity", &json!({ "key_uuid": uuid }).to_string())
    }
}

/// One node of a cluster.
impl Node for (&Cluster, usize) {
    fn public(&self, key: &str) -> Client {
        self.0.client(self.1, key)
    }

    fn entity(&self, uuid: &str) -> Answer {
        self.0.admin(self.1, "POST", "/admin/insight/entity", &json!({ "key_uuid": uuid }).to_string())
    }
}

/// Retries until a node serves the request. A node that has just started has only a small share of the API key's rate
/// limit.
pub(super) fn until_served(mut ask: impl FnMut() -> Answer) -> Answer {
    wait_for("an answer other than 429 and 503", || Some(ask()).filter(|answer| ![429, 503].contains(&answer.status)))
}

/// Every stored version: its folder, and what is in it.
fn stored() -> impl Iterator<Item = (PathBuf, Contents)> {
    super::versions().into_iter().map(|version| {
        let contents = std::fs::read(version.join("contents.json")).unwrap();
        (version, serde_json::from_slice(&contents).unwrap())
    })
}

pub(super) fn unpack(version: &Path, name: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let archive = version.join(name);
    let tar = Command::new("tar").arg("-xzf").arg(archive).arg("--no-same-owner").arg("-C").arg(dir.path()).status();
    assert!(tar.unwrap().success());
    dir
}

/// Reads all that an API key has, by its listing.
fn read_rows(client: &mut Client) -> Rows {
    let mut rows = Rows::new();
    loop {
        let after = rows.last_key_value().map(|(last, _)| format!("&after={}", encode(last))).unwrap_or_default();
        let page = until_served(|| client.get(&format!("/iterate/prefix?limit=1000{after}")));
        assert_eq!(page.status, 200, "{}", page.text());
        let keys: Vec<String> = serde_json::from_value(page.json()["data"].clone()).unwrap();
        if keys.is_empty() {
            return rows;
        }
        for key in keys {
            let found = until_served(|| client.get(&format!("/vs?key={}", encode(&key))));
            assert_eq!(found.status, 200, "{key:?} is listed: {}", found.text());
            rows.insert(key, found.json()["data"].as_str().unwrap().to_owned());
        }
    }
}

/// Removes the interrupted writes from `rows`. Checks that all acknowledged ones exist, and at most one more per
/// client.
fn take_interrupted(rows: &mut Rows, interrupted: &Interrupted) {
    let bumps: u64 = rows.remove("interrupted").unwrap().parse().unwrap();
    assert!((interrupted.bumps..=interrupted.bumps + 1).contains(&bumps), "{bumps} of {} bumps", interrupted.bumps);
    for (prefix, count) in &interrupted.numbered {
        for number in 0..=*count {
            let (key, value) = row(prefix, number);
            match rows.remove(&key) {
                Some(found) => assert_eq!(found, value, "{key}"),
                None => assert_eq!(number, *count, "{key} was acknowledged"),
            }
        }
    }
}

/// Everything is there, and nothing else.
fn check(node: &impl Node, directory: &Directory) {
    for (number, api_key) in directory.api_keys.iter().enumerate() {
        let mut rows = read_rows(&mut node.public(&api_key.key));
        let bytes: usize = rows.iter().map(|(key, value)| key.len() + value.len()).sum();
        let mut expected = api_key.entity.clone();
        expected["usage"]["usage"]["bytes_on_disk"] = json!(bytes);
        let entity = until_served(|| node.entity(&api_key.key_uuid));
        assert_eq!(entity.status, 200, "{}", entity.text());
        assert!(fits(&expected, &entity.json()["entity"]), "{expected}\n{}", entity.text());

        if let Some(interrupted) = directory.interrupted.as_ref().filter(|_| number == 0) {
            take_interrupted(&mut rows, interrupted);
        } else {
            assert_eq!(expected, api_key.entity, "what it uses");
        }
        assert_eq!(rows, api_key.rows());
        for alias in &api_key.aliases {
            let found = until_served(|| node.public(alias).get("/vs?key=greeting"));
            assert_eq!((found.status, &found.json()["data"]), (200, &json!(rows["greeting"])));
        }
    }
    for key in &directory.refused_keys {
        assert_eq!(until_served(|| node.public(key).get("/vs?key=greeting")).status, 401);
    }
}

/// Makes a write and undoes it, so that usage is unchanged.
fn write(node: &impl Node, directory: &Directory) {
    let mut client = node.public(&directory.api_keys[0].key);
    for path in ["/vs", "/cache"] {
        let written = until_served(|| client.post(path, json!({"key": "written later", "value": "v"})));
        assert_eq!(written.status, 200, "{}", written.text());
        let found = until_served(|| client.get(&format!("{path}?key=written+later")));
        assert_eq!(found.json()["data"], json!("v"));
        let body = json!({"key": "written later"}).to_string();
        let deleted = until_served(|| client.request("DELETE", path, &body));
        assert_eq!(deleted.status, 200, "{}", deleted.text());
    }
}

/// Opens a single node's directory, writes to it, and opens it again.
fn open(version: &Path, name: &str, directory: &Directory) {
    let dir = unpack(version, name);
    let server = Server::start(dir.path());
    check(&server, directory);
    write(&server, directory);
    let mut client = server.client(&directory.api_keys[0].key);
    for (change, sum) in [("1", "43"), ("-1", "42")] {
        assert_eq!(client.post("/vs/bump", json!({"key": "counter", "value": change})).json()["data"], json!(sum));
    }
    let later = server.create_key("later");
    assert_eq!(server.client(&later).post("/vs", json!({"key": "k", "value": "v"})).status, 200);
    server.signal("TERM");
    assert_eq!(server.wait(), Some(0));

    let server = Server::start(dir.path());
    check(&server, directory);
    write(&server, directory);
    assert_eq!(server.client(&later).get("/vs?key=k").json()["data"], json!("v"));
}

#[test]
fn a_stored_node_opens_whole() {
    for (version, contents) in stored() {
        open(&version, "node.tar.gz", &contents.node);
    }
}

#[test]
fn a_stored_node_that_was_killed_opens_whole() {
    for (version, contents) in stored() {
        assert!(contents.killed.interrupted.is_some());
        open(&version, "killed.tar.gz", &contents.killed);
    }
}

#[test]
fn a_stored_cluster_opens_whole_at_other_addresses() {
    for (version, Contents { cluster_secret, cluster: directory, .. }) in stored() {
        let mut cluster = Cluster::plan(3).stored(unpack(&version, "cluster.tar.gz"), &cluster_secret).start();
        // Checking one node is enough, since equal hashes show that all nodes have the same data.
        check(&(&cluster, 0), &directory);
        (0..3).for_each(|number| write(&(&cluster, number), &directory));
        check_hashes(&cluster);
        (0..3).for_each(|number| cluster.kill(number));
        (0..3).for_each(|number| cluster.spawn(number));
        cluster.await_whole();
        check(&(&cluster, 1), &directory);
    }
}

fn format(dir: &Path) -> u64 {
    serde_json::from_slice::<Value>(&std::fs::read(dir.join("node.json")).unwrap()).unwrap()["format"].as_u64().unwrap()
}

#[test]
fn a_stored_cluster_serves_at_level_10_while_one_node_is_dead() {
    for (version, Contents { cluster_secret, cluster: directory, .. }) in stored() {
        let mut cluster = Cluster::plan(3).stored(unpack(&version, "cluster.tar.gz"), &cluster_secret).configure();
        let formats = |cluster: &Cluster| [0, 1, 2].map(|number: usize| format(&cluster.nodes[number].dir));
        let stored_format = formats(&cluster)[2];
        (0..2).for_each(|number| cluster.spawn(number));
        cluster.await_ready(0);
        // The first request that is served already finds the level.
        assert_eq!(until_served(|| cluster.root(1).get("/ping")).json()["feature_level"], 10, "{version:?}");
        check(&(&cluster, 1), &directory);
        write(&(&cluster, 0), &directory);
        assert_eq!(formats(&cluster), [14, 14, stored_format]);
        cluster.spawn(2);
        wait_for("the new format", || (formats(&cluster) == [15; 3]).then_some(()));
        cluster.await_whole();
        check_hashes(&cluster);
    }
}

#[test]
fn a_hold_below_level_10_is_refused_before_the_directory_is_touched() {
    let (version, contents) = stored().find(|(version, _)| version.ends_with("8da595f")).unwrap();
    let mut cluster = Cluster::plan(3).stored(unpack(&version, "cluster.tar.gz"), &contents.cluster_secret).configure();
    cluster.nodes[0].environment.push(("INSIDB_FEATURE_LEVEL_MAX", "9".to_owned()));
    let files = |cluster: &Cluster| {
        ["node.json", "starts.json"].map(|it| std::fs::read(cluster.nodes[0].dir.join(it)).unwrap())
    };
    let before = files(&cluster);
    cluster.spawn(0);
    assert_eq!(cluster.await_end(0), Some(2));
    assert!(cluster.log_text(0).contains("stop all nodes") && files(&cluster) == before, "{}", cluster.log_text(0));
}

/// 0.7.0 has made it of the first release's cluster, while one node was down.
#[test]
fn a_backup_of_format_1_is_restored_whole() {
    let (version, contents) = stored().find(|(version, _)| version.ends_with("b9c4c64")).unwrap();
    let home = tempfile::tempdir().unwrap();
    let (code, said) = crate::backup::restore(&version.join("cluster.backup.zst"), home.path());
    assert_eq!(code, Some(0), "{said}");
    check(&Server::start(home.path()), &contents.cluster);
}
