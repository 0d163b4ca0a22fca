//! Tests `insid recover`, which turns one node's data directory into the first node of a new cluster.

use std::{
    path::Path,
    process::{Child, Command, Stdio},
};

use insidb_testkit::Random;
use serde_json::json;

use crate::{
    crash::seed,
    harness::{Server, cluster::Cluster, wait_for},
    lossy::Lossy,
};

fn command(arguments: &[&str], dir: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_insid"));
    command.arg(arguments[0]).arg("--data-dir").arg(dir).args(&arguments[1..]).stdin(Stdio::null());
    command
}

/// What a command says on standard output and on standard error, with its exit code.
fn output(arguments: &[&str], dir: &Path) -> (Option<i32>, String, String) {
    let output = command(arguments, dir).output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
}

/// Recovers the directory, and returns the configuration line that further nodes need.
fn recover(dir: &Path) -> String {
    let (code, said, errors) = output(&["recover", "--yes"], dir);
    assert_eq!(code, Some(0), "{errors}");
    said.lines().find(|line| line.starts_with("cluster_id = ")).unwrap().to_owned()
}

fn all_is_there(cluster: &Cluster, number: usize, key: &str) {
    for n in 0..20 {
        let found = cluster.client(number, key).get(&format!("/vs?key=k{n}"));
        assert_eq!((found.status, &found.json()["data"]), (200, &json!(format!("v{n}"))));
    }
}

#[test]
fn what_one_of_three_nodes_has_left_goes_on_as_a_new_cluster() {
    let mut cluster = Cluster::start(3);
    let (key, _) = cluster.create_key(0, "tenant");
    let alias = cluster.client(0, &key).request("POST", "/alias/set", "").json()["alias"].as_str().unwrap().to_owned();
    for n in 0..20 {
        cluster.set_until_done(n % 3, &key, "/vs", &format!("k{n}"), &format!("v{n}"));
    }
    let generation_before = generation(&cluster, 2, &key);
    cluster.await_whole();
    (0..3).for_each(|number| cluster.kill(number));

    // Recover node 2 as if the disks of nodes 0 and 1 were lost.
    let line = recover(&cluster.nodes[2].dir);
    cluster.restart(2);
    all_is_there(&cluster, 2, &key);
    all_is_there(&cluster, 2, &alias);
    cluster.set_until_done(2, &key, "/vs", "alone", "v");
    assert!(generation(&cluster, 2, &key) > generation_before, "the Cache began anew");
    cluster.add_settings(&line);
    for _ in 0..2 {
        let new = cluster.reserve();
        cluster.configure(new);
        cluster.spawn(new);
    }
    cluster.await_whole();
    all_is_there(&cluster, 3, &alias);
    cluster.set_until_done(4, &key, "/vs", "together", "v");

    // Nodes 0 and 1 return, and form a majority of the old cluster.
    cluster.spawn(0);
    cluster.spawn(1);
    cluster.await_ready(0);
    cluster.set_until_done(1, &key, "/vs", "former", "v");
    assert_eq!(cluster.client(0, &key).get("/vs?key=together").status, 404);
    // A node that is joining the new cluster contacts the old cluster's nodes first.
    cluster.kill(3);
    cluster.wipe(3);
    cluster.spawn(3);
    cluster.await_ready(3);
    for (number, present, absent) in [(2, "together", "former"), (3, "together", "former"), (1, "former", "alone")] {
        assert_eq!(cluster.client(number, &key).get(&format!("/vs?key={present}")).status, 200);
        assert_eq!(cluster.client(number, &key).get(&format!("/vs?key={absent}")).status, 404);
    }
    for number in [0, 2] {
        wait_for("a node of the other cluster to be refused", || {
            cluster.log_text(number).contains("the cluster's token is wrong").then_some(())
        });
    }
}

fn generation(cluster: &Cluster, number: usize, key: &str) -> u64 {
    wait_for("the Cache", || {
        let answer = cluster.client(number, key).get("/cache?key=none");
        answer.header("x-insidb-cache-generation")?.parse().ok()
    })
}

