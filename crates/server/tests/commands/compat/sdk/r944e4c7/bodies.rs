//! The bodies, codes, paths and headers that 944e4c7 added. The types may gain fields and variants. Their fields, JSON names
//! and constructors stay.

use api::{
    access::{self, Rights},
    account,
    code::Reason,
    header, many,
    moves::{self, MoveState, MoveStep},
    operating::{self, Level},
    path,
    redis::{self, Argument, Executed, Reply},
    stats, watch,
    write::{self, BatchWrite},
};
use serde_json::json;

use crate::compat::sdk::shapes::{answer, parse, request, some, text};

pub(crate) fn check() {
    binary_keys_and_collections();
    commands();
    access();
    moving();
    statistics();
    health();
    codes();
    constants();
}

#[rustfmt::skip]
fn binary_keys_and_collections() {
    let writes = [
        BatchWrite::from(request!(write::Set { key_base64: some("/w==") })),
        BatchWrite::from(request!(write::CompareAndSwap { key_base64: some("/w==") })),
        BatchWrite::from(request!(write::Delete { key_base64: some("/w==") })),
        BatchWrite::from(request!(write::Bump { key_base64: some("/w==") })),
        BatchWrite::from(request!(write::Touch { key_base64: some("/w==") })),
        request!(BatchWrite { key_base64: some("/w==") }),
    ];
    assert!(writes.iter().all(|write| write.key_base64 == some("/w==")));
    request!(write::Clear { prefix_base64: some("/w==") });
    request!(many::Iterate {
        prefix_base64: some("/w=="), after_base64: some("/wA="), delimiter: some("/"), values: Some(false), types: some("all")
    });
    let entry: many::Entry = parse(json!({"key_base64": "/w==", "type": "hash", "length": 1, "size": 2, "revision": 3}));
    assert_eq!((&entry.key_base64, &entry.kind, entry.length, entry.size), (&some("/w=="), &some("hash"), Some(1), Some(2)));
    request!(many::Page {
        entries: vec![entry], folders: vec![text("a/")], folders_base64: vec![text("/y8=")], next_base64: some("/w==")
    });
    request!(watch::Change {
        key: some("k"), key_base64: some("/w=="), value: some("v"), value_base64: some("dg=="), length: Some(1), revision: 2,
        ttl_ms: Some(3), reason: some("expired"), more: true
    });
    assert_eq!(parse::<watch::Change>(json!({"type": "set", "revision": 1})).kind, some("set"));
}

fn commands() {
    let arguments = [
        Argument::Text(text("a")),
        Argument::Integer(-1),
        Argument::Unsigned(u64::MAX),
        Argument::Number(1.5),
        Argument::Truth(true),
        Argument::Bytes { base64: text("/w==") },
    ];
    let written = json!(["a", -1, u64::MAX, 1.5, true, {"base64": "/w=="}]);
    assert_eq!(json!(arguments), written);
    assert_eq!(serde_json::from_value::<Vec<Argument>>(written).unwrap(), arguments);
    let replies = vec![Reply::Null, Reply::Integer(1), Reply::Text(text("a")), Reply::Error { error: text("ERR") }];
    let result = parse::<Executed>(json!({"result": [null, 1, "a", {"error": "ERR"}]}));
    assert_eq!(result, Executed::Result(Reply::Array(replies)));
    assert_eq!(parse::<Executed>(json!({"error": "ERR"})), Executed::Error(text("ERR")));
}

fn access() {
    request!(access::GrantAlias { name: some("n"), read: vec![text("a")], write: vec![text("b")] });
    request!(access::SetExpiry { key: some("k"), key_uuid: some("u"), expires_at: some("t") });
    let alias: access::AliasRights = parse(json!({"alias_uuid": "u", "name": "n", "rights": Rights::all()}));
    assert_eq!(alias.name, some("n"));
}

#[rustfmt::skip]
fn moving() {
    use MoveStep::{Cancel, Discard, Expect, Finish, Freeze, Leave, Read, Status, Stay, Write};
    let steps = json!(["status", "expect", "leave", "read", "freeze", "write", "finish", "cancel", "discard", "stay"]);
    assert_eq!(parse::<[MoveStep; 10]>(steps), [Status, Expect, Leave, Read, Freeze, Write, Finish, Cancel, Discard, Stay]);
    assert_eq!(MoveStep::default(), Status);
    let states = [MoveState::Leaving, MoveState::Frozen, MoveState::Moved, MoveState::Arriving];
    assert_eq!(parse::<[MoveState; 4]>(json!(["leaving", "frozen", "moved", "arriving"])), states);
    request!(moves::Move {
        key: some("k"), key_uuid: some("u"), step: Read, identity: some("i"), move_id: some("m"), bookmark: some("b"),
        parcel: some("p"), urls: vec![text("u")]
    });
    request!(moves::MoveStatus {
        cluster_id: text("c"), max_value_size: 1, key_uuid: some("u"), keys: 2, state: Some(MoveState::Frozen),
        move_id: some("m"), identity: some("i"), bookmark: some("b"), parcel: some("p"), is_current: true, has_taken_over: true
    });
    let entity: account::Entity = parse(json!({
        "key_name": "n", "key_uuid": "u", "data_scope_uuid": "s", "aliases": [], "expires_at": "t", "move_state": "moved",
        "usage": {"usage": {"bytes_on_disk": 1, "bytes_in_memory": 2}, "max_limits": {}}
    }));
    assert_eq!(entity.move_state, Some(MoveState::Moved));
}

