//! Fuzzes batches of commands, as they come from the log and from peers.
//!
//! Any input is either refused, or decodes to a batch that survives encoding and hardly grows by it. Any batch can be
//! applied to either group without a fault, and the stored usage then equals a recount.

use std::sync::Arc;

use storage::MemoryEngine;
use uuid::Uuid;

use super::Target;
use crate::{
    api_keys::{Operator, Role, Seed},
    apply::{Payload, StateMachine},
    command::{
        Accessed, Admin, AdminOnce, Atomic, Batch, Cleanup, Command, Condition, Counter, Evict, EvictKeys, Eviction,
        Expire, Expiry, Fence, Flush, KeyRef, LastBackup, Mode, Once, Patch, RaiseLevel, Reclaim, Registry, Victim,
        Write, Writes,
    },
    databases::{Layout, Numbers},
    hash::StateHash,
    ids::{ApiKeyHash, ApiKeyId, NodeId, Position, RequestId, ScopeId, Slot, Store},
    kv::{Key, Value},
    limits::{Limit, Limits, Quotas},
    listing::{Listing, Range},
    member::{Edit, Kind, position},
    moves::{Move, MoveId},
    revocation::{EndedAliases, Grant},
    rights::Rights,
    salts::Salt,
    space::Space,
    tenant::{Alias, Tenant},
};

mod past;

/// The fuzz target for decoding and applying commands.
pub const COMMAND: Target = Target { name: "command", check, seeds };

fn check(input: &[u8]) {
    let Ok((batch, rest)) = postcard::take_from_bytes::<Batch>(input) else { return };
    let encoded = encode(&batch);
    check_growth(&batch.commands, input.len() - rest.len(), encoded.len());
    let again: Batch = postcard::from_bytes(&encoded).expect("what was encoded is decoded");
    assert_eq!(again, batch);
    for store in [Store::Values, Store::Cache] {
        apply(store, &batch);
    }
}

/// Checks the size of an input with these `commands` against that of its new encoding.
///
/// # Panics
/// If it has grown. It may double with any admin, move or restore command: these may be encoded in an earlier release's
/// form, which spells out absent limits, and repeats a record in its handover.
pub fn check_growth(commands: &[Command], input_bytes: usize, encoded_bytes: usize) {
    let has_forms = commands
        .iter()
        .any(|it| matches!(it, Command::Admin(_) | Command::AdminOnce(_) | Command::Move(_) | Command::Restore(_)));
    let bytes_max = if has_forms { 2 * input_bytes } else { input_bytes };
    assert!(encoded_bytes <= bytes_max, "the encoding has grown from {input_bytes} to {encoded_bytes} bytes");
}

/// Applies the batch twice, so that the second run meets the state that the first left.
fn apply(store: Store, batch: &Batch) {
    let mut machine = StateMachine::open(Arc::new(MemoryEngine::new()), store).expect("an empty engine is taken");
    for index in 0..2 {
        let mut applying = machine.begin();
        let outcomes = applying.apply(Position { term: 1, index }, Payload::Batch(batch)).expect("it is no fault");
        assert_eq!(outcomes.len(), batch.commands.len());
        applying.commit().expect("memory takes it");
        let recount = machine.reader().recount().expect("every account is what its rows add up to");
        assert_eq!(recount.state_hash, machine.applied().state_hash);
        assert_eq!(recount.totals, machine.applied().totals);
    }
}

fn encode(batch: &Batch) -> Vec<u8> {
    postcard::to_stdvec(batch).expect("a batch is plain data")
}

