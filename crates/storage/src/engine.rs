//! What every engine promises: an ordered map of byte strings that changes in whole transactions.
//!
//! 1. One writer at a time calls [`Engine::begin`], reads and writes through the [`Transaction`], and
//!    [commits](Transaction::commit): from then on every new [`View`] shows all of it, none before.
//! 2. Any number of readers call [`Engine::view`]: a view is a consistent picture that never changes, costs
//!    no lock, and never makes the writer wait.
//! 3. What a commit means for durability is the engine's own: nothing for [`crate::memory`], the next
//!    checkpoint for [`crate::disk`], since the Raft log is the write-ahead log.

use std::{sync::Arc, task::Poll};

use crate::prefetch::Prefetched;

/// A row's key or value: immutable and shared, so that a view costs no copies.
pub type Bytes = Arc<[u8]>;

/// A row as scans yield it.
pub type Row = (Bytes, Bytes);

/// Errors of an engine. But for [`Error::DiskFull`] and [`Error::GivenUp`] they are faults: the node must stop rather than go
/// on with them.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The operating system failed a file operation.
    #[error("{what} {path}: {source}")]
    Io {
        /// What was being done, as a phrase that reads before the path: `read`, `write to`.
        what: &'static str,
        /// The file it was done to.
        path: String,
        /// The operating system's own error.
        source: std::io::Error,
    },
    /// There is no room on the disk. Nothing was changed, and trying again later is safe.
    #[error("no space left on the disk for {path}")]
    DiskFull {
        /// The file that could not grow.
        path: String,
    },
    /// The file's content is not what was written to it.
    #[error("{path} is damaged: {detail}")]
    Corrupt {
        /// The damaged file.
        path: String,
        /// What was found, and where.
        detail: String,
    },
    /// A [`Pause`] has ended the work. Nothing was changed.
    #[error("the work was given up")]
    GivenUp,
}

/// The result of an engine's operation.
pub type Result<T> = std::result::Result<T, Error>;

/// The rows with `start <= key < end`; an absent `end` is the end of the map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    /// The first key that may be part of the range.
    pub start: Bytes,
    /// The first key behind the range.
    pub end: Option<Bytes>,
}

impl KeyRange {
    /// All keys that begin with `prefix`.
    pub fn prefix(prefix: &[u8]) -> Self {
        Self { start: prefix.into(), end: successor(prefix).map(Into::into) }
    }

    /// The keys that begin with `prefix` and are greater than `after`.
    pub fn prefix_after(prefix: &[u8], after: &[u8]) -> Self {
        let mut first: Vec<u8> = after.to_vec();
        first.push(0); // the least key greater than `after`
        let start = if first.as_slice() < prefix { prefix.into() } else { first.into() };
        Self { start, end: successor(prefix).map(Into::into) }
    }

    /// Whether no key can lie in the range.
    pub fn is_empty(&self) -> bool {
        self.end.as_ref().is_some_and(|end| *end <= self.start)
    }
}

/// The least key greater than every key that begins with `prefix`; none when there is no such key.
fn successor(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

/// What an engine holds that no checkpoint has made durable, in bytes of keys and values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// What was changed since the last checkpoint began: for the next one.
    pub active_bytes: u64,
    /// What a checkpoint is writing, and what the memory holds until that ends.
    pub frozen_bytes: u64,
    /// Of [`Backlog::frozen_bytes`], what is written by now.
    pub written_bytes: u64,
}

/// Reading, from a [`View`] or from inside a [`Transaction`].
pub trait Read {
    /// The value at `key`.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>>;

    /// The rows of `range`, in ascending byte order of the key. Lazy: a row costs when it is taken.
    fn scan(&self, range: KeyRange) -> impl Iterator<Item = Result<Row>> + Send + '_;
}

/// A consistent picture of the whole map, at the commit that was the last when it was taken.
pub trait View: Read + Clone + Send + Sync + 'static {
    /// As [`Read::get`], but where that would wait for the disk, this only begins to read. So the disk can work on many
    /// keys at once. A later [`Read::get`] finds the value.
    fn poll_get(&self, key: &[u8]) -> Result<Poll<Option<Bytes>>> {
        self.get(key).map(Poll::Ready)
    }

    /// The keys of `range` in ascending order, without the first `offset`, which cost less than those that are taken. An error
    /// among them is not passed over. Long values are not read, but for those that earlier versions wrote.
    fn keys(&self, range: KeyRange, offset: u64) -> impl Iterator<Item = Result<Bytes>> + Send + '_;
}

/// The one writer's changes, not yet seen by any view. Dropping it discards them.
pub trait Transaction: Read + Send {
    /// A point to come back to with [`Transaction::rollback`].
    type Savepoint;

