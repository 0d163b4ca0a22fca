//! One process's access to a simulated disk. A crash ends the session, and the disk survives it.

use std::{
    io,
    path::Path,
    sync::{
        Arc, Condvar, Mutex, RwLock, RwLockReadGuard,
        atomic::{AtomicU64, Ordering},
    },
};

use storage::fs::{Disk, File, faulty::FaultyDisk};

/// A disk handle that a crash invalidates, and whose syncs can be failed or held.
#[derive(Clone, Debug)]
pub struct Session {
    disk: FaultyDisk,
    alive: Arc<RwLock<bool>>,
    fuse: Arc<Mutex<Option<Fuse>>>,
    operations: Arc<AtomicU64>,
    syncs: Arc<Syncs>,
}

/// A crash that is scheduled after a number of operations.
#[derive(Debug)]
struct Fuse {
    operations_left: u64,
    torn: Option<u64>,
}

#[derive(Debug, Default)]
struct Syncs {
    state: Mutex<SyncState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct SyncState {
    held: bool,
    fail: bool,
    begun: usize,
    direct_writes: usize,
    refuses_direct_writes: bool,
    holds_direct_writes: bool,
    /// The offsets of the direct writes that are held, in the order in which they began, and that of one which may complete.
    held_writes: Vec<u64>,
    completing: Option<u64>,
}

impl Session {
    pub fn new(disk: &FaultyDisk) -> Self {
        Self {
            disk: disk.clone(),
            alive: Arc::new(RwLock::new(true)),
            fuse: Arc::default(),
            operations: Arc::default(),
            syncs: Arc::default(),
        }
    }

    /// Returns a handle of the same session whose syncs are held separately, as if on a second disk of the machine.
    pub fn beside(&self) -> Self {
        Self { syncs: Arc::default(), ..self.clone() }
    }

    /// Simulates a power loss, regardless of what the process's threads are doing.
    pub fn crash(&self, torn: Option<u64>) {
        let mut alive = self.alive.write().unwrap();
        *alive = false;
        match torn {
            Some(seed) => self.disk.crash_torn(seed),
            None => self.disk.crash(),
        }
        self.syncs.state.lock().unwrap().holds_direct_writes = false;
        self.release_syncs();
    }

    /// Crashes instead of the operation that comes after `operations` more.
    pub fn crash_after(&self, operations: u64, torn: Option<u64>) {
        *self.fuse.lock().unwrap() = Some(Fuse { operations_left: operations, torn });
    }

    /// How many operations were begun.
    pub fn operations(&self) -> u64 {
        self.operations.load(Ordering::Relaxed)
    }

    pub fn has_crashed(&self) -> bool {
        !*self.alive.read().unwrap()
    }

    /// Blocks all syncs from now on.
    pub fn hold_syncs(&self) {
        self.syncs.state.lock().unwrap().held = true;
    }

    pub fn release_syncs(&self) {
        self.syncs.state.lock().unwrap().held = false;
        self.syncs.changed.notify_all();
    }

    pub fn fail_syncs(&self, fail: bool) {
        self.syncs.state.lock().unwrap().fail = fail;
    }

    /// How many syncs and direct writes have begun.
    pub fn syncs(&self) -> usize {
        self.syncs.state.lock().unwrap().begun
    }

    /// Blocks until a sync is held up.
    pub fn wait_for_held_sync(&self, syncs_before: usize) {
        let state = self.syncs.state.lock().unwrap();
        drop(self.syncs.changed.wait_while(state, |state| state.begun == syncs_before).unwrap());
    }

    /// Keeps each direct write in flight from now on, where a crash may tear or lose it.
    pub fn hold_direct_writes(&self) {
        self.syncs.state.lock().unwrap().holds_direct_writes = true;
    }

    pub fn held_writes(&self) -> Vec<u64> {
        self.syncs.state.lock().unwrap().held_writes.clone()
    }

    /// Lets the held write at `offset` become durable, and waits for that.
    pub fn complete_write(&self, offset: u64) {
        let mut state = self.syncs.state.lock().unwrap();
        state.completing = Some(offset);
        self.syncs.changed.notify_all();
        drop(self.syncs.changed.wait_while(state, |state| state.held_writes.contains(&offset)).unwrap());
    }

