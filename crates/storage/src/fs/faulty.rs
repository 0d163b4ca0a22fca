//! An in-memory disk for tests. It crashes, tears writes, fails and fills up only on request.
//!
//! 1. A write is visible immediately. It survives a [`crash`](FaultyDisk::crash) only after `sync_data`. A creation,
//!    rename or removal survives only after `sync_dir`.
//! 2. [`FaultyDisk::crash_torn`] also keeps some unsynced changes, as a real disk may: any of the 512-byte sectors
//!    written, any change of length, and the first few creations, renames and removals.
//! 3. A failed sync loses the writes since the last sync, as on Linux. Their pages stay readable and are marked clean,
//!    so the next sync succeeds without writing them. A crash reveals the loss, as do [`FaultyDisk::drop_caches`] and
//!    [`File::drop_cache`]. Only a new write to such a page makes a sync write it.
//! 4. A direct write counts as a sync, of its own blocks alone.
//! 5. Handles that were open at a crash stop working, because a crashed process writes nothing more.

mod inode;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::Poll,
};

use self::inode::Inode;
use super::{BLOCK_BYTES, Disk, File};

/// An in-memory disk. Clones share the same disk.
#[derive(Clone, Debug, Default)]
pub struct FaultyDisk(Arc<Mutex<State>>);

#[derive(Clone, Debug, Default)]
struct State {
    names: BTreeMap<PathBuf, u64>,
    durable_names: BTreeMap<PathBuf, u64>,
    name_changes: Vec<NameChange>,
    dirs: BTreeSet<PathBuf>,
    inodes: BTreeMap<u64, Inode>,
    next_inode: u64,
    crashes: u64,
    operations: u64,
    failure: Option<(u64, ErrorKind)>,
    sync_failure: Option<(u64, ErrorKind)>,
    capacity_bytes: Option<u64>,
    copies_on_write: bool,
    keeps_caches: bool,
    syncs: u64,
    unsynced_bytes_most: u64,
}

/// A change of a directory that is not durable yet.
#[derive(Clone, Debug)]
enum NameChange {
    Set(PathBuf, u64),
    Remove(PathBuf),
}

impl NameChange {
    fn dir(&self) -> Option<&Path> {
        match self {
            Self::Set(path, _) | Self::Remove(path) => path.parent(),
        }
    }

    fn apply(self, names: &mut BTreeMap<PathBuf, u64>) {
        match self {
            Self::Set(path, inode) => names.insert(path, inode),
            Self::Remove(path) => names.remove(&path),
        };
    }
}

impl FaultyDisk {
    /// An empty disk without a limit.
    pub fn new() -> Self {
        Self::default()
    }

    /// Loses everything that was not synced, and every open handle.
    pub fn crash(&self) {
        self.lock().crash(None);
    }

    /// As [`FaultyDisk::crash`], but keeps a part of what was not synced, chosen by `seed`.
    pub fn crash_torn(&self, seed: u64) {
        self.lock().crash(Some(Dice(seed)));
    }

    /// Returns a separate disk with the content that [`FaultyDisk::crash_torn`] would leave on this one.
    pub fn copy_torn(&self, seed: u64) -> Self {
        let copy = Self(Arc::new(Mutex::new(self.lock().clone())));
        copy.crash_torn(seed);
        copy
    }

    /// Makes the operation with this number fail. See [`FaultyDisk::operations`].
    pub fn fail_at(&self, operation: u64, error: ErrorKind) {
        self.lock().failure = Some((operation, error));
    }

    /// Makes the first file sync with at least this number fail. See [`FaultyDisk::syncs`].
    pub fn fail_sync_at(&self, sync: u64, error: ErrorKind) {
        self.lock().sync_failure = Some((sync, error));
    }

    /// Evicts all clean pages, as the kernel does under memory pressure. Data that a failed sync lost is then no longer
    /// readable.
    pub fn drop_caches(&self) {
        self.lock().inodes.values_mut().for_each(Inode::drop_clean_pages);
    }

    /// From now on [`File::drop_cache`] does nothing, as on file systems with a cache of their own.
    pub fn keep_caches(&self) {
        self.lock().keeps_caches = true;
    }

    /// The number of operations started so far, which is also the number of the next one. Measuring disk space is no operation.
    pub fn operations(&self) -> u64 {
        self.lock().operations
    }

