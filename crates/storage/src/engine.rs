//! The interface of a storage engine: an ordered map of byte strings that changes in atomic transactions.
//!
//! 1. One writer at a time calls [`Engine::begin`], reads and writes through the [`Transaction`], and
//!    [commits](Transaction::commit). Views taken after the commit show all of its changes, and earlier views show
//!    none.
//! 2. Any number of readers call [`Engine::view`]. A view is an immutable, consistent snapshot. It never waits for a
//!    transaction, and never blocks the writer.
//! 3. Durability depends on the engine. A commit is never durable in [`crate::memory`]. In [`crate::disk`] it becomes
//!    durable with the next checkpoint, and until then the Raft log is its write-ahead log.

use std::{any::Any, sync::Arc, task::Poll};

pub use self::{prefetch::Prefetched, snapshot::Snapshot};
pub use crate::keys::{Bytes, KeyRange};
use crate::{tree::Tree, volume::Volume};

mod prefetch;
mod snapshot;

/// A key and its value, as a scan yields them.
pub type Row = (Bytes, Bytes);

/// An engine error. All except [`Error::DiskFull`] and [`Error::Cancelled`] are faults, after which the node must stop.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The operating system failed a file operation.
    #[error("{what} {path}: {source}")]
    Io {
        /// The failed operation, as a phrase that precedes the path: `read`, `write to`.
        what: &'static str,
        /// The path of the file.
        path: String,
        /// The operating system's own error.
        source: std::io::Error,
    },
    /// The disk is full. Nothing was changed, and a later retry is safe.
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
        /// A description of the damage and its position.
        detail: String,
    },
    /// A [`Pause`] callback cancelled the checkpoint or compaction. Nothing was changed.
    #[error("the work was cancelled")]
    Cancelled,
}

/// The result of an engine's operation.
pub type Result<T> = std::result::Result<T, Error>;

/// The committed changes that no checkpoint has made durable yet, in bytes of keys and values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Changes since the last checkpoint began. The next checkpoint will write them.
    pub active_bytes: u64,
    /// Changes that the running checkpoint is writing. They stay in memory until it ends.
    pub frozen_bytes: u64,
    /// The part of [`Backlog::frozen_bytes`] that is already written.
    pub written_bytes: u64,
}

/// Reading, from a [`View`] or from inside a [`Transaction`].
pub trait Read {
    /// The value at `key`.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>>;

    /// Returns the rows of `range` in ascending byte order of their keys. Rows are read lazily.
    fn scan(&self, range: KeyRange) -> impl Iterator<Item = Result<Row>> + Send + '_;
}

/// A consistent snapshot of the whole map, as of the last commit before the view was taken.
pub trait View: Read + Clone + Send + Sync + 'static {
    /// Shows the value at `key` to `visit`, if there is one. Unlike [`Read::get`], it does not copy a short value.
    fn visit(&self, key: &[u8], visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        self.get(key).map(|value| value.iter().for_each(|value| visit(value)))
    }

    /// Fills `out` with the value at `key`, from `offset` on. Returns false if there is no value of that length. The cost need not
    /// depend on the rest of the value.
    fn read_part(&self, key: &[u8], offset: usize, out: &mut [u8]) -> Result<bool> {
        let mut is_read = false;
        self.visit(key, &mut |value| is_read = copy_part(value, offset, out)).map(|()| is_read)
    }

    /// A non-blocking [`Read::get`]. If the value is not in memory, this starts the disk read and returns `Pending`, so
    /// that the disk can work on many keys at once. A later [`Read::get`] returns the value. Reads of long values still block.
    fn poll_get(&self, key: &[u8]) -> Result<Poll<Option<Bytes>>> {
        self.get(key).map(Poll::Ready)
    }

    /// Returns the keys of `range` in ascending order, after skipping the first `offset`. Skipping a key is cheaper
    /// than returning it, and an error met while skipping is still reported. Long values are not read.
    fn keys(&self, range: KeyRange, offset: u64) -> impl Iterator<Item = Result<Bytes>> + Send + '_;
}

/// As [`View::read_part`], for a value in memory.
pub(crate) fn copy_part(value: &[u8], offset: usize, out: &mut [u8]) -> bool {
    value.get(offset..offset + out.len()).map(|part| out.copy_from_slice(part)).is_some()
}

