//! The durable engine of the values group: an LSM tree with its memtables.
//!
//! 1. A transaction changes the *active* layer, a memtable in which deletions are tombstones. It never waits for a disk
//!    write, because the Raft log is the write-ahead log and is replayed after a crash.
//! 2. A checkpoint *freezes* the active layer between two transactions, and puts an empty layer on top.
//! 3. Once its caller has approved the frozen state, the checkpoint writes the frozen rows as one sorted run of the LSM
//!    tree (`lsm.rs`). Readers and the writer continue meanwhile.
//! 4. It publishes the new levels and drops the frozen layer.
//! 5. A view is the active layer, the frozen layer and the levels, published together. A read searches them in that
//!    order, and a scan merges them.
//! 6. Compaction merges runs in the background. A checkpoint waits for it only when it is far behind.
//!
//! If the disk is full, or the caller cancels or does not approve the checkpoint, it fails and the frozen rows are
//! merged back into the active layer. After any other error the node must stop, because the state of the disk after a
//! failed sync is unknown.

mod error;
mod layers;
mod lsm;
mod pace;
mod redb_reader;
mod transaction;

use std::{
    path::Path,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use arc_swap::ArcSwap;

#[cfg(any(test, feature = "testing"))]
pub use self::redb_reader::write_redb;
pub use self::{
    layers::DiskView,
    lsm::convert::conversion_bytes,
    transaction::{DiskSavepoint, DiskTransaction},
};
use self::{
    layers::{Layer, Layers},
    lsm::{
        Levels, Store,
        compaction::{self, Compaction},
        store::{Change, NewFiles},
        write::StagedFiles,
    },
    pace::Pace,
};
use crate::{
    engine::{Backlog, Engine, Error, Pause, Prefetched, Result, Row, Staged, Urgency},
    fs::Disk,
    movable_lock::MovableLock,
    volume::{Purpose, Volume},
};

/// The settings of a [`DiskEngine`].
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The size of the block cache. The in-memory layers are not counted against it.
    pub cache_bytes: usize,
}

impl Options {
    /// Whether `levels` is larger than the block cache. Only then are prefetching and a Bloom filter for the layers
    /// worth their cost.
    fn is_large(&self, levels: &Levels) -> bool {
        !levels.fits_into(self.cache_bytes as u64)
    }

    fn empty_layer_above(&self, levels: &Levels) -> Layer {
        if self.is_large(levels) { Layer::filtered() } else { Layer::default() }
    }
}

impl Default for Options {
    fn default() -> Self {
        Self { cache_bytes: 64 << 20 }
    }
}

/// Decides when compaction may load a long key, which can have megabytes.
pub trait MemoryGate: Send + Sync {
    /// Blocks until the process has room for `bytes` more, and then calls `allocate`. The wait must be bounded.
    fn pass(&self, bytes: usize, allocate: &mut dyn FnMut());
}

/// A durable ordered map. Only one engine may use a directory: two would delete each other's files.
#[derive(Debug)]
pub struct DiskEngine {
    store: Store,
    options: Options,
    published: ArcSwap<Layers>,
    writer: MovableLock,
    /// Held during a checkpoint or a replacement of the whole content.
    checkpointer: Arc<MovableLock>,
    /// Held while new levels are committed and published. Lock it before `writer`.
    installer: Mutex<()>,
    compaction: Compaction,
    /// The bytes of keys and values that the running checkpoint has written.
    written_bytes: AtomicU64,
}

