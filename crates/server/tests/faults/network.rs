//! Cut networks: three real nodes, each in a network namespace of its own, with traffic on all of them.

use std::thread;

use crate::harness::{Client, books::Landmarks, cluster::Cluster, history::Traffic, network::Network, skip, wait_for};

const NODES: usize = 3;

/// Which messages are dropped between one node and the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cut {
    LeaderAlone,
    FollowerAlone,
    FromLeader,
    ToLeader,
}

/// Runs [`inside`] on a thread that has entered the namespace from which the nodes are reachable.
fn run_inside(cut: Cut) {
    let network = match Network::make(NODES) {
        Ok(network) => network,
        Err(error) => return skip(&format!("network namespaces need `ip` and root: {error}")),
    };
    thread::spawn(move || inside(network, cut)).join().unwrap();
}

#[test]
fn a_leader_that_is_cut_off_serves_nothing_and_the_others_go_on() {
    run_inside(Cut::LeaderAlone);
}

#[test]
fn a_follower_that_is_cut_off_serves_nothing_and_disturbs_nobody() {
    run_inside(Cut::FollowerAlone);
}

#[test]
fn a_leader_that_hears_and_is_not_heard_is_replaced() {
    run_inside(Cut::FromLeader);
}

#[test]
fn a_leader_that_is_heard_and_hears_nothing_is_replaced() {
    run_inside(Cut::ToLeader);
}

fn inside(mut network: Network, cut: Cut) {
    network.door().unwrap().enter().unwrap();
    let mut cluster = Cluster::plan(NODES).network(&network).settings("checkpoint_bytes = 65536").start();
    let (key, _) = cluster.create_key(0, "tenant");
    let landmarks = Landmarks::plant(&cluster, &key);
    let traffic = Traffic::start(&cluster, &key);
    traffic.await_more(300);

    let leader = cluster.leader();
    let alone = if cut == Cut::FollowerAlone { (leader + 1) % NODES } else { leader };
    let others = (0..NODES).filter(|number| *number != alone);
    let cuts: Vec<(usize, usize)> = others
        .flat_map(|other| match cut {
            Cut::LeaderAlone | Cut::FollowerAlone => vec![(alone, other), (other, alone)],
            Cut::FromLeader => vec![(alone, other)],
            Cut::ToLeader => vec![(other, alone)],
        })
        .collect();
    for (from, to) in &cuts {
        network.cut(*from, *to).unwrap();
    }
    // No response during the partition may be stale. The history check at the end verifies that.
    wait_for("the node that is cut off to refuse", || {
        let mut client = Client::try_connect(cluster.nodes[alone].public).ok()?.key(&key);
        let answer = client.try_request("GET", "/vs?key=k", "").ok()?;
        (answer.status == 503).then_some(())
    });
    traffic.await_writes(300);
    network.mend().unwrap();
    cluster.await_voters();
    traffic.await_more(300);
    traffic.end_and_check(&mut cluster);
    landmarks.assert_intact(&cluster, &key);
}