    /// Limits the disk to `bytes`, allocated in blocks of 4096. `None` removes the limit. Existing data is kept.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.lock().capacity_bytes = bytes;
    }

    /// Makes every write need new blocks, as on btrfs and ZFS. On a full disk, even a write to preallocated space then
    /// fails.
    pub fn copy_on_write(&self) {
        self.lock().copies_on_write = true;
    }

    /// The bytes in use, in whole blocks.
    pub fn used_bytes(&self) -> u64 {
        self.lock().used_bytes()
    }

    /// The number of file syncs so far, including failed ones. It is also the number of the next sync.
    pub fn syncs(&self) -> u64 {
        self.lock().syncs
    }

    /// The most bytes that were ever written to one file between two syncs.
    pub fn unsynced_bytes_most(&self) -> u64 {
        self.lock().unsynced_bytes_most
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts an operation, and fails it if [`FaultyDisk::fail_at`] chose it.
    fn begin(&self) -> io::Result<MutexGuard<'_, State>> {
        let mut state = self.lock();
        state.operations += 1;
        match state.failure {
            Some((at, error)) if at + 1 == state.operations => Err(error.into()),
            Some(_) | None => Ok(state),
        }
    }

    fn handle(&self, state: &mut State, number: u64) -> Arc<dyn File> {
        state.inodes.get_mut(&number).expect("a name leads to a file").handles += 1;
        Arc::new(FaultyFile { disk: self.clone(), number, born: state.crashes })
    }
}

impl Disk for FaultyDisk {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let mut state = self.begin()?;
        let number = *state.names.get(path).ok_or(ErrorKind::NotFound)?;
        Ok(self.handle(&mut state, number))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let mut state = self.begin()?;
        state.expect_dir(path.parent())?;
        if let Some(&number) = state.names.get(path) {
            state.inode(number).set_len(0);
            return Ok(self.handle(&mut state, number));
        }
        let number = state.next_inode;
        state.next_inode += 1;
        state.inodes.insert(number, Inode::default());
        state.change(NameChange::Set(path.to_owned(), number));
        Ok(self.handle(&mut state, number))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.begin()?;
        state.expect_dir(to.parent())?;
        let number = *state.names.get(from).ok_or(ErrorKind::NotFound)?;
        state.change(NameChange::Set(to.to_owned(), number));
        state.change(NameChange::Remove(from.to_owned()));
        state.forget_unused();
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.begin()?;
        if !state.names.contains_key(path) {
            return Err(ErrorKind::NotFound.into());
        }
        state.change(NameChange::Remove(path.to_owned()));
        state.forget_unused();
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let state = self.begin()?;
        state.expect_dir(Some(dir))?;
        let names = state.names.keys().filter(|path| path.parent() == Some(dir));
        Ok(names.filter_map(|path| Some(path.file_name()?.to_str()?.to_owned())).collect())
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.begin()?;
        state.dirs.extend(dir.ancestors().map(Path::to_owned));
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.begin()?;
        state.expect_dir(Some(dir))?;
        let changes = std::mem::take(&mut state.name_changes);
        for change in changes {
            if change.dir() == Some(dir) {
                change.apply(&mut state.durable_names);
            } else {
                state.name_changes.push(change);
            }
        }
        state.forget_unused();
        Ok(())
    }

    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        let state = self.lock();
        Ok(state.capacity_bytes.map_or(u64::MAX, |bytes| bytes.saturating_sub(state.used_bytes())))
    }
}

impl State {
    fn inode(&mut self, number: u64) -> &mut Inode {
        self.inodes.get_mut(&number).expect("an open file is kept")
    }

    fn expect_dir(&self, dir: Option<&Path>) -> io::Result<()> {
        if dir.is_some_and(|dir| self.dirs.contains(dir)) { Ok(()) } else { Err(ErrorKind::NotFound.into()) }
    }

    fn change(&mut self, change: NameChange) {
        change.clone().apply(&mut self.names);
        self.name_changes.push(change);
    }

    /// Drops the files that have no handle and no name, now or after a crash.
    fn forget_unused(&mut self) {
        let mut named: BTreeSet<u64> = self.names.values().chain(self.durable_names.values()).copied().collect();
        named.extend(self.name_changes.iter().filter_map(|change| match change {
            NameChange::Set(_, number) => Some(*number),
            NameChange::Remove(_) => None,
        }));
        self.inodes.retain(|number, inode| inode.handles > 0 || named.contains(number));
    }

    fn used_bytes(&self) -> u64 {
        let named: BTreeSet<u64> = self.names.values().copied().collect();
        let used = self.inodes.iter().filter(|(number, inode)| inode.handles > 0 || named.contains(number));
        used.map(|(_, inode)| inode.blocks() * BLOCK_BYTES).sum()
    }

    /// Allocates the blocks of `start..end` to a file, atomically.
    fn claim(&mut self, number: u64, start: u64, end: u64) -> io::Result<()> {
        let missing = self.inode(number).missing_blocks(start, end);
        self.expect_free_blocks(missing.len() as u64)?;
        self.inode(number).give_blocks(missing);
        Ok(())
    }

    fn expect_free_blocks(&self, blocks: u64) -> io::Result<()> {
        match self.capacity_bytes {
            Some(bytes) if blocks > 0 && self.used_bytes() + blocks * BLOCK_BYTES > bytes => {
                Err(ErrorKind::StorageFull.into())
            }
            Some(_) | None => Ok(()),
        }
    }

