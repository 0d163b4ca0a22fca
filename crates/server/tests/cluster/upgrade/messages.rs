//! Uses the features whose messages go from any node to any other: subscriptions, blocking pops, and reports.

use crate::harness::{cluster::Cluster, wait_for};

const NODES: [usize; 3] = [0, 1, 2];

/// Checks that every node hears from every other.
pub(super) fn pass_between_all_nodes(cluster: &Cluster) {
    let (key, _) = cluster.create_key(0, "messaging");
    publish(cluster, &key);
    (0..2).for_each(|database| pop(cluster, &key, database));
    for node in NODES {
        let has_all_reports = || {
            let statistics = cluster.client(node, &key).get("/stats").json();
            statistics["nodes_answered"] == 3 && cluster.status(node)["health"].as_array().unwrap().len() == 3
        };
        wait_for("the reports of all nodes", || has_all_reports().then_some(()));
    }
}

fn publish(cluster: &Cluster, key: &str) {
    let mut subscribers = NODES.map(|node| cluster.redis(node, key, 0));
    subscribers.iter_mut().for_each(|redis| assert_eq!(redis.ask(&["SUBSCRIBE", "news"]), "[subscribe news 1]"));
    for node in NODES {
        let mut publisher = cluster.redis(node, key, 0);
        wait_for("all subscribers", || (publisher.ask(&["PUBSUB", "NUMSUB", "news"]) == "[news 3]").then_some(()));
        assert_eq!(publisher.ask(&["PUBLISH", "news", &node.to_string()]), "1");
        subscribers.iter_mut().for_each(|redis| assert_eq!(redis.read().unwrap(), format!("[message news {node}]")));
    }
}

/// A client waits at each node, and each gets one of the elements.
fn pop(cluster: &Cluster, key: &str, database: usize) {
    let mut waiters = NODES.map(|node| cluster.redis(node, key, database));
    waiters.iter_mut().for_each(|redis| redis.send(b"BLPOP jobs 0\r\n"));
    for node in NODES {
        let length = cluster.redis(node, key, database).ask(&["RPUSH", "jobs", &node.to_string()]);
        assert!(length.parse::<usize>().is_ok(), "{length}");
    }
    let mut popped = waiters.map(|mut redis| redis.read().unwrap());
    popped.sort();
    assert_eq!(popped, NODES.map(|node| format!("[jobs {node}]")));
}
