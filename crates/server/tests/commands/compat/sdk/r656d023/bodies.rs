//! The bodies and paths that 656d023 added. The types may gain fields and variants. Their fields, JSON names and constructors
//! stay.

use api::{
    account, activity,
    moves::{self, MoveStep},
    operating, path, stats,
};
use serde_json::json;

use crate::compat::sdk::shapes::{parse, request, some, text};

pub(crate) fn check() {
    activities();
    added_fields();
    constants();
}

#[rustfmt::skip]
fn activities() {
    let sender = request!(activity::Sender {
        key_name: text("n"), key_uuid: text("u"), alias_uuid: some("a"), node: text("1"), address: text("[::1]:2"), name: text("c")
    });
    assert_eq!(sender.host(), "::1");
    let slow = request!(activity::SlowRequest {
        id: 1_u64, at_unix_ms: 2_u64, sender: sender.clone(), command: text("get"), arguments: Some(vec![text("k")]),
        batch_size: 3_u64, total_us: 4_u64, waiting_us: 5_u64, running_us: 6_u64, commit_us: 7_u64
    });
    let command = request!(activity::CommandStats {
        command: text("get"), calls: 1_u64, errors: 2_u64, running_us: 3_u64, total_us: 4_u64
    });
    let key = request!(activity::BusyKey {
        key_name: text("n"), key_uuid: text("u"), store: text("vs"), key: some("k"), requests: 1_u64
    });
    let refusal = request!(activity::RefusedRequest {
        at_unix_ms: 1_u64, sender: sender.clone(), command: text("set"), arguments: Some(vec![text("k")]), reason: text("quota"),
        message: some("m"), count: 2_u64
    });
    let connection = request!(activity::Connection {
        id: 1_u64, sender: sender, protocol: text("http"), library: text("l"), library_version: text("v"), database: 1_u8,
        age_s: 2_u64, idle_s: 3_u64, command: text("get"), waits_for: text("w"), channels: 4_u64, patterns: 5_u64,
        queued_commands: Some(6_u64), watched_keys: 7_u64, is_tracking: true
    });
    let group = request!(activity::ConnectionGroup {
        key_name: text("n"), key_uuid: text("u"), host: text("h"), name: text("c"), library: text("l"), connections: 1_u64, idle: 2_u64
    });
    request!(activity::Activity {
        slow: vec![slow], slow_threshold_us: 1_u64, commands: vec![command], errors: [(text("ERR"), 2_u64)].into(),
        busiest_keys: vec![key], refusals: vec![refusal], connections: vec![connection], connection_count: 3_u64,
        connection_groups: vec![group], nodes: 4_u64, nodes_answered: 5_u64
    });
    request!(activity::KillConnections { ids: vec![1_u64] });
    request!(activity::Killed { killed: 1_u64, nodes: 2_u64, nodes_answered: 3_u64 });
}

#[rustfmt::skip]
fn added_fields() {
    request!(account::LimitsPatch { connections: Some(1_i64) });
    assert_eq!(parse::<account::MaxLimits>(json!({"connections": 1})).connections, Some(1_u64));
    let steps = [MoveStep::Probe, MoveStep::Relay, MoveStep::Admit];
    assert_eq!(parse::<[MoveStep; 3]>(json!(["probe", "relay", "admit"])), steps);
    request!(moves::Move { step: steps[1], cluster_id: some("c"), ca_pem: some("p"), relay_proof: some("r") });
    let status: moves::MoveStatus = parse(json!({
        "cluster_id": "c", "max_value_size": 1, "keys": 2, "is_current": true, "has_taken_over": true, "relay_urls": ["u"],
        "relay_proof": "r"
    }));
    assert_eq!((status.relay_urls, status.relay_proof), (vec![text("u")], some("r")));
    request!(operating::Endpoints {
        node: text("n"), url: text("u"), redis: some("r"), sentinel: some("s"), sentinel_names: vec![text("m")], has_tls: true
    });
    let mut counts = stats::Counts::default();
    (counts.processor_us, counts.waiting_us) = (1_u64, 2_u64);
    assert_eq!((&json!(counts)["processor_us"], &json!(counts)["waiting_us"]), (&json!(1), &json!(2)));
    let tenant: stats::TenantStats = parse(json!({
        "key_name": "n", "key_uuid": "u", "total": counts, "minutes": [counts], "memory_bytes": 1, "connections": 2,
        "relayed_connections": 3
    }));
    assert_eq!([tenant.memory_bytes, tenant.connections, tenant.relayed_connections], [1_u64, 2, 3]);
}

fn constants() {
    assert_eq!((activity::ITEMS_MAX, moves::CA_BYTES_MAX), (10_000_usize, 65_536_usize));
    for (constant, text) in [
        (path::ACTIVITY, "/activity"),
        (path::CONNECTIONS_KILL, "/connections/kill"),
        (path::ADMIN_ACTIVITY, "/admin/insight/activity"),
        (path::ADMIN_CONNECTIONS_KILL, "/admin/connections/kill"),
        (path::READYZ_VS, "/readyz/vs"),
    ] {
        assert_eq!(constant, text);
    }
}
