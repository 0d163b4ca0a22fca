//! Lets reads pass another tenant's entry that takes long to apply, such as a delete of 100,000 keys.
//!
//! 1. The leader precedes a long entry with an empty one of the same time, and proposes nothing more until it is applied. So the
//!    long entry stays the read index meanwhile (`propose/batcher.rs`).
//! 2. Each member applies the entries before it, and then announces it (`apply/state_machine.rs`).
//! 3. The entry changes only its own scope, and not the time. So every other scope reads the same before and after it.
//!
//! The member checks all that step 3 relies on. Step 1 only makes it likely.

use std::future::pending;

use state::{
    command::{Batch, Command},
    ids::{Position, ScopeId},
};
use tokio::sync::watch;

/// A command of this [cost](Command::cost_bytes) takes many milliseconds to apply.
pub(crate) const LONG_COST_BYTES: usize = 2 << 20;

/// The scope of a batch that consists of one tenant's long command.
pub(crate) fn scope_if_long(batch: &Batch) -> Option<ScopeId> {
    let [command @ Command::Writes(writes)] = &batch.commands[..] else { return None };
    (command.cost_bytes() >= LONG_COST_BYTES).then_some(writes.scope)
}

/// Encodes or decodes a message of this size. A long one leaves its thread to the heartbeats.
pub(crate) fn beside_heartbeats<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    if bytes < LONG_COST_BYTES { work() } else { fair::measure(|| fair::apart(work)).0 }
}

/// The last long entry that this member has begun to apply.
#[derive(Clone, Default)]
pub(crate) struct LongEntry(watch::Sender<Option<(Position, ScopeId)>>);

impl LongEntry {
    /// Announces the next entry if it is long. All earlier entries are visible to reads, and have left the time `applied_ms`.
    pub(crate) fn announce(&self, position: Position, batch: &Batch, applied_ms: u64) {
        if let Some(scope) = scope_if_long(batch).filter(|_| batch.time_unix_ms <= applied_ms) {
            self.0.send_replace(Some((position, scope)));
        }
    }

    /// Whether the entry at a read index is announced.
    pub(crate) fn is_at(&self, index: Option<Position>) -> bool {
        self.0.borrow().is_some_and(|(position, _)| Some(position) == index)
    }

    /// Waits until the entry at a read index is announced, which may never happen. Returns whether a reader of a given scope may
    /// pass it. A reader without a scope may read anything.
    pub(crate) async fn at(&self, index: Option<Position>) -> impl Fn(Option<ScopeId>) -> bool + use<> {
        let is_there = |long: &Option<(Position, _)>| long.is_some_and(|(position, _)| Some(position) == index);
        let long = self.0.subscribe().wait_for(is_there).await.ok().and_then(|long| *long);
        let Some((_, writer)) = long else { return pending().await };
        move |reader| reader.is_some_and(|reader| reader != writer)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use state::{
        command::{Condition, Mode, Write, Writes},
        kv::Key,
    };

    use super::*;

    #[test]
    fn only_another_scope_passes_only_a_long_entry_that_keeps_the_time() {
        let delete = Write::Delete { key: Key::new("k", 1).unwrap(), condition: Condition::Always };
        let long = Command::Writes(Writes::of_root(vec![delete; 10_000], Mode::Plain));
        let (other, position) = (Some(ScopeId(uuid::Uuid::max())), |index| Position { term: 1, index });
        let passes = |commands: usize, time_unix_ms, index, reader| {
            let entry = LongEntry::default();
            entry.announce(position(5), &Batch { time_unix_ms, commands: vec![long.clone(); commands] }, 100);
            entry.at(Some(position(index))).now_or_never().is_some_and(|passes| passes(reader))
        };
        assert!(passes(1, 100, 5, other));
        assert!(!passes(1, 100, 5, Some(ScopeId::ROOT)) && !passes(1, 100, 5, None));
        assert!(!passes(1, 101, 5, other), "the entry may expire the reader's keys");
        assert!(!passes(1, 100, 6, other) && !passes(2, 100, 5, other));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_a_long_message_is_encoded() {
        let encoding = tokio::spawn(async {
            let (beat, heard) = std::sync::mpsc::channel();
            tokio::spawn(async move { beat.send(()) });
            beside_heartbeats(LONG_COST_BYTES, || heard.recv_timeout(std::time::Duration::from_secs(60)))
        });
        encoding.await.unwrap().unwrap();
    }
}
