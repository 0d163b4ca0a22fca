//! Checks random histories against the model, with checkpoints, crashes and snapshots in between. After every step,
//! usage must equal a recount, and all readable state must equal the model.

use std::ops::Range;

use proptest::{
    collection::vec,
    prelude::*,
    test_runner::{Config, TestCaseError, TestRunner},
};
use state::{
    apply::{Payload, StateMachine},
    command::{
        Accessed, Admin, Atomic, Batch, Cleanup, Command, Condition, Counter, Evict, Eviction, Expire, Expiry, Fence,
        KeyRef, Mode, Once, Reclaim, Write, Writes,
    },
    ids::{ApiKeyHash, ApiKeyId, Position, RequestId, ScopeId, Slot, Store},
    kv::{Key, Page, PageStart, Value},
    limits::{Limit, Limits},
    listing::Listing,
    outcome::{Outcome, Rejection, WritesOutcome},
    tenant::Tenant,
};
use storage::Engine;
use uuid::Uuid;

use crate::{
    host::{DiskHost, Host, MemoryHost, PlainHost},
    model::Model,
};

#[test]
fn values_on_the_plain_engine() {
    follow_random::<PlainHost>(Store::Values, 512);
}

#[test]
fn cache_on_the_plain_engine() {
    follow_random::<PlainHost>(Store::Cache, 512);
}

#[test]
fn values_on_the_memory_engine() {
    follow_random::<MemoryHost>(Store::Values, 128);
}

#[test]
fn cache_on_the_memory_engine() {
    follow_random::<MemoryHost>(Store::Cache, 128);
}

#[test]
fn values_on_the_disk_engine() {
    follow_random::<DiskHost>(Store::Values, 128);
}

#[test]
fn cache_on_the_disk_engine() {
    follow_random::<DiskHost>(Store::Cache, 64);
}

#[test]
fn a_crowded_cache() {
    follow_batches::<MemoryHost>(Store::Cache, 128, crowding_batch());
    follow_batches::<DiskHost>(Store::Cache, 32, crowding_batch());
}

fn follow_random<H: Host>(store: Store, cases: u32) {
    follow_batches::<H>(store, cases, batch());
}

fn follow_batches<H: Host>(store: Store, cases: u32, batch: impl Strategy<Value = Vec<Command>>) {
    let config = Config { cases, failure_persistence: None, ..Config::default() };
    TestRunner::new(config).run(&vec(step(batch), 1..40), |steps| follow::<H>(store, &steps)).unwrap();
}

/// The time between entries. About three entries fall in one expiry slot.
const ENTRY_MS: u64 = 5_000;

/// What happens next to a node.
#[derive(Clone, Debug)]
enum Step {
    Apply(Vec<Command>),
    Checkpoint,
    /// Loses all data that is not durable. Replaying the log restores it.
    Crash,
    /// A new node takes over by a snapshot.
    Snapshot,
}