/// A whole map that an engine has [staged](Engine::stage), in that engine's own form. Clones share it.
#[derive(Clone, Debug)]
pub struct Staged(Arc<dyn Any + Send + Sync>);

impl Staged {
    pub(crate) fn new(content: impl Any + Send + Sync) -> Self {
        Self(Arc::new(content))
    }

    pub(crate) fn content<T: Any>(&self) -> &T {
        self.0.downcast_ref().expect("an engine adopts only what it has staged")
    }
}

/// The writer's uncommitted changes, invisible to all views. Dropping the transaction discards them.
pub trait Transaction: Read + Send {
    /// A state of the transaction that [`Transaction::rollback`] can restore.
    type Savepoint;

    /// Announces keys that the transaction is about to read. The engine may read them together, and keep up to
    /// `bytes_max` of the results.
    fn prefetch(&mut self, keys: impl Iterator<Item = Vec<u8>>, bytes_max: usize) -> Result<()> {
        let _ = (keys, bytes_max);
        Ok(())
    }

    /// Sets `key` to `value`. Both are copied, usually into memory that is already allocated.
    fn put(&mut self, key: &[u8], value: &[u8]);

    /// Sets each of the ascending `keys` to the empty value, as in the rows of an index. Fast for adjacent keys.
    fn put_empty_sorted<K: AsRef<[u8]>>(&mut self, keys: &[K]) {
        keys.iter().for_each(|key| self.put(key.as_ref(), &[]));
    }

    /// Removes `key`; no change when it is absent.
    fn delete(&mut self, key: &[u8]);

    /// Removes each of the ascending `keys`. Fast for adjacent keys.
    fn delete_sorted<K: AsRef<[u8]>>(&mut self, keys: &[K]) {
        keys.iter().for_each(|key| self.delete(key.as_ref()));
    }

    /// As [`Transaction::delete_sorted`], if no other key lies between `start` and the last of `keys`. A durable engine deletes them as a range.
    fn delete_adjacent<K: AsRef<[u8]>>(&mut self, _start: &[u8], keys: &[K]) {
        self.delete_sorted(keys);
    }

    /// Removes all keys from `start` up to, but not including, `end`. A durable engine does not read them.
    fn delete_range(&mut self, start: &[u8], end: &[u8]) -> Result<()> {
        let rows = self.scan(KeyRange { start: start.into(), end: Some(end.into()) });
        let keys: Vec<Bytes> = rows.map(|row| Ok(row?.0)).collect::<Result<_>>()?;
        self.delete_sorted(&keys);
        Ok(())
    }

    /// Captures the current state of the transaction. The cost does not depend on the transaction's size.
    fn savepoint(&self) -> Self::Savepoint;

    /// Undoes all that was done since `savepoint`.
    fn rollback(&mut self, savepoint: Self::Savepoint);

    /// Makes all changes visible at once.
    fn commit(self) -> Result<()>;
}

/// Whether background work may be throttled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// The work may be slowed down in favour of requests.
    Low,
    /// The work has fallen behind, or another thread is waiting for it.
    High,
}

/// A callback that checkpoints and compaction call between steps, at points where neither the writer nor a reader waits
/// for them. It may block to throttle the work. If it returns false, the work is cancelled and changes nothing, unless
/// it has already processed its last row. In that case it completes.
pub type Pause<'a> = &'a mut dyn FnMut(Urgency) -> bool;