    fn crash(&mut self, mut dice: Option<Dice>) {
        self.crashes += 1;
        (self.failure, self.sync_failure) = (None, None);
        let changes = std::mem::take(&mut self.name_changes);
        let kept = dice.as_mut().map_or(0, |dice| dice.below(changes.len() as u64 + 1) as usize);
        for change in changes.into_iter().take(kept) {
            change.apply(&mut self.durable_names);
        }
        self.names = self.durable_names.clone();
        for inode in self.inodes.values_mut() {
            inode.crash(dice.as_mut());
        }
        self.forget_unused();
    }
}

#[derive(Debug)]
struct FaultyFile {
    disk: FaultyDisk,
    number: u64,
    born: u64,
}

impl FaultyFile {
    fn begin(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.disk.begin()?;
        if state.crashes == self.born { Ok(state) } else { Err(crashed()) }
    }

    /// Counts a sync, and either fails it or calls `persist`.
    fn sync(&self, persist: impl FnOnce(&mut Inode)) -> io::Result<()> {
        let begun = self.begin().map(drop);
        let mut state = self.disk.lock();
        if state.crashes != self.born {
            return Err(crashed());
        }
        let syncs = state.syncs;
        let failure = state.sync_failure.take_if(|(at, _)| *at <= syncs);
        state.syncs += 1;
        let synced = begun.and_then(|()| failure.map_or(Ok(()), |(_, error)| Err(error.into())));
        match synced {
            Ok(()) => persist(state.inode(self.number)),
            Err(_) => state.inode(self.number).fail_sync(),
        }
        synced
    }
}

fn crashed() -> io::Error {
    io::Error::other("the machine has crashed")
}

impl File for FaultyFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.begin()?.inode(self.number).content().len() as u64)
    }

    fn allocated_bytes(&self) -> io::Result<u64> {
        Ok(self.disk.lock().inodes.get(&self.number).map_or(0, Inode::blocks) * BLOCK_BYTES)
    }

    fn punch_hole(&self, offset: u64, bytes: u64) -> io::Result<()> {
        self.begin()?.inode(self.number).punch_hole(offset, bytes);
        Ok(())
    }

    fn has_name(&self) -> io::Result<bool> {
        Ok(self.begin()?.names.values().any(|number| *number == self.number))
    }

    fn read_exact_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        let mut state = self.begin()?;
        let content = state.inode(self.number).content();
        let start = usize::try_from(offset).map_err(|_| ErrorKind::UnexpectedEof)?;
        let end = start.checked_add(out.len()).ok_or(ErrorKind::UnexpectedEof)?;
        out.copy_from_slice(content.get(start..end).ok_or(ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    /// Simulates a page cache miss at every odd offset.
    fn poll_read_exact_at(&self, out: &mut [u8], offset: u64) -> io::Result<Poll<()>> {
        if offset.is_multiple_of(2) { self.read_exact_at(out, offset).map(Poll::Ready) } else { Ok(Poll::Pending) }
    }

    fn write_all_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.begin()?;
        if state.copies_on_write {
            state.expect_free_blocks(inode::pages(offset, data.len()).count() as u64)?;
        }
        state.claim(self.number, offset, offset + data.len() as u64)?;
        let unsynced_bytes = state.inode(self.number).write(data, offset);
        state.unsynced_bytes_most = state.unsynced_bytes_most.max(unsynced_bytes);
        Ok(())
    }

    fn write_direct_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        assert!((offset | data.len() as u64).is_multiple_of(BLOCK_BYTES), "a direct write has whole blocks");
        self.write_all_at(data, offset)?;
        self.sync(|inode| inode.sync_blocks(data, offset))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.begin()?.inode(self.number).set_len(len);
        Ok(())
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        let mut state = self.begin()?;
        state.claim(self.number, 0, len)?;
        let inode = state.inode(self.number);
        if (inode.content().len() as u64) < len {
            inode.set_len(len);
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.sync(Inode::sync)
    }

    fn drop_cache(&self) -> io::Result<()> {
        let mut state = self.begin()?;
        if !state.keeps_caches {
            state.inode(self.number).drop_clean_pages();
        }
        Ok(())
    }
}

impl Drop for FaultyFile {
    fn drop(&mut self) {
        let mut state = self.disk.lock();
        if state.crashes == self.born {
            state.inode(self.number).handles -= 1;
            state.forget_unused();
        }
    }
}

/// A small random generator (splitmix64), so that a seed reproduces a crash. The test kit's generator is not available,
/// because this crate depends on no other crate of the workspace.
#[derive(Debug)]
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn flip(&mut self) -> bool {
        self.below(2) == 0
    }
}
