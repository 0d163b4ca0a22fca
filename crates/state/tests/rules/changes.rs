//! Tests the record of changes and messages: replaying it must reproduce the store.

use std::{collections::BTreeMap, ptr, sync::Arc};

use proptest::{collection::vec, prelude::*};
use state::{
    apply::{Payload, StateMachine},
    changes::{Change, Effect, Message, Recorded, Removal},
    command::{Batch, Cleanup, Command, Flush, Mode, Write, Writes},
    ids::{ApiKeyId, ScopeId, Store},
    kv::{Key, Page, PageStart, Value},
    outcome::Outcome,
};
use storage::MemoryEngine;

use crate::{
    host::{Host, MemoryHost},
    random::{batch, crowding_batch, position, scopes},
    words::{parse_key, parse_value},
};

/// The time between two commands.
const COMMAND_MS: u64 = 1_000;

/// For each key, its value, its revision and its expiry.
type Keys = BTreeMap<Key, (Vec<u8>, u64, Option<u64>)>;

/// Random commands, with flushes. Some also publish, before their writes, so that a refusal must undo that.
fn commands(batch: impl Strategy<Value = Vec<Command>>) -> impl Strategy<Value = Vec<Command>> {
    let vary = |(mut commands, variant): (Vec<Command>, u64)| {
        match (commands.first_mut(), variant) {
            (Some(Command::Writes(first)), 0..=3) => {
                let publish = Write::Publish { channel: parse_key("a"), payload: parse_value("news"), after: variant };
                first.writes = [&[publish], &*first.writes].concat().into();
            }
            (Some(Command::Writes(Writes { scope, .. })), 4..=6) => {
                let flush = Flush {
                    scope: *scope,
                    api_key: ApiKeyId::ROOT,
                    control_index: 9,
                    space: Default::default(),
                    once: None,
                };
                commands.push(if variant == 4 { Command::Flush(flush) } else { Command::FlushLazily(flush) });
            }
            (Some(&mut Command::Writes(Writes { scope, .. })), 7) => {
                commands.push(Command::Cleanup(Cleanup::Reap { scope, rows_max: 2 }))
            }
            _ => {}
        }
        commands
    };
    vec((batch, 0..10_u64).prop_map(vary), 0..30).prop_map(|batches| batches.concat())
}

/// Applies each command as an entry, all in one transaction. Returns the last outcome.
fn apply(
    machine: &mut StateMachine<MemoryEngine>,
    first: usize,
    commands: &[Command],
    is_watched: fn(ScopeId) -> bool,
) -> (Option<Outcome>, Recorded) {
    let (mut applying, mut outcome) = (machine.begin(), None);
    applying.record(Some(Arc::new(is_watched)));
    for (index, command) in (first..).zip(commands) {
        let batch = Batch { time_unix_ms: index as u64 * COMMAND_MS, commands: vec![command.clone()] };
        outcome = applying.apply(position(index), Payload::Batch(&batch)).unwrap().pop();
    }
    (outcome, applying.commit().unwrap())
}

/// A scope's revision and keys, including those that have expired.
fn contents(machine: &StateMachine<MemoryEngine>, scope: ScopeId) -> (u64, Keys) {
    let (reader, all) = (machine.reader(), Page::new("", PageStart::Offset(0), 1_000).unwrap());
    let entry = |key: Key| {
        let stored = reader.get(scope, &key).unwrap().unwrap();
        (key, (stored.value().to_vec(), stored.revision(), stored.ttl_ms(0)))
    };
    let keys = reader.keys(scope, &all).map(|key| entry(Key::new(key.unwrap().as_bytes(), 64).unwrap())).collect();
    (reader.usage(scope).unwrap().revision, keys)
}

/// Applies a change to a mirror, and checks that the command can have caused it.
fn replay((revision, keys): &mut (u64, Keys), change: &Change, command: &Command, now_ms: u64) {
    *revision += 1;
    assert_eq!(change.revision, *revision);
    let writes = command.writes().map_or(&[][..], |command| &command.writes);
    let mut of_key = writes.iter().filter(|write| *write.key() == change.key);
    let old = keys.remove(&change.key);
    let old_expiry = old.as_ref().and_then(|(.., expires_at_ms)| *expires_at_ms);
    let has_expired = old_expiry.is_some_and(|at_ms| at_ms < now_ms);
    let is_explained = match (&change.effect, old) {
        (Effect::Set { value, expires_at_ms, keeps_expiry }, _) => {
            keys.insert(change.key.clone(), (value.as_bytes().to_vec(), *revision, *expires_at_ms));
            assert_eq!(*keeps_expiry, old_expiry == *expires_at_ms);
            let is_shared = |write: &Write| matches!(write, Write::Put { value: sent, .. } if ptr::eq(sent.as_bytes(), value.as_bytes()));
            let is_short = (1..=Value::PACKED_BYTES_MAX).contains(&value.as_bytes().len());
            assert!(!(is_short && writes.iter().any(is_shared)), "it would keep its command's other values alive");
            !has_expired && of_key.any(|write| matches!(write, Write::Put { .. } | Write::Add { .. }))
        }
        (Effect::Touch { expires_at_ms }, Some((value, revision, _))) => {
            keys.insert(change.key.clone(), (value, revision, *expires_at_ms));
            !has_expired && of_key.any(|write| matches!(write, Write::Touch { .. }))
        }
        (Effect::Delete(Removal::Expired), Some(_)) => has_expired,
        (Effect::Delete(Removal::Requested), Some(_)) => {
            let deletes = of_key.any(|write| matches!(write, Write::Delete { .. } | Write::DeleteUpTo { .. }));
            !has_expired && (deletes || matches!(command, Command::Flush(_) | Command::FlushLazily(_)))
        }
        (Effect::Delete(Removal::Evicted), Some(_)) => {
            let evicts = command.writes().is_some_and(|command| command.mode.eviction().evicts());
            !has_expired && (evicts || matches!(command, Command::Evict(_) | Command::Reclaim(_)))
        }
        (Effect::Touch { .. } | Effect::Delete(_), None) | (Effect::Edit { .. } | Effect::Patch { .. }, _) => false,
    };
    assert!(is_explained, "{change:?} at {now_ms} ms, by {command:?}");
}

