//! Replays the log at startup: applies the committed entries that the state does not hold yet.
//!
//! After a crash these can be all entries since the last completed checkpoint began, and the node serves no requests
//! meanwhile. openraft would replay them in batches of 64 entries on a single thread. This module does it faster,
//! before openraft starts:
//!
//! 1. It reads larger pieces of the log.
//! 2. While one piece is applied, another thread reads the next and prefetches its rows, which is half of the work.

use std::{io, sync::Arc};

use openraft::storage::{RaftLogReader, RaftLogStorage};
use state::apply::Shared;
use storage::{Engine, Prefetched};

use crate::{
    apply::state_machine::{Machine, PREFETCH_BYTES_MAX},
    env::{self, Env},
    types::{Entry, TypeConfig, batch},
};

/// The most entries in one piece, which is a few thousand commands under load. The log's read limit also bounds a
/// piece's size.
const PIECE_ENTRIES_MAX: u64 = 256;

/// Statistics of a replay.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Replayed {
    /// The number of entries applied.
    pub(crate) entries: u64,
    /// The number of rows prefetched.
    pub(crate) rows_ahead: u64,
}

/// Applies the entries up to the last one that the log records as committed.
///
/// # Errors
/// If the log or the state cannot be read.
pub(crate) async fn replay<E: Engine, L: RaftLogStorage<TypeConfig>>(
    machine: &mut Machine<E>,
    log: &mut L,
    env: &Arc<dyn Env>,
) -> io::Result<Replayed> {
    let end = log.read_committed().await?.map_or(0, |committed| committed.index + 1);
    replay_before(end, machine, log, env).await
}

/// Applies the entries before index `end`.
///
/// # Errors
/// If the log or the state cannot be read.
pub(crate) async fn replay_before<E: Engine, L: RaftLogStorage<TypeConfig>>(
    end: u64,
    machine: &mut Machine<E>,
    log: &mut L,
    env: &Arc<dyn Env>,
) -> io::Result<Replayed> {
    let mut done = Replayed::default();
    let next = machine.applied().position.map_or(0, |applied| applied.index + 1);
    if next >= end {
        return Ok(done);
    }
    tracing::info!(first = next, last = end - 1, "re-applying what the log holds behind the last checkpoint");
    let log = Committed { reader: log.get_log_reader().await, next, end };
    let mut pieces = Pieces { log, shared: machine.shared(), env: env.clone() };
    let mut upcoming;
    (pieces, upcoming) = pieces.begin_next().await;
    while let Some((entries, ahead)) = upcoming? {
        done.entries += entries.len() as u64;
        done.rows_ahead += ahead.count() as u64;
        let begun = pieces.begin_next();
        let applied = machine.replay(entries, ahead);
        // Wait for the prefetching thread even after a fault, so that it does not use the store when it is opened
        // again.
        (pieces, upcoming) = begun.await;
        applied.map_err(io::Error::other)?;
    }
    tracing::info!(entries = done.entries, rows_ahead = done.rows_ahead, "re-applied");
    Ok(done)
}

/// Consecutive entries, with the rows that they change.
type Piece<E> = (Vec<Entry>, Prefetched<<E as Engine>::View>);

struct Pieces<R, E: Engine> {
    log: Committed<R>,
    shared: Shared<E>,
    env: Arc<dyn Env>,
}

impl<R: RaftLogReader<TypeConfig>, E: Engine> Pieces<R, E> {
    /// Starts reading the next piece on another thread immediately. The future yields `None` after the last piece.
    fn begin_next(mut self) -> impl Future<Output = (Self, io::Result<Option<Piece<E>>>)> {
        env::blocking(&*self.env.clone(), move || {
            let piece = self.next();
            (self, piece)
        })
    }

    fn next(&mut self) -> io::Result<Option<Piece<E>>> {
        let entries = env::block_on(&*self.env, self.log.read())?;
        if entries.is_empty() {
            return Ok(None);
        }
        let batches = entries.iter().filter_map(batch);
        let ahead = self.shared.prefetch_durable(batches, PREFETCH_BYTES_MAX).map_err(io::Error::other)?;
        Ok(Some((entries, ahead)))
    }
}

/// Reads the entries that the log records as committed.
struct Committed<R> {
    reader: R,
    next: u64,
    end: u64,
}

