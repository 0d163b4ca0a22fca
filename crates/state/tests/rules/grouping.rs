//! Tests determinism: the result does not depend on the engine, or on how entries are grouped into transactions.

use proptest::{collection::vec, prelude::*};
use state::{
    applied::Applied,
    apply::Payload,
    command::{Atomic, Batch, Command, Mode, Writes},
    encoding::EncodedOutcome,
    ids::Store,
    outcome::{Outcome, WritesOutcome},
};

use crate::{
    host::{DiskHost, Host, MemoryHost, PlainHost},
    random::{batch, crowding_batch, position},
};

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn grouping_and_engine_change_nothing(entries in vec(batch(), 0..30), group_entries in 2..9_usize, cache in any::<bool>()) {
        let store = if cache { Store::Cache } else { Store::Values };
        let one_by_one = run::<PlainHost>(store, &entries, 1);
        prop_assert_eq!(&one_by_one, &run::<PlainHost>(store, &entries, group_entries));
        prop_assert_eq!(&one_by_one, &run::<MemoryHost>(store, &entries, group_entries));
        prop_assert_eq!(&one_by_one, &run::<DiskHost>(store, &entries, group_entries));
    }

    #[test]
    fn replicas_evict_the_same_keys(entries in vec(crowding_batch(), 20..30), group_entries in 2..9_usize) {
        let one_by_one = run::<PlainHost>(Store::Cache, &entries, 1);
        prop_assert_eq!(one_by_one, run::<MemoryHost>(Store::Cache, &entries, group_entries));
    }

    /// The leader applies the commands that were proposed, and a follower applies what it has decoded.
    #[test]
    fn encoding_changes_nothing(entries in vec(batch(), 0..30), cache in any::<bool>()) {
        let store = if cache { Store::Cache } else { Store::Values };
        let decoded: Vec<Vec<Command>> = postcard::from_bytes(&postcard::to_stdvec(&entries).unwrap()).unwrap();
        let (state, outcomes) = run::<PlainHost>(store, &entries, 1);
        prop_assert_eq!(&(state, outcomes.clone()), &run::<PlainHost>(store, &decoded, 1));
        for ((proposed, received), mut outcome) in entries.iter().flatten().zip(decoded.iter().flatten()).zip(outcomes) {
            let bytes = postcard::to_stdvec(&received.outcome_encoder()(outcome.clone())).unwrap();
            if let (Command::Writes(writes), Outcome::Writes(WritesOutcome { result: Ok(accepted), .. })) = (proposed, &mut outcome) {
                accepted.was_absent &= writes.mode != Mode::Atomic(Atomic::default());
            }
            prop_assert_eq!(Outcome::from(postcard::from_bytes::<EncodedOutcome>(&bytes).unwrap()), outcome);
        }
    }

    /// Adjacent commands of one scope in an entry share its loaded account. That must not change their results.
    #[test]
    fn an_entry_of_many_commands_does_what_many_entries_do(commands in vec(batch(), 0..12), cache in any::<bool>()) {
        let store = if cache { Store::Cache } else { Store::Values };
        let mut commands = commands.concat();
        for command in &mut commands {
            // An idempotency record holds the index of its entry.
            if let Command::Writes(Writes { mode: Mode::Atomic(options), .. }) = command {
                options.once = None;
            }
        }
        let together = vec![commands];
        let apart: Vec<_> = together[0].iter().map(|command| vec![command.clone()]).collect();
        let (entry, outcomes) = run_at::<PlainHost>(store, &together, 1, |_| 3);
        let (entries, each) = run_at::<PlainHost>(store, &apart, 1, |_| 3);
        prop_assert_eq!((entry.state_hash, entry.totals, outcomes), (entries.state_hash, entries.totals, each));
    }
}

fn run<H: Host>(store: Store, entries: &[Vec<Command>], group_entries: usize) -> (Applied, Vec<Outcome>) {
    // Timestamps are out of order, as from the clocks of different leaders.
    run_at::<H>(store, entries, group_entries, |index| (index as u64 * 7) % 5)
}

fn run_at<H: Host>(
    store: Store,
    entries: &[Vec<Command>],
    group_entries: usize,
    time_unix_ms: impl Fn(usize) -> u64,
) -> (Applied, Vec<Outcome>) {
    let host = H::new();
    let mut machine = host.open(store);
    let mut outcomes = Vec::new();
    let numbered: Vec<_> = entries.iter().enumerate().collect();
    for group in numbered.chunks(group_entries) {
        let mut applying = machine.begin();
        for (index, commands) in group {
            let batch = Batch { time_unix_ms: time_unix_ms(*index), commands: commands.to_vec() };
            outcomes.extend(applying.apply(position(*index), Payload::Batch(&batch)).unwrap());
        }
        applying.commit().unwrap();
    }
    (machine.applied().clone(), outcomes)
}

#[test]
fn a_dropped_transaction_leaves_nothing() {
    let host = PlainHost::new();
    let mut machine = host.open(Store::Values);
    let before = machine.applied().clone();
    let mut applying = machine.begin();
    applying.apply(position(0), Payload::Membership(b"one")).unwrap();
    drop(applying);
    assert_eq!(machine.applied(), &before);
    assert_eq!(machine.reader().applied().unwrap(), before);
}
