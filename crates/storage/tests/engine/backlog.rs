//! Tests of the backlog that an engine reports during a checkpoint.

use std::{
    io,
    path::Path,
    sync::{Arc, Mutex, Weak},
};

use storage::{
    Backlog, DiskEngine, Engine, Error, Read, Transaction,
    disk::Options,
    fs::{Disk, File, faulty::FaultyDisk},
};

const ROWS: u32 = 20_000;
const ROW_BYTES: u64 = 4 + 100;

type Seen = Arc<Mutex<Vec<Backlog>>>;

/// Records the engine's backlog at each sync.
#[derive(Debug, Default)]
struct Watch {
    engine: Mutex<Weak<DiskEngine>>,
    seen: Seen,
}

impl Watch {
    fn look(&self) {
        let engine = self.engine.lock().unwrap().upgrade();
        self.seen.lock().unwrap().extend(engine.map(|engine| engine.backlog()));
    }
}

#[derive(Debug)]
struct WatchedDisk(FaultyDisk, Arc<Watch>);

#[derive(Debug)]
struct WatchedFile(Arc<dyn File>, Arc<Watch>);

impl Disk for WatchedDisk {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(WatchedFile(self.0.open(path)?, self.1.clone())))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(WatchedFile(self.0.create(path)?, self.1.clone())))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.remove(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.0.list(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.0.create_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.0.sync_dir(dir)
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.0.free_bytes(dir)
    }
}

impl File for WatchedFile {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn allocated_bytes(&self) -> io::Result<u64> {
        self.0.allocated_bytes()
    }

    fn punch_hole(&self, offset: u64, bytes: u64) -> io::Result<()> {
        self.0.punch_hole(offset, bytes)
    }

    fn has_name(&self) -> io::Result<bool> {
        self.0.has_name()
    }

    fn read_exact_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(out, offset)
    }

    fn write_all_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(data, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.0.allocate(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.1.look();
        self.0.sync_data()
    }

    fn drop_cache(&self) -> io::Result<()> {
        self.0.drop_cache()
    }
}

fn put(engine: &DiskEngine) {
    let mut transaction = engine.begin();
    for number in 0..ROWS {
        transaction.put(&number.to_be_bytes(), &[7; 100]);
    }
    transaction.commit().unwrap();
}

#[test]
fn a_checkpoint_tells_how_far_it_has_come() {
    let rows_bytes = u64::from(ROWS) * ROW_BYTES;
    let (disk, watch) = (FaultyDisk::new(), Arc::new(Watch::default()));
    let watched = Arc::new(WatchedDisk(disk.clone(), watch.clone()));
    let engine = DiskEngine::open(watched, Path::new("/store"), Options { cache_bytes: 1 << 20 }).unwrap();
    let engine = Arc::new(engine);
    *watch.engine.lock().unwrap() = Arc::downgrade(&engine);
    for round in 0..3 {
        put(&engine);
        assert_eq!(engine.backlog(), Backlog { active_bytes: rows_bytes, ..Backlog::default() });
        watch.seen.lock().unwrap().clear();
        engine.checkpoint().unwrap();
        assert_eq!(engine.backlog(), Backlog::default());

        let seen = watch.seen.lock().unwrap();
        let frozen = |seen: &Backlog| (seen.active_bytes, seen.frozen_bytes) == (0, rows_bytes);
        assert!(seen.iter().all(frozen), "{seen:?}");
        let written: Vec<u64> = seen.iter().map(|seen| seen.written_bytes).collect();
        assert!(written.is_sorted(), "{written:?}");
        assert!(written[0] < rows_bytes / 4 && *written.last().unwrap() == rows_bytes, "round {round}: {written:?}");
        let halfway = written.iter().filter(|bytes| (rows_bytes / 4..rows_bytes / 4 * 3).contains(*bytes)).count();
        assert!(halfway > 3, "round {round}: {written:?}");
    }

    // Write more than the disk has space for.
    let mut transaction = engine.begin();
    (0..40_u8).for_each(|number| transaction.put(&[number], &vec![7; 1 << 20]));
    transaction.commit().unwrap();
    let before = engine.backlog();
    disk.set_capacity(Some(0));
    assert!(matches!(engine.checkpoint(), Err(Error::DiskFull { .. })));
    assert_eq!(engine.backlog(), before);
    assert!(before.active_bytes > 40 << 20 && before.frozen_bytes == 0);
}

#[test]
fn a_checkpoint_pauses_between_rows_between_writes_and_as_it_gives_memory_back() {
    let options = Options { cache_bytes: 1 << 20 };
    let engine = DiskEngine::open(Arc::new(FaultyDisk::new()), Path::new("/store"), options).unwrap();
    put(&engine);
    let rows_bytes = u64::from(ROWS) * ROW_BYTES;
    let mut seen = Vec::new();
    let mut pause = |_| {
        seen.push(engine.backlog());
        // Neither the writer nor a reader waits meanwhile.
        let mut transaction = engine.begin();
        transaction.put(b"beside", b"1");
        transaction.commit().unwrap();
        assert_eq!(engine.view().get(&7_u32.to_be_bytes()).unwrap().as_deref(), Some(&[7; 100][..]));
        true
    };
    engine.checkpoint_when(|_| Ok(()), &mut pause).unwrap();
    let count = |of: &dyn Fn(&Backlog) -> bool| seen.iter().filter(|seen| of(seen)).count();
    assert!(count(&|seen| seen.frozen_bytes == rows_bytes && (1..rows_bytes).contains(&seen.written_bytes)) > 500);
    assert!(count(&|seen| seen.frozen_bytes == 0) > 100, "each leaf of some twenty rows");
    engine.checkpoint().unwrap();
    assert_eq!(engine.backlog(), Backlog::default());
    assert_eq!(engine.view().get(b"beside").unwrap().as_deref(), Some(&b"1"[..]));
}

#[test]
fn work_that_is_given_up_changes_nothing() {
    let disk = FaultyDisk::new();
    let engine =
        DiskEngine::open(Arc::new(disk.clone()), Path::new("/store"), Options { cache_bytes: 1 << 20 }).unwrap();
    for _ in 0..3 {
        put(&engine);
        engine.checkpoint().unwrap();
    }
    put(&engine);
    let (before, used_bytes) = (engine.backlog(), disk.used_bytes());
    for pauses in [0, 1, 300] {
        let mut left = pauses + 1;
        let mut pause = |_| {
            left -= 1;
            left > 0
        };
        assert!(matches!(engine.checkpoint_when(|_| Ok(()), &mut pause), Err(Error::Cancelled)), "{pauses}");
        assert_eq!((engine.backlog(), disk.used_bytes()), (before, used_bytes));
        let mut left = pauses + 1;
        let mut pause = |_| {
            left -= 1;
            left > 0
        };
        assert!(!engine.compact(&mut pause).unwrap(), "{pauses}");
        assert_eq!(disk.used_bytes(), used_bytes);
    }
    engine.checkpoint().unwrap();
    assert!(engine.compact(&mut |_| true).unwrap());
    while engine.compact(&mut |_| true).unwrap() {}
    assert!(disk.used_bytes() < used_bytes);
}