#[test]
fn wrong_directories_are_refused_and_nothing_is_changed() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let refused = |arguments: &[&str], path: &Path, code: i32, expected: &str| {
        let (found, said, errors) = output(arguments, path);
        assert_eq!((found, said.as_str()), (Some(code), ""), "{errors}");
        let line = errors.lines().last().unwrap();
        assert!(line.starts_with("insid: ") && line.contains(expected), "{expected}: {errors}");
    };
    refused(&["recover"], &data, 2, "does not exist");
    refused(&["recover"], dir.path(), 2, "is no data directory: it has no node.json");
    let config = dir.path().join("insid.toml");
    std::fs::write(&config, "").unwrap();
    refused(&["recover"], &config, 2, "is a file: give the node's data directory");

    let server = Server::start(&data);
    let key = server.create_key("tenant");
    assert_eq!(server.client(&key).post("/vs", json!({"key": "k", "value": "v"})).status, 200);
    refused(&["recover", "--yes"], &data, 1, "is in use by another insid process");
    server.kill();
    refused(&["recover"], dir.path(), 2, "data is one");
    refused(&["recover"], &data, 2, "nothing was changed: there is no terminal to ask on");

    let store = data.join("store/manifest");
    let good = std::fs::read(&store).unwrap();
    std::fs::write(&store, &good[..good.len() / 2]).unwrap();
    refused(&["recover", "--yes"], &data, 1, "manifest");
    std::fs::write(&store, &good).unwrap();
    let other = "67e55044-10b1-426f-9247-bb680e5fe0c8";
    std::fs::write(&config, format!("data_dir = \"data\"\ncluster_id = \"{other}\"\n")).unwrap();
    let mut run = Command::new(env!("CARGO_BIN_EXE_insid"));
    let ended = run.arg("run").arg("--config").arg(&config).env("INSIDB_INSTANCE_SECRET", "s").output().unwrap();
    let said = String::from_utf8(ended.stderr).unwrap();
    assert!(ended.status.code() == Some(2) && said.contains("belongs to cluster"), "{said}");
    // The refused commands have left the node's data intact.
    let server = Server::start(&data);
    assert_eq!(server.client(&key).get("/vs?key=k").json()["data"], json!("v"));
}

/// How many times `insid recover` is killed.
const ROUNDS: u64 = 8;

/// The machine crashes too, at moments spread over all the syncs of the command.
#[test]
fn a_recovery_that_is_killed_is_ended_by_the_next_one() {
    let dir = tempfile::tempdir().unwrap();
    let Some(lossy) = Lossy::mount(dir.path()) else { return };
    let data = dir.path().join("data");
    let server = Server::start(&data);
    let key = server.create_key("tenant");
    server.kill();
    let before = lossy.syncs();
    recover(&data);
    let syncs = lossy.syncs() - before;
    let mut random = Random::new(seed());
    let mut between = 0;
    for round in 0..ROUNDS {
        let server = Server::start(&data);
        let mut client = server.client(&key);
        for n in 0..round {
            assert_eq!(client.get(&format!("/vs?key={n}")).json()["data"], json!("v"), "round {round}");
        }
        assert_eq!(client.post("/vs", json!({"key": round.to_string(), "value": "v"})).status, 200);
        server.kill();

        let moment = lossy.syncs() + (syncs * round + random.below(syncs)) / ROUNDS;
        let mut child =
            command(&["recover", "--yes"], &data).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        wait_for("the moment", || (lossy.syncs() >= moment || has_ended(&mut child)).then_some(()));
        child.kill().unwrap();
        child.wait().unwrap();
        lossy.crash((round % 2 == 0).then(|| random.next()));

        let is_between = std::fs::read_to_string(data.join("node.json")).unwrap().contains("successor");
        if is_between {
            let (code, _, errors) = output(&["dev"], &data);
            assert!(code == Some(1) && errors.contains("run `insid recover --data-dir"), "round {round}: {errors}");
            between += 1;
        }
        let (code, _, errors) = output(&["recover"], &data);
        if is_between {
            assert_eq!(code, Some(0), "round {round}: {errors}");
        } else {
            // The directory is intact, as either the old node's or the new node's.
            assert!(errors.contains("there is no terminal to ask on"), "round {round}: {errors}");
        }
    }
    assert!(between > 0, "no kill came in between");
}

fn has_ended(child: &mut Child) -> bool {
    child.try_wait().unwrap().is_some()
}