fn follow<H: Host>(store: Store, steps: &[Step]) -> Result<(), TestCaseError> {
    let mut host = H::new();
    let mut machine = host.open(store);
    let mut model = Model::new(store);
    let mut log: Vec<Batch> = Vec::new();
    for step in steps {
        match step {
            Step::Apply(commands) => {
                // Periodically jump far enough ahead that idempotency records expire.
                let now_ms = log.len() as u64 * ENTRY_MS + log.len() as u64 / 12 * 650_000;
                let first = commands.first().and_then(Command::writes);
                let foretold = first.and_then(|command| machine.reader().refusal(command, || now_ms).unwrap());
                log.push(Batch { time_unix_ms: now_ms, commands: commands.clone() });
                model.now_ms = now_ms;
                let past = first.is_some_and(|command| model.is_past(command));
                let outcomes = apply_rest(&mut machine, &log);
                let expected = commands.iter().zip(&outcomes).map(|(command, found)| model.apply(command, found));
                let expected: Vec<Outcome> = expected.collect();
                prop_assert_eq!(&outcomes, &expected);
                let refused = first.filter(|command| command.is_conditional()).and(expected.first());
                match (foretold, refused) {
                    (Some(foretold), refused) => prop_assert_eq!(Some(&Outcome::Writes(foretold)), refused),
                    // No refusal is predicted for a scope without an account: only applying the entry decides.
                    (None, Some(Outcome::Writes(WritesOutcome { revision: 1.., result: Err(refusal) }))) => {
                        let is_for_condition = matches!(
                            refusal.rejection,
                            Rejection::KeyExists | Rejection::ValueDiffers | Rejection::RevisionDiffers
                        );
                        prop_assert!(past || !is_for_condition);
                    }
                    (None, _) => {}
                }
            }
            Step::Checkpoint => {
                machine.engine().checkpoint().unwrap();
                prop_assert_eq!(&machine.checkpointed().applied().unwrap(), machine.applied());
            }
            Step::Crash => {
                let before = machine.applied().clone();
                drop(machine);
                host.crash();
                machine = host.open(store);
                apply_rest(&mut machine, &log);
                prop_assert_eq!(machine.applied(), &before);
            }
            Step::Snapshot => {
                let pieces: Vec<Vec<u8>> = machine.reader().export().map(Result::unwrap).collect();
                let before = machine.applied().clone();
                host = H::new();
                machine = host.open(store);
                machine.install(pieces.into_iter().map(Ok)).unwrap();
                prop_assert_eq!(machine.applied(), &before);
            }
        }
        check(&machine, &model)?;
    }
    Ok(())
}

/// Applies the rest of the log, as Raft would, and returns the outcomes of the last entry.
fn apply_rest<E: Engine>(machine: &mut StateMachine<E>, log: &[Batch]) -> Vec<Outcome> {
    let applied = machine.applied().position.map_or(0, |position| position.index as usize);
    let mut applying = machine.begin();
    let mut outcomes = Vec::new();
    for (index, batch) in log.iter().enumerate().skip(applied) {
        outcomes = applying.apply(position(index), Payload::Batch(batch)).unwrap();
    }
    applying.commit().unwrap();
    outcomes
}

/// Entries are numbered from 1.
pub(crate) fn position(index: usize) -> Position {
    Position { term: 1, index: index as u64 + 1 }
}

fn check<E: Engine>(machine: &StateMachine<E>, model: &Model) -> Result<(), TestCaseError> {
    let reader = machine.reader();
    let applied = reader.applied().unwrap();
    let recount = reader.recount().unwrap();
    prop_assert_eq!(&applied, machine.applied());
    prop_assert_eq!(recount.state_hash, applied.state_hash);
    prop_assert_eq!(recount.totals, applied.totals);
    prop_assert_eq!(applied.totals.entities, model.entities.len() as u64);
    let all = Page::new("", PageStart::Offset(0), 1_000).unwrap();
    for scope in scopes() {
        let tenant = model.tenants.get(&scope);
        prop_assert_eq!(reader.usage(scope).unwrap(), tenant.map(|tenant| tenant.usage()).unwrap_or_default());
        let mut live = tenant.map(|tenant| tenant.live.clone()).unwrap_or_default();
        for key in reader.keys(scope, &all) {
            let key = Key::new(key.unwrap().as_bytes(), 64).unwrap();
            let stored = reader.get(scope, &key).unwrap().unwrap();
            let expected = live.remove(key.as_bytes());
            let found = expected.map(|entry| (entry.value, entry.revision));
            prop_assert_eq!(Some((stored.value().to_vec(), stored.revision())), found);
        }
        prop_assert!(live.is_empty());
    }
    Ok(())
}

pub(crate) fn scopes() -> impl Iterator<Item = ScopeId> {
    (0..4).map(|n| ScopeId(Uuid::from_u128(n))) // the first is the root scope
}

fn step(batch: impl Strategy<Value = Vec<Command>>) -> impl Strategy<Value = Step> {
    prop_oneof![
        10 => batch.prop_map(Step::Apply),
        1 => Just(Step::Checkpoint),
        1 => Just(Step::Crash),
        1 => Just(Step::Snapshot),
    ]
}

/// The commands of one entry.
pub(crate) fn batch() -> impl Strategy<Value = Vec<Command>> {
    vec(command(), 0..6)
}