impl<R: RaftLogReader<TypeConfig>> Committed<R> {
    /// Returns the next entries, or an empty list at the end.
    async fn read(&mut self) -> io::Result<Vec<Entry>> {
        if self.next >= self.end {
            return Ok(Vec::new());
        }
        let end = self.end.min(self.next + PIECE_ENTRIES_MAX);
        let entries = self.reader.limited_get_log_entries(self.next, end).await?;
        let are_next = entries.iter().map(|entry| entry.log_id.index).eq((self.next..).take(entries.len()));
        if entries.is_empty() || !are_next {
            let detail =
                format!("of the entries from {} on, which the log says are committed, it lacks some", self.next);
            return Err(io::Error::new(io::ErrorKind::InvalidData, detail));
        }
        self.next += entries.len() as u64;
        Ok(entries)
    }
}

#[cfg(test)]
mod tests {
    use std::{fmt::Debug, ops::RangeBounds};

    use futures_util::stream;
    use openraft::{
        EntryPayload, OptionalSend,
        entry::RaftEntry as _,
        storage::{IOFlushed, RaftStateMachine},
    };
    use state::{
        command::{Batch, Command, Condition, Mode, Write, Writes},
        ids::{ApiKeyId, Position, ScopeId},
        kv::{Key, Value},
    };
    use storage::MemoryEngine;

    use super::*;
    use crate::{
        apply::state_machine::tests::machine,
        env::System,
        log::memory::MemoryLog,
        types::{Proposal, Vote, log_id},
    };

    fn id(index: u64) -> crate::types::LogId {
        log_id(Position { term: 1, index })
    }

    /// Sets one of 300 keys.
    fn set(index: u64) -> Entry {
        let write = Write::put(
            Key::new(format!("k{}", index % 300), 100).unwrap(),
            Value::new(format!("{index}"), 100).unwrap(),
            Condition::Always,
        );
        let (scope, api_key) = (ScopeId::ROOT, ApiKeyId::ROOT);
        let data =
            Writes { scope, api_key, control_index: 0, quota_bytes: None, writes: [write].into(), mode: Mode::Plain };
        let batch = Batch { time_unix_ms: 0, commands: vec![Command::Writes(data)] };
        Entry::new(id(index), EntryPayload::Normal(Proposal(Arc::new(batch))))
    }

    #[tokio::test]
    async fn it_comes_to_where_the_log_is_committed_and_no_further() {
        let entries = || (0..700).map(set);
        let env: Arc<dyn Env> = Arc::new(System::new());
        let mut log = MemoryLog::default();
        log.append(entries(), IOFlushed::noop()).await.unwrap();
        let mut machine_at_start = machine(MemoryEngine::new());
        let mut reapply = async |committed: Option<u64>| {
            log.save_committed(committed.map(id)).await.unwrap();
            replay(&mut machine_at_start, &mut log, &env).await.unwrap()
        };
        assert_eq!(reapply(None).await, Replayed::default());
        // The pieces have 256, 256 and 88 entries, and no piece writes a key twice.
        assert_eq!(reapply(Some(599)).await, Replayed { entries: 600, rows_ahead: 600 });
        assert_eq!(reapply(Some(599)).await, Replayed::default());
        assert_eq!(reapply(Some(3)).await, Replayed::default());
        let mut one_by_one = machine(MemoryEngine::new());
        one_by_one.apply(stream::iter(entries().take(600).map(|entry| Ok((entry, None))))).await.unwrap();
        assert_eq!(machine_at_start.applied(), one_by_one.applied());
    }

    /// A log that holds blank entries at these indexes.
    struct Holding(Vec<u64>);

    impl RaftLogReader<TypeConfig> for Holding {
        async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<Entry>>
        where
            R: RangeBounds<u64> + Clone + Debug + OptionalSend,
        {
            let indexes = self.0.iter().filter(|index| range.contains(index));
            Ok(indexes.map(|index| Entry::new(id(*index), EntryPayload::Blank)).collect())
        }

        async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
            unreachable!("votes are not re-applied")
        }
    }

    #[tokio::test]
    async fn a_log_that_lacks_what_it_says_is_committed_is_refused() {
        async fn read(held: &[u64]) -> Result<usize, String> {
            let mut log = Committed { reader: Holding(held.to_vec()), next: 5, end: 8 };
            log.read().await.map(|entries| entries.len()).map_err(|error| error.to_string())
        }
        assert_eq!(read(&[4, 5, 6, 7, 8]).await, Ok(3));
        for held in [&[][..], &[6, 7], &[5, 7], &[4]] {
            let refused = read(held).await.unwrap_err();
            assert!(refused.contains("from 5 on"), "{held:?}: {refused}");
        }
        let mut log = Committed { reader: Holding(vec![5, 6]), next: 5, end: 8 };
        assert_eq!(log.read().await.unwrap().len(), 2, "a piece may be short");
        assert!(log.read().await.is_err());
    }
}