/// Checks the batches and the messages of one command, and that a refused one has only removed keys to make room.
fn check_command(index: usize, command: &Command, outcome: &Outcome, recorded: &Recorded) {
    let changes: Vec<_> = recorded.changes.iter().map(|(_, change)| change).collect();
    let is_batch = match command {
        Command::Writes(writes) => !matches!(writes.mode, Mode::Independent(_)),
        other => matches!(other, Command::Flush(_) | Command::FlushLazily(_)),
    };
    for batch in changes.chunks(if is_batch { usize::MAX } else { 1 }) {
        for (count, change) in (1..).zip(batch) {
            assert_eq!((change.before_batch, change.ends_batch), (batch[0].revision - 1, count == batch.len()));
        }
    }
    let accepted = if let Outcome::Writes(outcome) = outcome { outcome.result.as_ref().ok() } else { None };
    let accepted = accepted.filter(|accepted| !accepted.is_replay);
    if accepted.is_none() && !matches!(outcome, Outcome::Done(_)) {
        assert!(changes.iter().all(|it| matches!(it.effect, Effect::Delete(Removal::Expired | Removal::Evicted))));
    }
    let is_first_accepted = accepted.is_some_and(|accepted| accepted.results.first().is_none_or(Result::is_ok));
    let expected = command.writes().filter(|_| is_first_accepted).and_then(|command| {
        let Write::Publish { channel, payload, after } = command.writes.first()?.clone() else { return None };
        Some((command.scope, Message { channel, payload, position: position(index).index, after }))
    });
    let (flushes, published): (Vec<_>, Vec<_>) =
        recorded.messages.iter().cloned().partition(|(_, it)| it.channel == Message::flush_channel());
    assert_eq!(published, Vec::from_iter(expected));
    assert!(flushes.is_empty() || matches!(command, Command::Flush(_) | Command::FlushLazily(_)));
}

fn follow(store: Store, commands: &[Command]) {
    let (mut machine, mut all) = (MemoryHost::new().open(store), Recorded::default());
    let mut mirrors: BTreeMap<_, _> = scopes().map(|scope| (scope, contents(&machine, scope))).collect();
    for (index, command) in commands.iter().enumerate() {
        let (outcome, recorded) = apply(&mut machine, index, std::slice::from_ref(command), |_| true);
        check_command(index, command, &outcome.unwrap(), &recorded);
        for (scope, change) in &recorded.changes {
            replay(mirrors.get_mut(scope).unwrap(), change, command, index as u64 * COMMAND_MS);
        }
        for (scope, mirror) in &mut mirrors {
            // A deleted scope has no watchers, so its purge is not recorded.
            if matches!(command, Command::Cleanup(Cleanup::Purge { .. })) {
                *mirror = contents(&machine, *scope);
            }
            assert_eq!(*mirror, contents(&machine, *scope), "after {command:?}");
        }
        let (recount, applied) = (machine.reader().recount().unwrap(), machine.applied());
        assert_eq!((recount.totals, recount.state_hash), (applied.totals, applied.state_hash));
        all.changes.extend(recorded.changes);
        all.messages.extend(recorded.messages);
    }
    // Another replica groups the entries differently, and watches fewer scopes.
    let mut replica = MemoryHost::new().open(store);
    let (_, recorded) = apply(&mut replica, 0, commands, |scope| scope != ScopeId::ROOT);
    all.changes.retain(|(scope, _)| *scope != ScopeId::ROOT);
    assert_eq!((recorded.changes, recorded.messages), (all.changes, all.messages));
    assert_eq!(replica.applied(), machine.applied());
    if store == Store::Cache {
        let reopened = StateMachine::open(machine.engine().clone(), store).unwrap();
        assert_eq!(machine.shared().held_bytes(), reopened.shared().held_bytes());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn replaying_the_record_reproduces_the_store(commands in commands(batch())) {
        follow(Store::Values, &commands);
        follow(Store::Cache, &commands);
    }

    #[test]
    fn replaying_the_record_reproduces_a_crowded_cache(commands in commands(crowding_batch())) {
        follow(Store::Cache, &commands);
    }
}

/// The bytes are a format: they are in the log, and in messages between nodes.
#[test]
fn a_message_has_its_bytes_and_its_feature_level() {
    let publish = Write::Publish { channel: parse_key("c"), payload: parse_value("hi"), after: 300 };
    let bytes = [9, 1, b'c', 2, b'h', b'i', 0xac, 2];
    assert_eq!(postcard::to_stdvec(&publish).unwrap(), bytes);
    assert_eq!(postcard::from_bytes::<Write>(&bytes).unwrap(), publish);
}