/// The commands of an entry for a Cache that is always full. Those of [`batch`] rarely evict twice in one scope.
pub(crate) fn crowding_batch() -> impl Strategy<Value = Vec<Command>> {
    let scope = ScopeId(Uuid::from_u128(1));
    let set = (key(), value(), expiry(), any::<bool>()).prop_map(move |(key, value, expiry, by_age)| {
        let writes = vec![Write::Put { key, value, condition: Condition::Always, expiry: Some(expiry) }];
        let eviction = if by_age { Eviction::ByUseAndAge } else { Eviction::ByUse };
        let mode = Mode::Atomic(Atomic { eviction, ..Atomic::default() });
        Command::Writes(Writes { scope, quota_bytes: Some(30), ..Writes::of_root(writes, mode) })
    });
    let read = vec(key(), 1..4).prop_map(move |keys| Command::Accessed(Accessed { scope, keys }));
    vec(prop_oneof![4 => set, 1 => read], 1..6)
}

fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        12 => writes(0..1, Just(Mode::Plain)),
        4 => writes(0..4, Just(Mode::Plain)),
        6 => writes(0..4, Just(Mode::Atomic(Atomic::default()))),
        6 => writes(0..4, atomic().prop_map(Mode::Atomic)),
        6 => writes(0..4, eviction().prop_map(Mode::Independent)),
        2 => (scope(), vec(key(), 0..4)).prop_map(|(scope, keys)| Command::Accessed(Accessed { scope, keys })),
        1 => (scope(), 0..20_u64, vec(key(), 0..3)).prop_map(|(scope, bytes, spared)| {
            Command::Evict(Evict { scope, bytes, spared })
        }),
        1 => (scope(), 0..20_u64, vec(key(), 0..3), 0_u64..4).prop_map(|(scope, bytes, spared, control_index)| {
            Command::Reclaim(Reclaim { step: Evict { scope, bytes, spared }, control_index })
        }),
        2 => (scope(), 0..200_000_u64).prop_map(|(scope, at_ms)| {
            Command::Expire(Expire { scope, slot: Slot::of(at_ms), keys_max: 100 })
        }),
        1 => (scope(), 0_u64..4).prop_map(|(scope, control_index)| Command::Fence(Fence { scope, control_index })),
        4 => admin().prop_map(Command::Admin),
        3 => cleanup().prop_map(Command::Cleanup),
    ]
}

fn eviction() -> impl Strategy<Value = Eviction> {
    proptest::sample::select(vec![Eviction::Off, Eviction::ByUse, Eviction::ExpiredOnly, Eviction::ByUseAndAge])
}

fn once() -> impl Strategy<Value = Once> {
    (0..3_u8, 0..2_u8).prop_map(|(name, asked)| Once { request: RequestId([name; 16]), fingerprint: [asked; 16] })
}

fn atomic() -> impl Strategy<Value = Atomic> {
    let listing =
        proptest::option::weighted(0.2, (0..4_u64).prop_map(|revision| Box::new(Listing::Revision(revision))));
    (proptest::option::of(once()), listing, eviction(), any::<bool>()).prop_map(
        |(once, listing, eviction, reports_absence)| Atomic {
            link: None,
            once,
            listing,
            eviction,
            reports_absence,
            ..Atomic::default()
        },
    )
}

fn writes(control_index: Range<u64>, mode: impl Strategy<Value = Mode>) -> impl Strategy<Value = Command> {
    (scope(), control_index, proptest::option::of(0..40_u64), vec(write(), 0..4), mode).prop_map(
        |(scope, control_index, quota_bytes, writes, mode)| {
            Command::Writes(Writes { scope, control_index, quota_bytes, ..Writes::of_root(writes, mode) })
        },
    )
}

