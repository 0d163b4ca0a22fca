//! The bodies, codes, paths and headers that a0312c3 added. The types may gain fields and variants. Their fields, JSON names
//! and constructors stay.

use api::{
    access::{self, Rights, Role},
    account::{self, CacheWhenFull},
    code::{Code, Reason},
    header, many, operating, path, response,
    write::{self, BatchWrite, Op},
};
use serde_json::json;

use crate::compat::sdk::shapes::{answer, parse, request, some, text};

pub(crate) fn check() {
    writes();
    many_keys();
    rights_and_operators();
    accounts();
    operations();
    codes();
    constants();
}

#[rustfmt::skip]
fn writes() {
    let single = [
        BatchWrite::from(request!(write::Set {
            key: some("k"), value: some("v"), value_base64: some("dg=="), ttl_ms: Some(1), keep_ttl: Some(true),
            if_revision: Some(2), if_value: some("o"), if_value_base64: some("bw==")
        })),
        BatchWrite::from(request!(write::CompareAndSwap {
            key: some("k"), old_value: some("o"), old_value_base64: some("bw=="), new_value: some("v"),
            new_value_base64: some("dg=="), ttl_ms: Some(1), keep_ttl: Some(true), if_revision: Some(2), if_value: some("o"),
            if_value_base64: some("bw==")
        })),
        BatchWrite::from(request!(write::Delete {
            key: some("k"), if_revision: Some(2), if_value: some("o"), if_value_base64: some("bw==")
        })),
        BatchWrite::from(request!(write::Bump {
            key: some("k"), value: some("1"), ttl_ms: Some(1), if_revision: Some(2), if_value: some("o"),
            if_value_base64: some("bw==")
        })),
        BatchWrite::from(request!(write::Touch {
            key: some("k"), ttl_ms: Some(None), if_revision: Some(2), if_value: some("o"), if_value_base64: some("bw==")
        })),
    ];
    assert!(single.iter().all(|write| write.key == some("k") && write.if_revision == Some(2)));
    let write = request!(BatchWrite {
        op: Some(Op::Set), key: some("k"), value: some("v"), value_base64: some("dg=="), old_value: some("o"),
        old_value_base64: some("bw=="), new_value: some("v"), new_value_base64: some("dg=="), ttl_ms: Some(Some(1)),
        keep_ttl: Some(true), if_revision: Some(2), if_value: some("o"), if_value_base64: some("bw==")
    });
    request!(write::Batch { writes: Some(vec![write]) });
    request!(write::Clear { prefix: some("p"), up_to_revision: Some(1) });
    let ops = [Op::Set, Op::SetNx, Op::Cas, Op::Delete, Op::Bump, Op::Touch, Op::Check];
    assert_eq!(parse::<[Op; 7]>(json!(["set", "setnx", "cas", "delete", "bump", "touch", "check"])), ops);
}

fn many_keys() {
    let entry = answer!(many::Entry { key: text("k"), revision: 1, ttl_ms: Some(2) });
    let full: many::Entry = parse(json!({"key": "k", "value": "v", "value_base64": "dg==", "revision": 1}));
    assert_eq!((full.value, full.value_base64), (some("v"), some("dg==")));
    answer!(many::Entries { entries: vec![Some(entry.clone()), None] });
    answer!(many::Page { entries: vec![entry.clone()], next: some("k") });
    answer!(many::Cleared { deleted: 1, done: true, up_to_revision: 2 });
    let result = answer!(many::WriteResult { data: some("5"), revision: Some(1) });
    answer!(many::Written { revision: 1, results: vec![result.clone()] });
    request!(many::Iterate {
        prefix: some("p"),
        offset: Some(1),
        limit: Some(2),
        after: some("a"),
        entries: Some(true)
    });
    let _: (many::Entries, many::Page, many::Cleared, many::Written, many::WriteResult) = Default::default();
}

fn rights_and_operators() {
    request!(Rights { read: vec![text("a")], write: vec![text("b")] });
    assert_eq!(parse::<[Role; 2]>(json!(["observer", "admin"])), [Role::default(), Role::Admin]);
    request!(access::SetRights { key: some("k"), key_uuid: some("u"), rights: Rights::all() });
    request!(access::Rotate { key: some("k"), key_uuid: some("u"), grace_ms: Some(1), delete_aliases: true });
    request!(access::CreateOperator { name: text("n"), role: Role::Admin, expires_at: some("t") });
    request!(access::WhichOperator { name: text("n") });
    answer!(access::GrantedAlias { alias: text("a"), alias_uuid: text("u") });
    let alias = answer!(access::AliasRights { alias_uuid: text("u"), rights: Rights::all() });
    answer!(access::KeyRights { rights: Rights::all(), aliases: vec![alias.clone()] });
    answer!(access::Rotated {
        key: text("k"),
        key_uuid: text("u"),
        former_expires_at: some("t"),
        aliases: vec![text("a")]
    });
    let operator =
        answer!(access::Operator { name: text("n"), key_uuid: text("u"), role: Role::Admin, expires_at: some("t") });
    answer!(access::Operators { operators: vec![operator.clone()] });
    let created = json!({"name": "n", "key_uuid": "u", "role": "admin", "expires_at": "t", "key": "k"});
    let created: access::CreatedOperator = parse(created);
    assert_eq!(access::CreatedOperator::new(operator, created.key.clone()), created);
}