/// An ordered map with one writer and any number of readers.
pub trait Engine: Send + Sync + 'static {
    /// A reader's snapshot.
    type View: View;
    /// The writer's transaction.
    type Transaction<'a>: Transaction
    where
        Self: 'a;

    /// Returns a snapshot of the map as of the last commit.
    fn view(&self) -> Self::View;

    /// Begins a transaction. Blocks while another one is open.
    fn begin(&self) -> Self::Transaction<'_>;

    /// Like [`Engine::begin`], with prefetched rows. Stale rows are ignored. An engine with fast lookups ignores all of
    /// them.
    fn begin_with(&self, ahead: Prefetched<Self::View>) -> Self::Transaction<'_> {
        drop(ahead);
        self.begin()
    }

    /// Replaces the whole map atomically with `rows`, which must be in ascending key order. After an error the map is
    /// unchanged, but if the final sync failed, a restart may find the new content. A durable engine returns once the
    /// new content is durable.
    fn replace<E: From<Error>>(
        &self,
        rows: impl Iterator<Item = std::result::Result<Row, E>>,
    ) -> std::result::Result<(), E>;

    /// The first half of [`Engine::replace`]: builds the new content beside the present one, which stays in use.
    fn stage<E: From<Error>>(
        &self,
        rows: impl Iterator<Item = std::result::Result<Row, E>>,
    ) -> std::result::Result<Staged, E> {
        let mut tree = Tree::default();
        for row in rows {
            let (key, value) = row?;
            tree.insert(&key, Some(&value));
        }
        Ok(Staged::new(tree))
    }

    /// The second half, for rows that this engine has staged. The call may be retried after [`Error::DiskFull`].
    fn adopt(&self, rows: Staged) -> Result<()> {
        self.replace(rows.content::<Tree>().iter().filter_map(|(key, value)| Some(Ok((key, value?)))))
    }

    /// The ledger of the volume that holds the engine's files, if it has any.
    fn volume(&self) -> Option<&Arc<Volume>> {
        None
    }

    /// Returns a view of a recent checkpoint, and an estimate of the disk space that its rows take once they are compacted.
    fn measure(&self, pause: Pause<'_>) -> Result<(Self::View, u64)> {
        let _ = pause;
        Ok((self.checkpointed(), 0))
    }

    /// Makes everything committed so far durable, and returns a view of exactly that state.
    ///
    /// Blocks until the disk has finished, while the writer and the readers continue. Only one checkpoint runs at a
    /// time, so a second caller waits. After [`Error::DiskFull`] the engine keeps working, and the call may be retried.
    /// An engine without a disk returns its newest view.
    fn checkpoint(&self) -> Result<Self::View> {
        self.checkpoint_when(|_| Ok(()), &mut |_| true)
    }

    /// Like [`Engine::checkpoint`], throttled by `pause`. If there is anything to write, it first calls `ready` with
    /// the state that is about to become durable. If `ready` fails, nothing is written and the engine keeps working.
    fn checkpoint_when(&self, ready: impl FnOnce(&Self::View) -> Result<()>, pause: Pause<'_>) -> Result<Self::View>;

    /// Returns a view of the last checkpoint, which is the state that a restart would find. Does not block. An engine
    /// without a disk returns its newest view.
    fn checkpointed(&self) -> Self::View;

    /// The rows of [`Engine::checkpointed`], for a reader that takes long. No transaction may be open on this thread.
    fn snapshot(&self) -> Arc<dyn Snapshot> {
        Arc::new(self.checkpointed())
    }

    /// The memory of the rows that only memory holds.
    fn memory_bytes(&self) -> u64 {
        self.dirty_bytes()
    }

    /// Runs one compaction step if any is due, and returns whether it did. A cancelled step returns false. Readers, the
    /// writer and checkpoints continue meanwhile. The call may be retried after [`Error::DiskFull`].
    fn compact(&self, pause: Pause<'_>) -> Result<bool> {
        let _ = pause;
        Ok(false)
    }

    /// Compacts until no file holds a row that was deleted or overwritten before the last checkpoint. It fails with
    /// [`Error::DiskFull`] if the disk has no space for that, and may then be retried.
    fn scrub(&self, pause: Pause<'_>) -> Result<()> {
        let _ = pause;
        Ok(())
    }

    /// Whether files that compaction has replaced still use disk space, or a compaction step is running.
    /// [`Engine::compact`] frees them once no view needs them.
    fn has_replaced_files(&self) -> bool {
        false
    }

    /// Returns the changes that wait for a checkpoint. An engine without a disk has none.
    fn backlog(&self) -> Backlog;

    /// Returns the total size of the [`Backlog`].
    fn dirty_bytes(&self) -> u64 {
        let Backlog { active_bytes, frozen_bytes, written_bytes: _ } = self.backlog();
        active_bytes + frozen_bytes
    }
}
