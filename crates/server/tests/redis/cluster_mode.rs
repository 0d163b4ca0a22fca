//! The limit `cluster`. `clients.rs` has real cluster clients, and `differential.rs` compares the replies with Valkey's.

use std::process::Command;

use serde_json::json;
use tempfile::tempdir;

use crate::{
    applications::{set_cluster_limits, set_limits},
    batches,
    client::Redis,
    harness::{Server, skip, wait_for},
};

#[test]
fn all_nodes_show_the_leader_as_the_master_of_all_slots_and_only_to_that_tenant() {
    let mut cluster = batches::start();
    let [key, other] = ["shop", "other"].map(|name| cluster.create_key(0, name).0);
    assert_eq!(set_cluster_limits(&cluster, &key, &json!({"cluster": true, "patience_ms": 30_000})).status, 200);
    batches::elect(&cluster, 1);
    let mut all = [0, 1, 2].map(|node| cluster.redis(node, &key, 0));
    let ids = all.each_mut().map(|redis| redis.ask(&["CLUSTER", "MYID"]));
    let entry = |node: usize| format!("[127.0.0.1 {} {} []]", cluster.nodes[node].resp.port(), ids[node]);
    let [first, master, last] = [0, 1, 2].map(entry);
    for (redis, id) in all.iter_mut().zip(&ids) {
        wait_for("the slots", || {
            let slots = redis.ask(&["CLUSTER", "SLOTS"]);
            (slots.starts_with(&format!("[[0 16383 {master}")) && slots.contains(&first) && slots.contains(&last))
                .then_some(())
        });
        let nodes = redis.ask(&["CLUSTER", "NODES"]);
        assert!(nodes.lines().any(|line| line.starts_with(id) && line.contains(" myself,")), "{nodes}");
        assert!(redis.ask(&["INFO"]).contains("redis_mode:cluster") && redis.ask(&["HELLO"]).contains("mode cluster"));
        assert_eq!(redis.pipeline(&["MSET a 1 b 2", "MULTI", "CLUSTER MYID", "EXEC"])[3], format!("[{id}]"));
    }
    let mut plain = cluster.redis(0, &other, 0);
    for reply in plain.pipeline(&["CLUSTER SLOTS", "CLUSTER KEYSLOT a", "CLUSTER NOTHING", "ASKING"]) {
        assert!(reply.starts_with("-ERR unknown command"), "{reply}");
    }
    assert!(plain.ask(&["INFO"]).contains("cluster_enabled:0") && plain.ask(&["HELLO"]).contains("mode standalone"));

    cluster.kill(1);
    wait_for("the next master", || {
        let mut redis = Redis::connect(cluster.nodes[0].resp);
        redis.send(format!("AUTH {key}\r\nCLUSTER SLOTS\r\n").as_bytes());
        let slots = redis.read().and(redis.read())?;
        (slots.contains(&first) && slots.contains(&last) && !slots.contains(&master)).then_some(())
    });
}

fn slots_of_a_single_node(server: Server, dialed: [u8; 4]) -> String {
    let key = server.create_key("shop");
    assert_eq!(set_limits(&server, &key, &json!({"cluster": true})).status, 200);
    let mut redis = Redis::connect((dialed, server.resp.unwrap().port()).into());
    assert_eq!(redis.ask(&["AUTH", &key]), "OK");
    redis.ask(&["CLUSTER", "SLOTS"])
}

#[test]
fn a_single_node_names_its_advertised_address() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_RESP_ADVERTISE", "db.example:7000")]);
    let slots = slots_of_a_single_node(server, [127, 0, 0, 1]);
    assert!(slots.starts_with("[[0 16383 [db.example 7000 "), "{slots}");
}

#[test]
fn a_single_node_on_all_addresses_names_the_one_that_was_dialed() {
    let isolated = |script| {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", script]).arg(std::env::current_exe().unwrap()).env(ISOLATED, "1");
        command.status().is_ok_and(|status| status.success())
    };
    if !isolated("ip link set lo up") {
        return skip("a network namespace needs `unshare`, `ip` and root");
    }
    assert!(isolated(r#"ip link set lo up && "$0" --exact cluster_mode::inside --ignored | grep '1 passed'"#));
}

/// Tells the inner process that no other machine reaches it.
const ISOLATED: &str = "INSIDB_TEST_ISOLATED";

#[test]
#[ignore = "the test above runs it in a network namespace"]
fn inside() {
    assert!(std::env::var_os(ISOLATED).is_some());
    let (dir, addresses) = (tempdir().unwrap(), ["127.0.0.1:7001", "127.0.0.1:7002", "0.0.0.0:7000"]);
    let slots =
        slots_of_a_single_node(Server::start_at(dir.path(), addresses.map(|it| it.parse().unwrap())), [127, 0, 0, 5]);
    assert!(slots.starts_with("[[0 16383 [127.0.0.5 7000 "), "{slots}");
}