    pub fn refuse_direct_writes(&self) {
        self.syncs.state.lock().unwrap().refuses_direct_writes = true;
    }

    /// How many direct writes were tried.
    pub fn direct_writes(&self) -> usize {
        self.syncs.state.lock().unwrap().direct_writes
    }

    fn burn(&self) {
        self.operations.fetch_add(1, Ordering::Relaxed);
        let mut fuse = self.fuse.lock().unwrap();
        match &mut *fuse {
            Some(Fuse { operations_left: 0, torn }) => {
                let torn = *torn;
                *fuse = None;
                self.crash(torn);
            }
            Some(Fuse { operations_left, .. }) => *operations_left -= 1,
            None => {}
        }
    }

    fn living(&self) -> io::Result<RwLockReadGuard<'_, bool>> {
        self.burn();
        let alive = self.alive.read().unwrap();
        if *alive { Ok(alive) } else { Err(io::Error::other("the process was killed")) }
    }

    fn wrap(&self, file: Arc<dyn File>) -> Arc<dyn File> {
        Arc::new(SessionFile { session: self.clone(), file })
    }
}

impl Disk for Session {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let _alive = self.living()?;
        Ok(self.wrap(self.disk.open(path)?))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let _alive = self.living()?;
        Ok(self.wrap(self.disk.create(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let _alive = self.living()?;
        self.disk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let _alive = self.living()?;
        self.disk.remove(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let _alive = self.living()?;
        self.disk.list(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        let _alive = self.living()?;
        self.disk.create_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let _alive = self.living()?;
        self.disk.sync_dir(dir)
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        let _alive = self.living()?;
        self.disk.free_bytes(dir)
    }
}

#[derive(Debug)]
struct SessionFile {
    session: Session,
    file: Arc<dyn File>,
}

impl File for SessionFile {
    fn len(&self) -> io::Result<u64> {
        let _alive = self.session.living()?;
        self.file.len()
    }

    fn allocated_bytes(&self) -> io::Result<u64> {
        self.file.allocated_bytes()
    }

    fn punch_hole(&self, offset: u64, bytes: u64) -> io::Result<()> {
        let _alive = self.session.living()?;
        self.file.punch_hole(offset, bytes)
    }

    fn has_name(&self) -> io::Result<bool> {
        let _alive = self.session.living()?;
        self.file.has_name()
    }

    fn read_exact_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        let _alive = self.session.living()?;
        self.file.read_exact_at(out, offset)
    }

    fn write_all_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        let _alive = self.session.living()?;
        self.file.write_all_at(data, offset)
    }

    fn write_direct_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        let Syncs { state, changed } = &*self.session.syncs;
        state.lock().unwrap().direct_writes += 1;
        state.lock().unwrap().begun += 1;
        changed.notify_all();
        if state.lock().unwrap().refuses_direct_writes {
            return Err(io::ErrorKind::Unsupported.into());
        }
        self.write_all_at(data, offset)?;
        // Other writes may pass this one, even if none is held.
        std::thread::yield_now();
        state.lock().unwrap().held_writes.push(offset);
        let is_held = |state: &mut SyncState| state.holds_direct_writes && state.completing != Some(offset);
        changed.wait_while(state.lock().unwrap(), is_held).unwrap().completing.take_if(|it| *it == offset);
        let written = self.session.living().and_then(|_alive| self.file.write_direct_at(data, offset));
        state.lock().unwrap().held_writes.retain(|held| *held != offset);
        changed.notify_all();
        written
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let _alive = self.session.living()?;
        self.file.set_len(len)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        let _alive = self.session.living()?;
        self.file.allocate(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        {
            let mut state = self.session.syncs.state.lock().unwrap();
            state.begun += 1;
            self.session.syncs.changed.notify_all();
            let state = self.session.syncs.changed.wait_while(state, |state| state.held).unwrap();
            if state.fail {
                self.session.disk.fail_sync_at(self.session.disk.syncs(), io::ErrorKind::Other);
            }
        }
        let _alive = self.session.living()?;
        self.file.sync_data()
    }

    fn drop_cache(&self) -> io::Result<()> {
        let _alive = self.session.living()?;
        self.file.drop_cache()
    }
}