    /// Tells of keys that are going to be read. An engine may look them up together, and keep up to `bytes_max` of them.
    fn prefetch(&mut self, keys: impl Iterator<Item = Vec<u8>>, bytes_max: usize) -> Result<()> {
        let _ = (keys, bytes_max);
        Ok(())
    }

    /// Sets `key` to `value`. Both are copied to where they belong, as a rule into memory that is there already.
    fn put(&mut self, key: &[u8], value: &[u8]);

    /// Sets `keys`, which ascend, to the empty value, as the rows of an index have it. Costs little where they lie side by side.
    fn put_empty_run<K: AsRef<[u8]>>(&mut self, keys: &[K]) {
        keys.iter().for_each(|key| self.put(key.as_ref(), &[]));
    }

    /// Removes `key`; no change when it is absent.
    fn delete(&mut self, key: &[u8]);

    /// Removes `keys`, which ascend. Costs little where they lie side by side.
    fn delete_run<K: AsRef<[u8]>>(&mut self, keys: &[K]) {
        keys.iter().for_each(|key| self.delete(key.as_ref()));
    }

    /// Remembers the transaction as it is now. Cheap, whatever its size.
    fn savepoint(&self) -> Self::Savepoint;

    /// Undoes all that was done since `savepoint`.
    fn rollback(&mut self, savepoint: Self::Savepoint);

    /// Makes all changes visible at once.
    fn commit(self) -> Result<()>;
}

/// Whether work may take its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// It may.
    Low,
    /// It is late, or somebody waits for its end.
    High,
}

/// What long work calls between its pieces, when neither the writer nor a reader waits for it. It may block for a while, to
/// let others go first. Once it answers false, the work is given up, and changes nothing.
pub type Pause<'a> = &'a mut dyn FnMut(Urgency) -> bool;

/// An ordered map with one writer and any number of readers.
pub trait Engine: Send + Sync + 'static {
    /// What a reader holds.
    type View: View;
    /// What the writer holds.
    type Transaction<'a>: Transaction
    where
        Self: 'a;

    /// A picture of the map as the last commit left it.
    fn view(&self) -> Self::View;

    /// Begins the one transaction. Waits while another is open.
    fn begin(&self) -> Self::Transaction<'_>;

    /// As [`Engine::begin`], with rows that were looked up ahead. Stale ones are ignored. So are all by an engine in
    /// which nothing takes long to look up.
    fn begin_with(&self, ahead: Prefetched<Self::View>) -> Self::Transaction<'_> {
        drop(ahead);
        self.begin()
    }

    /// Replaces the whole map, atomically: after an error the map is as before. A durable engine returns when
    /// the new content is durable. `rows` come in ascending order of their keys; its error type is the caller's.
    fn replace<E: From<Error>>(
        &self,
        rows: impl Iterator<Item = std::result::Result<Row, E>>,
    ) -> std::result::Result<(), E>;

    /// Makes durable what is committed now, and returns a view of exactly that. Blocks for as long as the disk
    /// needs; the writer and the readers go on meanwhile. One runs at a time; a second caller waits for the first.
    /// After [`Error::DiskFull`] the engine goes on as before and it may be tried again. An engine without a disk
    /// answers its newest view.
    fn checkpoint(&self) -> Result<Self::View> {
        self.checkpoint_when(|_| Ok(()), &mut |_| true)
    }

    /// As [`Engine::checkpoint`], with pauses. First it shows `ready` what is going to be durable, when anything is, and waits
    /// for it. After an error of `ready` nothing is durable that was not, and the engine goes on as before.
    fn checkpoint_when(&self, ready: impl FnOnce(&Self::View) -> Result<()>, pause: Pause<'_>) -> Result<Self::View>;

    /// What the last checkpoint made durable: what a restart would find. Does not block.
    fn checkpointed(&self) -> Self::View;

    /// Does one step of what keeps the durable rows small and quick to read, if any is due. Answers whether it did. Readers,
    /// the writer and checkpoints go on meanwhile. After [`Error::DiskFull`] it may be tried again.
    fn compact(&self, pause: Pause<'_>) -> Result<bool> {
        let _ = pause;
        Ok(false)
    }

    /// Whether compaction has replaced files that still take room. [`Engine::compact`] frees them once no view needs them.
    fn has_replaced_files(&self) -> bool {
        false
    }

    /// What waits for the disk: nothing, for an engine without one.
    fn backlog(&self) -> Backlog;

    /// How much that is.
    fn dirty_bytes(&self) -> u64 {
        let Backlog { active_bytes, frozen_bytes, written_bytes: _ } = self.backlog();
        active_bytes + frozen_bytes
    }
}