fn write() -> impl Strategy<Value = Write> {
    let delta = prop_oneof![-9_i64..100, Just(i64::MAX), Just(i64::MIN)];
    prop_oneof![
        3 => (key(), value(), condition()).prop_map(|(key, value, condition)| Write::put(key, value, condition)),
        2 => (key(), condition()).prop_map(|(key, condition)| Write::Delete { key, condition }),
        2 => (key(), delta.clone()).prop_map(|(key, delta)| Write::bump(key, delta)),
        3 => (key(), value(), condition(), expiry()).prop_map(|(key, value, condition, expiry)| {
            Write::Put { key, value, condition, expiry: Some(expiry) }
        }),
        1 => (key(), delta, condition(), proptest::option::of(ttl_ms())).prop_map(|(key, delta, condition, ttl_ms)| {
            Write::Add { key, delta, counter: Counter::Clamped { condition, ttl_ms } }
        }),
        1 => (key(), condition(), proptest::option::of(ttl_ms())).prop_map(|(key, condition, ttl_ms)| {
            Write::Touch { key, condition, ttl_ms }
        }),
        1 => (key(), condition()).prop_map(|(key, condition)| Write::Check { key, condition }),
        1 => (key(), 0..9_u64).prop_map(|(key, revision)| Write::DeleteUpTo { key, revision }),
        2 => (key(), -99_i64..100).prop_map(|(key, delta)| Write::Add { key, delta, counter: Counter::Signed }),
    ]
}

fn expiry() -> impl Strategy<Value = Expiry> {
    prop_oneof![3 => ttl_ms().prop_map(Expiry::After), 1 => Just(Expiry::Kept)]
}

fn ttl_ms() -> impl Strategy<Value = u64> {
    // Times to live that end by the next entry, after a few entries, or never within this history.
    prop_oneof![Just(1), 1..6 * ENTRY_MS, Just(1_000_000_000)]
}

fn condition() -> impl Strategy<Value = Condition> {
    prop_oneof![
        4 => Just(Condition::Always),
        1 => Just(Condition::Absent),
        1 => value().prop_map(Condition::ValueIs),
        1 => (0..9_u64).prop_map(Condition::RevisionIs),
        1 => vec(0..9_u64, 1..3).prop_map(Condition::RevisionAmong),
        1 => vec(0..9_u64, 1..3).prop_map(Condition::RevisionNotAmong),
        1 => (0..9_u64, proptest::option::weighted(0.1, 0..200_000_u64))
            .prop_map(|(revision, expires_at_ms)| Condition::Unchanged { revision, expires_at_ms }),
    ]
}

fn key() -> impl Strategy<Value = Key> {
    // Few keys, so that commands collide. Some are prefixes of others, and one equals the last bytes of an id.
    let keys: [&[u8]; 6] = [b"a", b"ab", b"b", b"\0", b"\xff\xff", b"\0\0\0\x01"];
    proptest::sample::select(keys.to_vec()).prop_map(|key| Key::new(key, 64).unwrap())
}

fn value() -> impl Strategy<Value = Value> {
    let values: [&[u8]; 7] = [b"", b"0", b"1", b"-7", b"9223372036854775807", b"not a number", b"\xff"];
    proptest::sample::select(values.to_vec()).prop_map(|value| Value::new(value, 64).unwrap())
}

fn scope() -> impl Strategy<Value = ScopeId> {
    (0..4_u128).prop_map(|n| ScopeId(Uuid::from_u128(n)))
}

fn admin() -> impl Strategy<Value = Admin> {
    let api_key = (1..4_u128).prop_map(|n| ApiKeyId(Uuid::from_u128(n)));
    let quota = 0..60_u64;
    (api_key, scope(), quota, 0..6_u8).prop_map(|(id, scope, bytes_on_disk, kind)| match kind {
        0 => Admin::DeleteKey(KeyRef::Id(id)),
        1 => Admin::SetLimits(KeyRef::Id(id), Limits::default().with(Limit::BytesOnDisk, bytes_on_disk).into(), 0),
        _ => {
            let (hash, limits) = (ApiKeyHash([id.0.as_bytes()[15]; 32]), crate::words::limits(Some(bytes_on_disk)));
            Admin::CreateKey(Tenant::new(id, hash, String::new(), limits).into(), scope)
        }
    })
}

fn cleanup() -> impl Strategy<Value = Cleanup> {
    prop_oneof![
        1 => scope().prop_map(Cleanup::CloseScope),
        3 => (scope(), 0..4_u32).prop_map(|(scope, rows_max)| Cleanup::Purge { scope, rows_max }),
        1 => scope().prop_map(Cleanup::Finish),
    ]
}
