//! Imports from a real Redis Cluster.

use std::fs;

use serde_json::json;

use super::{Tenant, relay::before, servers::Source, sources::login};
use crate::harness::{cluster::free_port, wait_for};

#[test]
fn one_address_leads_to_all_shards_and_a_moving_slot_is_noticed() {
    let tenant = Tenant::start();
    let mut nodes = Vec::new();
    for (name, slots) in [("a", "0 8000"), ("b", "8001 16382"), ("empty", "16383 16383")] {
        let (dir, bus) = (tenant.dir.path().join(name), free_port().to_string());
        fs::create_dir(&dir).unwrap();
        let settings = ["--cluster-enabled", "yes", "--cluster-port", &bus, "--cluster-node-timeout", "60000"];
        let Some((source, port)) = Source::redis(&dir, &settings) else { return };
        let mut redis = login(port);
        redis.pipeline(&[
            format!("CLUSTER ADDSLOTSRANGE {slots}"),
            format!("CLUSTER SET-CONFIG-EPOCH {}", 1 + nodes.len()),
        ]);
        redis.pipeline(&Vec::from_iter(
            nodes.iter().map(|(_, port, bus, _)| format!("CLUSTER MEET 127.0.0.1 {port} {bus}")),
        ));
        nodes.push((source, port, bus, redis));
    }
    let writes = Vec::from_iter((0..100).map(|number| format!("SET k{number} v")));
    for (.., redis) in &mut nodes {
        wait_for("the cluster", || redis.ask(&["CLUSTER", "INFO"]).contains("cluster_state:ok").then_some(()));
        redis.pipeline(&writes);
    }
    let url = format!("redis://127.0.0.1:{}", nodes[2].1);
    let import = |options: &[&str]| tenant.run(&[&["import", &url], options].concat());
    tenant.ask(json!(["SET", "stale", "1"]));
    import(&["--replace"]).is_quiet("100 keys imported; 1 that the source lacks were removed");
    assert_eq!(tenant.ask(json!(["DBSIZE"])), 100);
    import(&["--follow", "--replace"]).is(3, "import without --follow");

    let library = |name: &str, result: u8| {
        format!("#!lua name={name}\nredis.register_function('{name}', function() return {result} end)")
    };
    for ((.., redis), name) in nodes.iter_mut().zip(["a", "b", "b"]) {
        redis.ask(&["FUNCTION", "LOAD", &library(name, 1)]);
    }
    import(&[]).is_quiet("2 libraries of functions were loaded");
    assert_eq!(["a", "b"].map(|name| tenant.ask(json!(["FCALL", name, "0"]))), [1, 1]);
    nodes[2].3.ask(&["FUNCTION", "LOAD", "REPLACE", &library("b", 2)]);
    import(&[]).is(1, "several versions of the library `#!lua name=b`");

    let ids = Vec::from_iter(nodes.iter_mut().map(|(.., redis)| redis.ask(&["CLUSTER", "MYID"])));
    nodes[0].3.ask(&["CLUSTER", "SETSLOT", "0", "MIGRATING", &ids[1]]);
    import(&[]).is(4, "moving slots");
    nodes[0].3.ask(&["CLUSTER", "SETSLOT", "0", "STABLE"]);

    let (owners, new_owner) = ([nodes[1].1, nodes[0].1], ids[1].clone());
    let move_slot = move || {
        owners
            .into_iter()
            .for_each(|port| assert_eq!(login(port).ask(&["CLUSTER", "SETSLOT", "0", "NODE", &new_owner]), "OK"));
    };
    let url = format!("redis://127.0.0.1:{}", before(nodes[2].1, "SCAN", move_slot));
    tenant.run(&["import", &url]).is(4, "moving slots");

    nodes.remove(0);
    let url = format!("redis://127.0.0.1:{}", nodes[0].1);
    tenant.run(&["import", &url]).is(1, "cannot reach the source").is(1, "only its own keys are imported");
    tenant.run(&["import", &url, "--trust-source"]).is(0, "only its own keys are imported");
    tenant.run(&["import", &url, "--replace"]).is(3, "one shard");
}