fn seeds() -> Vec<Vec<u8>> {
    let id = |byte| Uuid::from_bytes([byte; 16]);
    let key = |text: &str| Key::new(text, 64).expect("it is short");
    let value = |text: &str| Value::new(text, 64).expect("it is short");
    let (entity, alias, scope) = (ApiKeyId(id(1)), ApiKeyId(id(2)), ScopeId(id(3)));
    let limits = Limits::from(Quotas { bytes_in_memory: 100, bytes_on_disk: 100, rate_per_second: 5 });
    let tenant = Tenant::new(entity, ApiKeyHash([4; 32]), "a name".to_owned(), limits);
    let create =
        Command::Admin(Admin::CreateKey(Tenant { expires_at_unix_ms: Some(7), ..tenant.clone() }.into(), scope));
    let set = |limits: Limits| Command::Admin(Admin::SetLimits(KeyRef::Id(entity), limits.into(), 0));
    let put = |name: &str, condition| Write::put(key(name), value("17"), condition);
    let writes = vec![
        put("a", Condition::Always),
        put("b", Condition::Absent),
        put("b", Condition::ValueIs(value("17"))),
        put("a", Condition::RevisionIs(1)),
        Write::bump(key("a"), -5),
        Write::Delete { key: key("b"), condition: Condition::Always },
    ];
    let data = |scope, api_key, writes: &[Write]| Writes {
        scope,
        api_key,
        control_index: 0,
        quota_bytes: Some(50),
        writes: writes.into(),
        mode: Mode::Plain,
    };
    let expiring = [
        Write::Put { key: key("a"), value: value("1"), condition: Condition::Always, expiry: Some(Expiry::After(1)) },
        Write::Put { key: key("b"), value: value("2"), condition: Condition::Absent, expiry: Some(Expiry::Kept) },
        Write::Add {
            key: key("c"),
            delta: 2,
            counter: Counter::Clamped { condition: Condition::RevisionNotAmong(vec![7]), ttl_ms: Some(1) },
        },
        Write::Touch { key: key("b"), condition: Condition::RevisionAmong(vec![0, 2]), ttl_ms: Some(9000) },
        Write::Check { key: key("b"), condition: Condition::ValueIs(value("2")) },
        Write::DeleteUpTo { key: key("b"), revision: 1 },
    ];
    let root = data(ScopeId::ROOT, ApiKeyId::ROOT, &writes);
    let all = data(ScopeId::ROOT, ApiKeyId::ROOT, &expiring);
    let in_mode = |writes: &Writes, mode| Command::Writes(Writes { control_index: 3, mode, ..writes.clone() });
    let execute = |name: &[u8], eviction| {
        let once = Some(Once::new(name, &expiring));
        in_mode(&all, Mode::Atomic(Atomic { once, eviction, ..Atomic::default() }))
    };
    let alone = [
        Write::Add { key: key("c"), delta: -5, counter: Counter::Signed },
        Write::Check { key: key("c"), condition: Condition::Unchanged { revision: 1, expires_at_ms: Some(9) } },
        writes[0].clone(),
    ];
    let alone = data(ScopeId::ROOT, ApiKeyId::ROOT, &alone);
    let published = [Write::Publish { channel: key("a"), payload: value("news"), after: 7 }, writes[0].clone()];
    let published = data(ScopeId::ROOT, ApiKeyId::ROOT, &published);
    let own = data(scope, entity, &writes);
    let execute_own = in_mode(&data(scope, entity, &expiring), Mode::Atomic(Atomic::default()));
    let rights = Rights::new(vec!["a".to_owned()], vec!["b".to_owned()]);
    let operator = Operator { id: alias, name: "o".to_owned(), role: Role::Admin, expires_at_unix_ms: Some(9) };
    let (secret, hash) = (ApiKeyHash([6; 32]), ApiKeyHash([7; 32]));
    let declared = |name: &str| {
        let (name, rights, new) = (name.to_owned(), rights.clone(), Some((alias, hash)));
        Box::new(crate::labels::DeclaredAlias { owner: entity, name, rights, new })
    };
    let granted = Alias { id: alias, hash, name: Some("n".to_owned()), rights: rights.clone(), is_declared: false };
    let plain = Alias { hash: ApiKeyHash([5; 32]), name: None, rights: Rights::All, ..granted.clone() };
    let every = Limit::ALL.iter().fold(limits, |all, limit| all.with(*limit, 1));
    let whole = Tenant { label: Some("l".to_owned()), limits: every, aliases: vec![granted.clone()], ..tenant };
    let access = [
        Admin::RotateKey {
            key: KeyRef::Id(entity),
            hash: secret,
            grace_until_unix_ms: Some(9),
            ended_aliases: EndedAliases::All,
        },
        Admin::CreateAlias(KeyRef::Hash(secret), Alias { name: None, ..granted.clone() }.into()),
        Admin::CreateAlias(KeyRef::Hash(secret), granted.clone().into()),
        Admin::SetLabel { key: KeyRef::Id(entity), label: "l".to_owned(), name: "n".to_owned() },
        Admin::DeclareAlias(declared("d")),
        Admin::RenameAlias(alias, declared("e")),
        Admin::RotateAlias { owner: entity, alias, hash: ApiKeyHash([8; 32]) },
        Admin::NoteGrant(entity, Grant { expires_at_unix_ms: None, rights: rights.clone(), has_scripts: true }.into()),
        Admin::Suspend(KeyRef::Id(entity), 1),
        Admin::DrawSalt(Salt([9; 16])),
        Admin::SaltPassword { from: secret, to: ApiKeyHash([9; 32]) },
        Admin::RotateKey {
            key: KeyRef::Id(entity),
            hash: secret,
            grace_until_unix_ms: None,
            ended_aliases: EndedAliases::Undeclared,
        },
        Admin::SetRights(KeyRef::Id(entity), rights),
        Admin::CreateOperator(hash, operator),
        Admin::DeleteOperator("o".to_owned()),
        Admin::SetExpiry(KeyRef::Id(entity), Some(9)),
    ];
    let seed = Seed { nonce: [8; 32], unix_ms: 9 };
    let repeated =
        Command::AdminOnce(Box::new(AdminOnce { once: Once::new(b"r", &[]), seed, admin: access[0].clone() }));
    let access = [create.clone(), repeated.clone(), repeated].into_iter().chain(access.map(Command::Admin)).collect();
    let ranges = vec![Range { prefix: b"a".into(), after: Vec::new(), last: Some(b"ab".into()) }];
    let guard =
        |listing| in_mode(&root, Mode::Atomic(Atomic { listing: Some(Box::new(listing)), ..Atomic::default() }));
    let guarded = guard(Listing::Keys { ranges, hash: StateHash::default(), count: Some(0) });
    let bulk = guard(Listing::BulkKeys { ranges: Vec::new(), hash: StateHash::default(), count: None });
    let flush =
        Flush { scope: ScopeId::ROOT, api_key: ApiKeyId::ROOT, control_index: 3, space: Space::HOME, once: None };
    let layout = Layout::new(4, Numbers::from_iter([1]));
    let edit = |kind, is_new, member: Option<&[u8]>| {
        let mut edit = Edit::new(kind, is_new);
        (0..3).for_each(|name| edit.push(&position(name), member));
        Write::Edit { key: key("a"), edit: edit.into(), condition: Condition::Always, expiry: Some(Expiry::After(1)) }
    };
    let collections = [
        edit(Kind::SortedSet, true, Some(&[1; 8])),
        edit(Kind::Hash, true, Some(&[1; 400])),
        Write::Rename { key: key("b"), from: key("a") },
        edit(Kind::List, true, Some(&[2; 400])),
        edit(Kind::List, false, None),
        writes[0].clone(),
    ];
    let collections = in_mode(&data(ScopeId::ROOT, ApiKeyId::ROOT, &collections), Mode::Independent(Eviction::Off));
    let patch = |is_new, offset| {
        let patch = Patch { is_new, length: offset + 2, runs: vec![(offset, value("17"))] }.into();
        Write::Patch { key: key("a"), patch, condition: Condition::Always, expiry: None }
    };
    let patches = [patch(true, 0), patch(false, 1), patch(false, 9), Write::Rename { key: key("b"), from: key("a") }];
    let patches = in_mode(&data(ScopeId::ROOT, ApiKeyId::ROOT, &patches), Mode::Independent(Eviction::Off));
    let departure = MoveId { cluster: id(9), index: 1 };
    let departure = [Move::Leave(entity, departure), Move::Freeze(entity, departure), Move::Stay(entity, departure)];
    let past = past::batches((entity, scope), &[create.clone(), Command::Writes(own.clone()), execute_own]);
    let batches = [
        vec![collections, Command::Cleanup(Cleanup::Reap { scope: ScopeId::ROOT, rows_max: 2 })],
        [create.clone()].into_iter().chain(departure.map(|step| Command::Move(step.into()))).collect(),
        vec![],
        vec![Command::Cleanup(Cleanup::IndexPending { scope: ScopeId::ROOT, id: 1, rows_max: 2 })],
        vec![Command::Writes(root.clone())],
        vec![create.clone(), Command::Writes(own.clone())],
        vec![
            create.clone(),
            Command::Admin(Admin::CreateAlias(KeyRef::Id(entity), plain.into())),
            Command::Writes(data(scope, alias, &writes[..1])),
            set(limits),
            set(limits.with(Limit::Connections, 9)),
            set(limits.with(Limit::PatienceMs, 5_000).with_layout(layout)),
            set(every),
            Command::Admin(Admin::FenceDatabases(KeyRef::Id(entity), Numbers::from_iter([1]))),
            Command::FlushLazily(Flush { space: Space::numbered(2), ..flush }),
            Command::Admin(Admin::DeleteAlias { owner: entity, alias: KeyRef::Hash(ApiKeyHash([5; 32])) }),
        ],
        vec![
            create,
            Command::Writes(own.clone()),
            Command::Admin(Admin::DeleteKey(KeyRef::Id(entity))),
            Command::Cleanup(Cleanup::Purge { scope, rows_max: 1 }),
            Command::Cleanup(Cleanup::Purge { scope, rows_max: 100 }),
            Command::Cleanup(Cleanup::Finish(scope)),
        ],
        vec![
            in_mode(&own, Mode::Plain),
            Command::Fence(Fence { scope, control_index: 4 }),
            in_mode(&own, Mode::Plain),
            Command::Cleanup(Cleanup::CloseScope(scope)),
            Command::Writes(root),
        ],
        vec![
            Command::Registry(Registry::AddNode(NodeId(1))),
            Command::Registry(Registry::Register { node: NodeId(1), previous: None, nonce: 9 }),
            Command::Registry(Registry::Reset { generation: 1 }),
            Command::Registry(Registry::Join { node: NodeId(1), incarnation: 1, generation: 1 }),
            Command::Registry(Registry::Settle { generation: 1, change: 1 }),
            Command::Registry(Registry::RemoveNode(NodeId(1))),
        ],
        vec![
            Command::RaiseLevel(RaiseLevel { level: 3, membership: Position::default() }),
            in_mode(&all, Mode::Atomic(Atomic::default())),
            Command::Expire(Expire { scope: ScopeId::ROOT, slot: Slot::of(6), keys_max: 2 }),
        ],
        vec![execute(b"one", Eviction::Off), execute(b"one", Eviction::Off), execute(b"other", Eviction::ByUse)],
        vec![in_mode(&alone, Mode::Independent(Eviction::ByUse))],
        vec![
            set(limits.with(Limit::CacheWhenFull, 1)),
            execute(b"one", Eviction::ByUse),
            Command::Accessed(Accessed { scope: ScopeId::ROOT, keys: vec![key("a"), key("none")] }),
            Command::Evict(Evict { scope: ScopeId::ROOT, bytes: 1, spared: vec![key("a")] }),
        ],
        vec![
            execute(b"one", Eviction::ByUseAndAge),
            Command::Reclaim(Reclaim {
                step: Evict { scope: ScopeId::ROOT, bytes: 9, spared: vec![] },
                control_index: 3,
            }),
        ],
        access,
        vec![Command::Admin(Admin::CreateKey(whole.into(), scope))],
        vec![guarded, Command::NoteBackup(LastBackup { created_unix_ms: 4, bytes: 9, node: NodeId(1) })],
        vec![
            execute(b"one", Eviction::ByProposer),
            Command::EvictKeys(EvictKeys {
                scope: ScopeId::ROOT,
                control_index: 0,
                usage_bytes_max: 1,
                victims: vec![Victim { key: key("a"), revision: 1 }],
            }),
        ],
        vec![bulk, execute(b"one", Eviction::Off), Command::Flush(flush)],
        vec![execute(b"one", Eviction::Off), Command::FlushLazily(flush), execute(b"two", Eviction::Off)],
        [9, 9, 8]
            .map(|at| Command::FlushLazily(Flush { once: Some(Once::sequenced(RequestId([1; 16]), at)), ..flush }))
            .into(),
        vec![in_mode(&published, Mode::Independent(Eviction::ByUse)), Command::Writes(published)],
    ];
    let mut seeds: Vec<_> = batches
        .into_iter()
        .chain(past)
        .chain([vec![patches]])
        .map(|commands| encode(&Batch { time_unix_ms: 5, commands }))
        .collect();
    // A batch that claims 2^60 commands but holds none, and a write that claims a key of that length.
    let long = [0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x10];
    seeds.push([&[5][..], &long].concat());
    let written =
        encode(&Batch { time_unix_ms: 5, commands: vec![Command::Writes(data(scope, entity, &writes[..1]))] });
    let at = written.windows(2).position(|pair| pair == [1, b'a']).expect("the key and its length");
    seeds.push([&written[..at], &long, b"a"].concat());
    seeds
}