#[rustfmt::skip]
fn statistics() {
    let counts = request!(stats::Counts {
        requests: 1, bytes_in: 2, bytes_out: 3, hits: 4, misses: 5, evictions: 6, refusals: [(text("quota"), 7)].into(),
        latency_p50_us: Some(8), latency_p99_us: Some(9)
    });
    let tenant = answer!(stats::TenantStats {
        key_name: text("n"), key_uuid: text("u"), total: counts.clone(), minutes: vec![counts.clone()]
    });
    let coverage = answer!(stats::Coverage { seconds: 1, nodes: 3, nodes_answered: 2 });
    let own: stats::OwnStats = parse(json!({
        "key_name": "n", "key_uuid": "u", "total": counts, "minutes": [counts], "seconds": 1, "nodes": 3, "nodes_answered": 2
    }));
    assert_eq!(stats::OwnStats::new(own.tenant.clone(), own.coverage.clone()), own);
    assert_eq!((&own.tenant, &own.coverage), (&tenant, &coverage));
    let all: stats::Stats = parse(json!({"tenants": [tenant], "seconds": 1, "nodes": 3, "nodes_answered": 2}));
    assert_eq!(stats::Stats::new(all.tenants.clone(), all.coverage.clone()), all);
}

#[rustfmt::skip]
fn health() {
    let certificate = answer!(operating::Certificate { listener: text("public"), expires_at: text("t") });
    answer!(operating::NodeHealth {
        node: text("n"), is_ready: true, has_reload_failed: false, disk_free_bytes: Some(1), disk_size_bytes: Some(2),
        certificates: vec![certificate.clone()]
    });
    assert_eq!(parse::<[Level; 2]>(json!(["error", "warning"])), [Level::Error, Level::Warning]);
    assert!(Level::Error < Level::Warning);
    answer!(operating::Attention { level: Level::Warning, message: text("m"), node: some("n") });
}

fn codes() {
    for (reason, text, status) in [
        (Reason::TooManyWatches, "too_many_watches", 429),
        (Reason::WrongType, "wrong_type", 409),
        (Reason::CommandFailed, "command_failed", 400),
        (Reason::Moved, "moved", 421),
        (Reason::MoveConflict, "move_conflict", 409),
    ] {
        assert_eq!((reason.as_str(), reason.to_string().as_str(), reason.status()), (text, text, status));
        assert!(Reason::LATER.contains(&reason));
    }
}

fn constants() {
    assert_eq!((moves::URLS_BYTES_MAX, redis::COMMANDS_MAX), (2_048_usize, 10_000_usize));
    assert_eq!(
        (stats::MINUTES_MAX, stats::TENANTS_MAX, stats::DETAILED_TENANTS_MAX),
        (60_u32, 20_000_usize, 100_usize)
    );
    assert!([header::REVISION, header::LEFT_OUT, header::MOVED_TO].iter().all(|it| header::IN_RESPONSES.contains(it)));
    for (constant, text) in [
        (header::LAST_EVENT_ID, "last-event-id"),
        (header::LEFT_OUT, "x-insidb-left-out"),
        (header::UPSTASH_ENCODING, "upstash-encoding"),
        (header::MAX_VALUE_SIZE, "x-insidb-max-value-size"),
        (header::MOVED_TO, "x-insidb-moved-to"),
        (path::WATCH, "/watch"),
        (path::REDIS, "/redis"),
        (path::PIPELINE, "/pipeline"),
        (path::MULTI_EXEC, "/multi-exec"),
        (path::STATS, "/stats"),
        (path::ADMIN_EXPIRY, "/admin/api/expiry"),
        (path::ADMIN_MOVE, "/admin/api/move"),
        (path::ADMIN_STATS, "/admin/insight/stats"),
        (path::OPENAPI, "/openapi.json"),
    ] {
        assert_eq!(constant, text);
    }
}