impl DiskEngine {
    /// Opens the store in `dir` at its last checkpoint, or creates an empty one. The caller must sync the parent
    /// directory of `dir`.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path, options: Options) -> Result<Self> {
        disk.create_dir(dir).map_err(error::refused("create", dir))?;
        Self::open_on(Volume::new(disk, dir), dir, options)
    }

    /// As [`DiskEngine::open`], for a store that shares its volume.
    pub fn open_on(volume: Arc<Volume>, dir: &Path, options: Options) -> Result<Self> {
        let (store, levels) = Store::open(volume, dir, options.cache_bytes)?;
        let levels = Arc::new(levels);
        Ok(Self {
            compaction: Compaction::new(levels.clone())?,
            store,
            options,
            published: ArcSwap::from_pointee(Layers {
                active: options.empty_layer_above(&levels),
                frozen: None,
                levels,
            }),
            writer: MovableLock::default(),
            checkpointer: Arc::default(),
            installer: Mutex::default(),
            written_bytes: AtomicU64::new(0),
        })
    }

    /// Says whether the release with data directory 14 must be able to open what is written from now on. Deletes and compaction then
    /// need more disk space.
    pub fn keep_format_14(&self, is_kept: bool) {
        self.store.has_format_14.store(is_kept, Relaxed);
    }

    /// The memory that the block cache uses now.
    pub fn cached_bytes(&self) -> usize {
        self.store.cache.bytes()
    }

    /// Bounds the block cache below [`Options::cache_bytes`], and frees the blocks beyond that.
    pub fn limit_cache(&self, bytes: usize) {
        self.store.cache.limit(bytes);
    }

    /// Makes compaction ask `gate` from now on. Only the first call has an effect.
    pub fn gate_compaction(&self, gate: Arc<dyn MemoryGate>) {
        self.store.cache.gate.get_or_init(|| gate);
    }

    /// Freezes the active layer for a checkpoint and returns it. Returns `None` if the layer is empty.
    fn freeze(&self) -> Option<Layer> {
        let active = self.options.empty_layer_above(&self.published.load().levels);
        let _guard = self.writer.take();
        let now = self.published.load();
        if now.active.is_empty() {
            return None;
        }
        let frozen = now.active.clone();
        self.written_bytes.store(0, Relaxed);
        let layers = Layers { active, frozen: Some(frozen.clone()), levels: now.levels.clone() };
        self.published.store(Arc::new(layers));
        Some(frozen)
    }

    /// Undoes `freeze` after a failed checkpoint, by merging the frozen and active layers into a new active layer.
    fn thaw(&self) {
        let _guard = self.writer.take();
        let now = self.published.load();
        let mut active = now.frozen.clone().unwrap_or_default();
        now.active.ranges_from(&[]).iter().for_each(|(start, end)| active.remove_range(start, end));
        for (key, change) in now.active.changes() {
            active.set(&key, change.as_deref());
        }
        self.published.store(Arc::new(Layers { active, frozen: None, levels: now.levels.clone() }));
    }

    /// Makes a change of the LSM tree durable, and publishes it together with the in-memory layers that `above`
    /// returns. Returns `None` and changes nothing if the change no longer applies to the current levels.
    fn install(
        &self,
        Change { mut files, apply }: Change,
        above: impl FnOnce(&Layers) -> (Layer, Option<Layer>),
    ) -> Result<Option<Arc<Levels>>> {
        self.publish(&mut files, apply, above)
    }

    /// As [`DiskEngine::install`], but the caller keeps the `files` after a failure, and can try again.
    fn publish(
        &self,
        files: &mut NewFiles,
        apply: impl FnOnce(&Levels) -> Option<Levels>,
        above: impl FnOnce(&Layers) -> (Layer, Option<Layer>),
    ) -> Result<Option<Arc<Levels>>> {
        let _one_at_a_time = self.installer.lock().unwrap_or_else(PoisonError::into_inner);
        let former = self.published.load().levels.clone();
        let Some(levels) = apply(&former).map(Arc::new) else { return Ok(None) };
        self.store.commit(&former, &levels, files)?;
        self.store.volume.note(|balance| balance.excess_runs = compaction::excess_runs(&levels));
        let _guard = self.writer.take();
        let (active, frozen) = above(&self.published.load());
        self.published.store(Arc::new(Layers { active, frozen, levels: levels.clone() }));
        Ok(Some(levels))
    }

    fn is_compaction_overdue(&self) -> bool {
        compaction::is_overdue(&self.published.load().levels)
    }

    /// Compaction is not throttled while checkpoints or writes may have to wait for it.
    fn urgency(&self) -> Urgency {
        if self.store.volume.balance().is_short() || self.is_compaction_overdue() {
            Urgency::High
        } else {
            Urgency::Low
        }
    }

    /// Writes the frozen layer as a new run, and publishes the result.
    fn write(&self, frozen: &Layer, below: &Levels, pace: &mut Pace<'_>) -> Result<Arc<Levels>> {
        let change = self.store.write_layer(frozen, below, &self.written_bytes, pace)?;
        let levels = self.install(change, |now| (now.active.clone(), None))?;
        Ok(levels.expect("a run can always be put on top"))
    }
}

impl Engine for DiskEngine {
    type View = DiskView;
    type Transaction<'a> = DiskTransaction<'a>;

    fn view(&self) -> DiskView {
        DiskView(self.published.load_full())
    }

