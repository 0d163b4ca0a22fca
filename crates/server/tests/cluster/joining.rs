//! Tests nodes that are not voters yet: they may stop at any time, and stay out once they are removed.

use std::{fs, net::TcpListener};

use serde_json::json;

use crate::harness::{cluster::Cluster, wait_for};

/// Starts a new node that advertises an address at which nobody answers, so that it stays a learner. Returns its number
/// and its id.
fn start_learner(cluster: &mut Cluster, nowhere: &TcpListener) -> (usize, String) {
    let (new, address) = (cluster.reserve(), nowhere.local_addr().unwrap().to_string());
    cluster.replace_settings(&format!("peer_advertise = \"{address}\""));
    cluster.configure(new);
    cluster.replace_settings("");
    cluster.spawn(new);
    let id = wait_for("the learner", || {
        let status = cluster.status(0);
        let row = status["nodes"].as_array()?.iter().find(|row| row["address"] == address.as_str())?;
        Some(row["node"].as_str()?.to_owned())
    });
    (new, id)
}

fn remove(cluster: &Cluster, asked: usize, id: &str) {
    wait_for("the removal", || {
        let answer = cluster.admin(asked, "POST", "/admin/cluster/remove", &json!({ "node": id }).to_string());
        assert!(answer.status == 200 || answer.text().contains("under way"), "{}", answer.text());
        (answer.status == 200).then_some(())
    });
}

fn assert_exits_as_removed(cluster: &mut Cluster, number: usize) {
    assert_eq!(cluster.await_end(number), Some(1));
    let log = cluster.log_text(number);
    assert!(log.lines().last().unwrap().contains("this node was removed from the cluster"), "{log}");
}

fn empty_join(cluster: &Cluster, number: usize) {
    let config = fs::read_to_string(cluster.config(number)).unwrap();
    let lines: Vec<&str> = config.lines().filter(|line| !line.starts_with("join")).collect();
    fs::write(cluster.config(number), lines.join("\n")).unwrap();
}

#[test]
fn a_node_that_is_stopped_before_it_is_admitted_joins_at_its_next_start() {
    let mut cluster = Cluster::start(2);
    cluster.kill(1);
    // While its lease lasts, the leader would still send its log to a new node.
    wait_for("the loss of the majority", || (cluster.root(0).get("/vs?key=k").status == 503).then_some(()));
    let new = cluster.reserve();
    cluster.configure(new);
    for is_killed in [false, true] {
        cluster.spawn(new);
        wait_for("it to start", || cluster.log_text(new).contains("node started").then_some(()));
        if is_killed {
            cluster.kill(new);
        } else {
            assert_eq!(cluster.stop(new), Some(0));
        }
        fs::remove_file(cluster.log(new)).unwrap();
    }
    empty_join(&cluster, new);
    let said = cluster.refusal(new);
    assert!(said.contains("has not joined its cluster yet, and `join` is empty") && !said.contains("lost"), "{said}");

    // Without its log the node cannot prove that it has never voted.
    cluster.configure(new);
    let (log, kept) = (cluster.nodes[new].dir.join("log"), cluster.nodes[new].dir.with_extension("kept"));
    fs::rename(&log, &kept).unwrap();
    for _ in 0..2 {
        let said = cluster.refusal(new);
        assert!(said.contains("its log is empty: it was lost"), "{said}");
    }
    fs::remove_dir_all(&log).unwrap();
    fs::rename(&kept, &log).unwrap();

    cluster.spawn(1);
    cluster.spawn(new);
    cluster.await_whole();
}

#[test]
fn a_removed_learner_stays_out_until_its_directory_is_emptied() {
    let mut cluster = Cluster::start(1);
    let (key, _) = cluster.create_key(0, "tenant");
    cluster.set_until_done(0, &key, "/cache", "k", "v");
    let nowhere = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());

    let (running, id) = start_learner(&mut cluster, &nowhere[0]);
    remove(&cluster, 0, &id);
    assert_exits_as_removed(&mut cluster, running);

    let (down, id) = start_learner(&mut cluster, &nowhere[1]);
    cluster.kill(down);
    remove(&cluster, 0, &id);
    assert_eq!(cluster.client(0, &key).get("/cache?key=k").json()["data"], "v");
    // The cluster remembers the removal through a restart.
    cluster.kill(0);
    cluster.restart(0);
    cluster.spawn(down);
    assert_exits_as_removed(&mut cluster, down);
    assert_eq!(cluster.status(0)["nodes"].as_array().unwrap().len(), 1);

    cluster.wipe(down);
    cluster.restart(down);
    cluster.await_whole();
    assert_ne!(cluster.id(down), id);
}

#[test]
fn a_founder_without_a_join_list_learns_that_it_was_removed_while_it_was_down() {
    let mut cluster = Cluster::start(3);
    let id = cluster.id(0);
    let transfer = cluster.admin(1, "POST", "/admin/cluster/transfer", &json!({ "node": id }).to_string());
    assert_eq!(transfer.status, 200, "{}", transfer.text());
    cluster.kill(0);
    cluster.set_until_done(1, &cluster.root_key, "/vs", "k", "v");
    remove(&cluster, 1, &id);
    empty_join(&cluster, 0);
    cluster.spawn(0);
    assert_exits_as_removed(&mut cluster, 0);
}