#[rustfmt::skip]
fn accounts() {
    assert_eq!(parse::<[CacheWhenFull; 2]>(json!(["refuse", "evict"])), [CacheWhenFull::default(), CacheWhenFull::Evict]);
    let limits = request!(account::LimitsPatch {
        bytes_on_disk: Some(1), bytes_in_memory: Some(2), rate_per_second_data_limit: Some(3),
        cache_when_full: Some(CacheWhenFull::Evict)
    });
    request!(account::SetLimits { api_key: some("k"), key_uuid: some("u"), limits: limits });
    let max: account::MaxLimits = parse(json!({"bytes_on_disk": 1, "cache_when_full": "evict"}));
    assert_eq!(account::MaxLimits::new(max.numbers, CacheWhenFull::Evict), max);
    assert_eq!(account::MaxLimits::default().cache_when_full, None);
    let usage: response::Usage = parse(json!({"bytes_on_disk": 1, "bytes_in_memory": 2}));
    let limits = answer!(account::Limits { usage: usage.clone(), max_limits: max });
    let entity = answer!(account::Entity {
        key_name: text("n"), key_uuid: text("u"), data_scope_uuid: text("s"), aliases: vec![text("a")], expires_at: some("t"),
        usage: limits.clone()
    });
    answer!(account::OneEntity { entity: entity.clone() });
    answer!(account::Entities { entities: vec![entity.clone()] });
    let ping: account::Ping =
        parse(json!({"status": "ok", "entity": "e", "node": "n", "leader": "l", "uptime": "1s", "feature_level": 5}));
    assert_eq!(account::Ping::new(ping.ping.clone(), ping.feature_level), ping);
}

fn operations() {
    answer!(operating::Reloaded { node: text("n"), applied: vec![text("a")], needs_restart: vec![text("b")] });
    answer!(operating::LastBackup { created: text("t"), age_ms: 1, bytes: 2, node: text("n") });
    let _ = |status: operating::ClusterStatus| {
        operating::ClusterStatus::new(status.cluster, status.outdated_nodes, status.backup_every_ms, status.last_backup)
    };
}

fn codes() {
    for (reason, text, status) in [
        (Reason::RevisionDiffers, "revision_differs", 409),
        (Reason::AnswerTooLarge, "answer_too_large", 400),
        (Reason::UpgradeUnfinished, "upgrade_unfinished", 503),
        (Reason::PreconditionFailed, "precondition_failed", 412),
        (Reason::NotText, "not_text", 400),
        (Reason::IdempotencyKeyReused, "idempotency_key_reused", 422),
    ] {
        assert_eq!((reason.as_str(), reason.to_string().as_str(), reason.status()), (text, text, status));
        assert!(Reason::LATER.contains(&reason));
    }
    assert_eq!(Reason::from(Code::KeyExists), Reason::Code(Code::KeyExists));
}

fn constants() {
    assert_eq!((access::GRACE_MS_DEFAULT, access::GRACE_MS_MAX), (3_600_000, 31_536_000_000));
    assert_eq!((write::TTL_MS_MAX, write::KEYS_MAX, account::FEATURES_LEVEL), (315_360_000_000, 1_000, 2));
    for (constant, text) in [
        (header::TTL_MS, "x-insidb-ttl-ms"),
        (header::FAILED_WRITE, "x-insidb-failed-write"),
        (header::IDEMPOTENCY_KEY, "idempotency-key"),
        (header::IDEMPOTENT_REPLAYED, "idempotent-replayed"),
        (header::IGNORED_FIELDS, "x-insidb-ignored-fields"),
        (path::TOUCH, "/touch"),
        (path::BATCH, "/batch"),
        (path::RAW, "/raw"),
        (path::CLEAR, "/clear"),
        (path::ITERATE_ALL, "/iterate/prefix"),
        (path::ALIAS_GRANT, "/alias/grant"),
        (path::RIGHTS, "/rights"),
        (path::ADMIN_ROTATE, "/admin/api/rotate"),
        (path::ADMIN_RIGHTS_SET, "/admin/rights/set"),
        (path::ADMIN_RIGHTS_GET, "/admin/rights/get"),
        (path::ADMIN_BACKUP, "/admin/backup"),
        (path::ADMIN_RELOAD, "/admin/reload"),
        (path::OPERATORS_CREATE, "/admin/operators/create"),
        (path::OPERATORS_DELETE, "/admin/operators/delete"),
        (path::OPERATORS_LIST, "/admin/operators/list"),
    ] {
        assert_eq!(constant, text);
    }
}