    fn begin(&self) -> DiskTransaction<'_> {
        DiskTransaction::new(self, self.writer.take(), None)
    }

    fn begin_with(&self, ahead: Prefetched<DiskView>) -> DiskTransaction<'_> {
        DiskTransaction::new(self, self.writer.take(), Some(ahead))
    }

    fn replace<E: From<Error>>(
        &self,
        rows: impl Iterator<Item = std::result::Result<Row, E>>,
    ) -> std::result::Result<(), E> {
        Ok(self.adopt(Staged::new(self.store.write_all(Purpose::Store, rows)?))?)
    }

    fn stage<E: From<Error>>(
        &self,
        rows: impl Iterator<Item = std::result::Result<Row, E>>,
    ) -> std::result::Result<Staged, E> {
        self.store.write_all(Purpose::Snapshot, rows).map(Staged::new)
    }

    fn adopt(&self, rows: Staged) -> Result<()> {
        let _one_at_a_time = self.checkpointer.take();
        let StagedFiles { levels, files } = rows.content();
        let files = &mut files.lock().unwrap_or_else(PoisonError::into_inner);
        let published = self.publish(files, |_| Some(levels.clone()), |_| (Layer::default(), None));
        published.map(drop).inspect_err(|_| self.store.keep_maybe_listed())
    }

    fn volume(&self) -> Option<&Arc<Volume>> {
        Some(&self.store.volume)
    }

    fn measure(&self, pause: Pause<'_>) -> Result<(DiskView, u64)> {
        let levels = || self.published.load().levels.clone();
        let (levels, live_bytes) = self.compaction.measure(levels, &mut Pace::new(pause, &|| self.urgency()))?;
        Ok((DiskView(Arc::new(durable(levels))), live_bytes))
    }

    fn checkpoint_when(&self, ready: impl FnOnce(&DiskView) -> Result<()>, pause: Pause<'_>) -> Result<DiskView> {
        let _one_at_a_time = self.checkpointer.take();
        if self.is_compaction_overdue() {
            // Compacting first bounds the number of files. On a full disk the checkpoint proceeds anyway, because it
            // lets the log be purged.
            match self.compact(&mut *pause) {
                Ok(_) | Err(Error::DiskFull { .. }) => {}
                Err(fault) => return Err(fault),
            }
        }
        let Some(frozen) = self.freeze() else {
            return Ok(self.checkpointed());
        };
        let levels = self.published.load().levels.clone();
        let upcoming = Layers { active: Layer::default(), frozen: Some(frozen.clone()), levels: levels.clone() };
        let is_ready = ready(&DiskView(Arc::new(upcoming)));
        // Do not throttle while another thread waits for the lock: it may be installing a snapshot or shutting down.
        let urgency = || if self.checkpointer.is_awaited() { Urgency::High } else { Urgency::Low };
        let mut pace = Pace::new(pause, &urgency);
        match is_ready.and_then(|()| self.write(&frozen, &levels, &mut pace)) {
            Ok(levels) => {
                frozen.free(&mut || pace.pause());
                Ok(DiskView(Arc::new(durable(levels))))
            }
            Err(error) => {
                self.thaw();
                Err(error)
            }
        }
    }

    fn checkpointed(&self) -> DiskView {
        DiskView(Arc::new(durable(self.published.load().levels.clone())))
    }

    fn compact(&self, pause: Pause<'_>) -> Result<bool> {
        let levels = || self.published.load().levels.clone();
        let install = |change| self.install(change, |now| (now.active.clone(), now.frozen.clone()));
        let is_late = compaction::is_late(&levels());
        let urgency = || if is_late { Urgency::High } else { self.urgency() };
        match self.compaction.step(&self.store, levels, install, &mut Pace::new(pause, &urgency)) {
            Err(Error::Cancelled) => Ok(false),
            done => done,
        }
    }

    fn scrub(&self, pause: Pause<'_>) -> Result<()> {
        self.compaction.begin_scrub();
        while self.compaction.is_scrubbing() {
            // Another caller's step may have ended the scrub.
            if !self.compact(&mut *pause)? && self.compaction.is_scrubbing() {
                let is_cancelled = !pause(Urgency::High);
                return Err(if is_cancelled {
                    Error::Cancelled
                } else {
                    Error::DiskFull { path: "a scrub".to_owned() }
                });
            }
        }
        Ok(())
    }

    fn has_replaced_files(&self) -> bool {
        self.compaction.has_replaced_files()
    }

    fn backlog(&self) -> Backlog {
        let now = self.published.load();
        let frozen_bytes = now.frozen.as_ref().map_or(0, Layer::bytes);
        let written_bytes = self.written_bytes.load(Relaxed).min(frozen_bytes);
        Backlog { active_bytes: now.active.bytes(), frozen_bytes, written_bytes }
    }
}

