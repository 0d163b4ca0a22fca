//! The limit `cluster`. `clients.rs` has real cluster clients, and `differential.rs` compares the replies with Valkey's.

use std::process::Command;

use resp::slot::slot_of;
use serde_json::json;
use tempfile::tempdir;

use crate::{
    applications::{set_cluster_limits, set_limits},
    batches,
    client::Redis,
    harness::{Server, cluster::Cluster, skip, wait_for},
};

#[test]
fn all_nodes_are_masters_and_the_leader_has_most_slots_but_only_for_that_tenant() {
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
            let has_one = |node: &str| (16_381..16_384).any(|slot| slots.contains(&format!("[{slot} {slot} {node}]")));
            let most = slots.strip_prefix("[[0 1638")?;
            (most[2..].starts_with(&master) && has_one(&first) && has_one(&last)).then_some(())
        });
        let nodes = redis.ask(&["CLUSTER", "NODES"]);
        assert!(nodes.lines().any(|line| line.starts_with(id) && line.contains(" myself,")), "{nodes}");
        assert_eq!(nodes.matches("master").count(), 3, "{nodes}");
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

fn words(reply: &str) -> Vec<&str> {
    reply.split(['[', ']', ' ']).filter(|word| !word.is_empty()).collect()
}

#[test]
fn what_a_cluster_client_adds_up_over_the_nodes_is_right() {
    let cluster = batches::start();
    let key = cluster.create_key(0, "shop").0;
    assert_eq!(set_cluster_limits(&cluster, &key, &json!({"cluster": true, "patience_ms": 30_000})).status, 200);
    batches::elect(&cluster, 1);
    let mut all = [0, 1, 2].map(|node| cluster.redis(node, &key, 0));
    for redis in &mut all {
        wait_for("three masters", || (redis.ask(&["CLUSTER", "NODES"]).matches("master").count() == 3).then_some(()));
    }
    let in_slot = |slot| (0..).map(|number| format!("k{number}")).find(|key| slot_of(key.as_bytes()) == slot).unwrap();
    let mut keys = [0, 9_000, 16_381, 16_382, 16_383].map(in_slot);
    keys.sort();
    let mut subscribers = [0, 1, 2].map(|node| cluster.redis(node, &key, 0));
    subscribers.iter_mut().for_each(|redis| _ = redis.ask(&["SUBSCRIBE", "__keyevent@0__:set"]));
    subscribers.iter_mut().for_each(|redis| _ = redis.ask(&["SUBSCRIBE", "end"]));
    keys.iter().for_each(|key| assert_eq!(all[0].ask(&["SET", key, "v"]), "OK"));

    let mut sum = |command: &str, skipped: usize| {
        let replies = all.each_mut().map(|redis| redis.pipeline(&[command]).remove(0));
        let mut found = Vec::from_iter(replies.iter().flat_map(|it| words(it).split_off(skipped)).map(str::to_owned));
        found.sort();
        found
    };
    assert_eq!(sum("KEYS *", 0), keys);
    assert_eq!(sum("SCAN 0", 1), keys);
    assert_eq!(sum("DBSIZE", 0), ["0", "0", "5"]);
    assert_eq!(sum("PUBSUB NUMSUB end", 1), ["1", "1", "1"]);
    assert_eq!(all.iter_mut().filter_map(|it| it.ask(&["INFO", "keyspace"]).find("db0:keys=5")).count(), 1);
    assert_eq!(all[2].ask(&["PUBLISH", "end", "now"]), "1");
    let mut heard = Vec::new();
    for redis in &mut subscribers {
        let events = std::iter::repeat_with(|| redis.read().unwrap()).take_while(|message| !message.contains("now"));
        let events = Vec::from_iter(events.map(|message| words(&message)[2].to_owned()));
        assert!(!events.is_empty(), "each master has a key");
        heard.extend(events);
    }
    heard.sort();
    assert_eq!(heard, keys);
    let over_http = cluster.client(0, &key).post("/redis/0/pipeline", json!([["DBSIZE"], ["KEYS", "*"]])).json();
    assert_eq!(over_http, json!([{"result": 5}, {"result": keys}]));

    let publish = || cluster.client(0, &key).post("/redis/0", json!(["SPUBLISH", "shard", "x"])).json();
    let mut sharded = cluster.redis(2, &key, 0);
    sharded.ask(&["SSUBSCRIBE", "shard"]);
    wait_for("the count of all nodes", || (publish() == json!({"result": 1})).then_some(()));

    // The former main master's subscriber would miss nearly all notifications.
    batches::elect(&cluster, 2);
    wait_for("the next main master", || (all[1].ask(&["DBSIZE"]) == "0").then_some(()));
    assert_eq!(all[0].ask(&["SET", &keys[0], "v"]), "OK");
    assert_eq!(subscribers[1].read(), None);
    assert_eq!(all[0].pipeline(&["FLUSHDB"]), ["OK"]);
    assert!(all.iter_mut().all(|redis| redis.ask(&["KEYS", "*"]) == "[]"));
}

#[test]
fn for_other_tenants_publish_counts_the_subscribers_of_all_nodes() {
    let mut cluster = batches::start();
    let key = cluster.create_key(0, "chat").0;
    assert_eq!(set_cluster_limits(&cluster, &key, &json!({"patience_ms": 30_000})).status, 200);
    let mut subscribers = [0, 1, 1, 2].map(|node| cluster.redis(node, &key, 0));
    for (redis, command) in
        subscribers.iter_mut().zip(["SUBSCRIBE news", "SUBSCRIBE news", "PSUBSCRIBE n*", "SSUBSCRIBE news"])
    {
        redis.pipeline(&[command]);
    }
    let await_counts = |cluster: &Cluster, node, [plain, sharded]: [&str; 2]| {
        let mut redis = cluster.redis(node, &key, 0);
        let commands = ["PUBLISH news x", r#"EVAL "return redis.call('PUBLISH', 'news', 'x')" 0"#, "SPUBLISH news x"];
        wait_for("the counts", || (redis.pipeline(&commands) == [plain, plain, sharded]).then_some(()));
    };
    (0..3).for_each(|node| await_counts(&cluster, node, ["3", "1"]));
    cluster.kill(2);
    await_counts(&cluster, 0, ["3", "0"]);
    cluster.restart(2);
    await_counts(&cluster, 2, ["3", "0"]);
    drop(subscribers);
    await_counts(&cluster, 2, ["0", "0"]);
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
