//! `insic cluster`.

use serde_json::json;

use crate::binary::Insic;
use crate::scripted::{Reply, Server};

/// The status of a cluster of three nodes, of which the first `reachable` answer.
fn status(reachable: usize) -> Reply {
    let member = json!({"role": "voter", "incarnation": 0, "generation": 0});
    let node = |(index, id): (usize, &str)| {
        json!({
            "node": id, "address": format!("db{index}:8082"), "reachable": index < reachable,
            "values": member, "cache": member,
        })
    };
    let nodes: Vec<_> = ["a1", "b1", "b2"].into_iter().enumerate().map(node).collect();
    Reply::json(200, &json!({"cache_generation": 1, "node": "a1", "nodes": nodes}).to_string())
}

#[test]
fn status_fails_without_a_majority_only_with_check() {
    let server = Server::start([status(2), status(1), status(1), status(1)]);
    let insic = Insic::of(&server);
    assert_eq!(insic.run(&["cluster", "status", "--check"]).exit, 0);
    assert_eq!(insic.run(&["cluster", "status", "--check"]).says("no majority").exit, 1);
    assert_eq!(insic.run(&["cluster", "status", "--check", "--json"]).exit, 1);
    assert_eq!(insic.run(&["cluster", "status"]).says("no majority").exit, 0);
}

#[test]
fn remove_names_the_node() {
    let done = Reply::json(200, "");
    let server = Server::start([status(3), done.clone(), status(3), done, status(3), status(3)]);
    let insic = Insic::of(&server);
    insic.run(&["cluster", "remove", "a"]).is(0, "").says("removed node a1 at db0:8082");
    assert_eq!(server.requests()[1].body, r#"{"node":"a1"}"#);
    let printed: serde_json::Value =
        serde_json::from_str(&insic.run(&["--json", "cluster", "remove", "b2"]).stdout).unwrap();
    assert_eq!(printed, json!({"status": "ok", "node": "b2", "address": "db2:8082"}));
    insic.run(&["cluster", "remove", "b"]).is(2, "").says("several nodes");
    insic.run(&["cluster", "remove", "c"]).is(2, "").says("no node");
}

#[test]
fn remove_confirms_a_prefix_on_a_terminal() {
    for (line, typed, asks, removes) in [
        ("cluster remove a", "no\n", true, false),
        ("cluster remove a", "yes\n", true, true),
        ("cluster remove a --yes", "", false, true),
        ("cluster remove a1", "", false, true),
    ] {
        let server = Server::start([status(3), Reply::json(200, "")]);
        let ran = Insic::of(&server).on_terminal(typed, line);
        assert_eq!(ran.stdout.contains("Remove node a1 at db0:8082 permanently?"), asks, "{line}: {ran:?}");
        assert_eq!((ran.exit, server.requests().len()), if removes { (0, 2) } else { (1, 1) }, "{line}: {ran:?}");
    }
}