/// Returns layers that consist of `levels` alone, with nothing in memory.
fn durable(levels: Arc<Levels>) -> Layers {
    Layers { active: Layer::default(), frozen: None, levels }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::mpsc,
        thread,
        time::{Duration, Instant},
    };

    use super::*;
    use crate::{
        engine::{Read, Transaction},
        fs::faulty::FaultyDisk,
        memory::MemoryEngine,
    };

    #[test]
    fn a_checkpoint_that_is_waited_for_is_urgent() {
        let engine = DiskEngine::open(Arc::new(FaultyDisk::new()), Path::new("/store"), Options::default()).unwrap();
        let mut transaction = engine.begin();
        (0..1_000_u32).for_each(|number| transaction.put(&number.to_be_bytes(), b"old"));
        transaction.commit().unwrap();
        let mut urgencies = Vec::new();
        let (has_begun, begins) = mpsc::channel();
        let pause = |urgency| {
            urgencies.push(urgency);
            let _ = has_begun.send(());
            let until = Instant::now() + Duration::from_secs(30);
            while !engine.checkpointer.is_awaited() && urgencies.len() < 30 {
                assert!(Instant::now() < until, "nobody waits");
                thread::yield_now();
            }
            true
        };
        thread::scope(|scope| {
            let checkpoint = scope.spawn(|| engine.checkpoint_when(|_| Ok(()), &mut { pause }));
            begins.recv().unwrap();
            engine.replace(std::iter::once(Ok::<_, Error>((b"key"[..].into(), b"new"[..].into())))).unwrap();
            checkpoint.join().unwrap().unwrap();
        });
        assert_eq!(urgencies[0], Urgency::Low);
        assert!(urgencies.len() > 30 && urgencies[1..].iter().all(|urgency| *urgency == Urgency::High));
        assert_eq!(engine.view().get(b"key").unwrap().as_deref(), Some(&b"new"[..]));
        assert_eq!(engine.view().get(&7_u32.to_be_bytes()).unwrap(), None);
    }

    /// The prefetched rows differ from the stored ones, so the result shows which of the two a transaction reads.
    #[test]
    fn rows_looked_up_ahead_count_until_they_are_changed_or_another_checkpoint_has_been_made() {
        let engine = DiskEngine::open(Arc::new(FaultyDisk::new()), Path::new("/store"), Options::default()).unwrap();
        let put = |key: &[u8], value: &[u8]| {
            let mut transaction = engine.begin();
            transaction.put(key, value);
            transaction.commit().unwrap();
        };
        let lying = MemoryEngine::new();
        let mut lies = lying.begin();
        ["kept", "changed", "removed"].iter().for_each(|key| lies.put(key.as_bytes(), b"ahead"));
        lies.commit().unwrap();
        let ahead = || {
            let keys = ["kept", "changed", "removed", "none"].map(|key| key.as_bytes().to_vec());
            Prefetched::look_up(lying.view(), keys.into_iter(), 1_000).unwrap().seen_in(engine.checkpointed())
        };
        let found = |ahead: Prefetched<DiskView>| {
            let transaction = engine.begin_with(ahead);
            ["kept", "changed", "removed", "none"].map(|key| {
                let value = transaction.get(key.as_bytes()).unwrap();
                value.map(|value| String::from_utf8(value.to_vec()).unwrap())
            })
        };
        let some = |value: &str| Some(value.to_owned());
        put(b"kept", b"there");
        put(b"removed", b"there");
        engine.checkpoint().unwrap();
        put(b"changed", b"later");
        let mut transaction = engine.begin();
        transaction.delete(b"removed");
        transaction.commit().unwrap();
        let before = ahead();
        assert_eq!(found(ahead()), [some("ahead"), some("later"), None, None]);
        engine.checkpoint().unwrap();
        assert_eq!(found(before), [some("there"), some("later"), None, None]);
        put(b"beside", b"1");
        let not_durable =
            Prefetched::look_up(lying.view(), [b"kept".to_vec()].into_iter(), 1_000).unwrap().seen_in(engine.view());
        assert_eq!(found(not_durable), [some("there"), some("later"), None, None]);
    }

    #[test]
    fn each_key_is_looked_up_once_and_only_within_the_byte_limit() {
        let engine = MemoryEngine::new();
        let mut transaction = engine.begin();
        transaction.put(b"long", &[7; 100]);
        transaction.commit().unwrap();
        let found = |bytes_max| {
            let keys = ["none", "long", "none", "long", "last"].map(|key| key.as_bytes().to_vec());
            let ahead = Prefetched::look_up(engine.checkpointed(), keys.into_iter(), bytes_max).unwrap();
            ["none", "long", "last"]
                .map(|key| ahead.get(key.as_bytes()).map(|value| value.as_ref().map(|value| value.len())))
        };
        assert_eq!(found(3), [None, None, None]);
        assert_eq!(found(107), [Some(None), None, None]);
        assert_eq!(found(108), [Some(None), Some(Some(100)), None]);
        assert_eq!(found(112), [Some(None), Some(Some(100)), Some(None)]);
    }
}
