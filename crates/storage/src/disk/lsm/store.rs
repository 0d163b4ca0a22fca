//! The store's directory: opens the files that the manifest lists, creates new files, and replaces the manifest.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use super::{
    Levels,
    block::{LONG_BYTES, Payload},
    cache::BlockCache,
    convert::{REDB, REDB_UNFINISHED, convert},
    filter::Filter,
    long_values::{self, INLINE_BYTES_MAX, LongValue, LongValues},
    manifest::{LongValuesInfo, Manifest},
    output::Output,
    ranges::Ranges,
    run::{Run, RunInfo, RunWriter},
};
use crate::{
    disk::{
        error::{corrupt, failed, refused, unreadable},
        redb_reader::RedbReader,
    },
    engine::{Error, Result},
    fs::{Disk, File, sync_found},
    volume::{Purpose, Reservation, Volume},
};

const MANIFEST: &str = "manifest";
/// A manifest that is being written. It has no effect until it is renamed.
const MANIFEST_UNFINISHED: &str = "manifest-unfinished";
const RUN_SUFFIX: &str = ".run";
const LONG_VALUES_SUFFIX: &str = ".values";

#[derive(Debug)]
pub(in crate::disk) struct Store {
    pub(in crate::disk) volume: Arc<Volume>,
    /// The disk for checkpoints.
    pub(super) disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Whether the last release must be able to open the store. It knows neither range tombstones nor trimmed runs.
    pub(in crate::disk) has_format_14: AtomicBool,
    pub(in crate::disk) cache: Arc<BlockCache>,
    next_number: AtomicU64,
    /// The number of content changes since startup.
    contents: AtomicU64,
    /// New files listed by a manifest that may or may not have become durable. They are kept until a later manifest is
    /// known to be durable.
    maybe_listed: Mutex<Vec<PathBuf>>,
    /// Set when writing a run or the manifest fails for any reason other than a full disk. The store then starts no
    /// more runs and writes no more manifests.
    has_failed: AtomicBool,
}

impl Store {
    /// Opens the store in `dir`, or creates an empty one. The caller must sync the parent directory of `dir`.
    pub(in crate::disk) fn open(volume: Arc<Volume>, dir: &Path, cache_bytes: usize) -> Result<(Self, Levels)> {
        let disk = volume.disk(Purpose::Store);
        disk.create_dir(dir).map_err(refused("create", dir))?;
        let files = disk.list(dir).map_err(failed("list", dir))?;
        let manifest = read_manifest(&*disk, dir, &files)?;
        let store = Self {
            volume,
            disk,
            dir: dir.to_owned(),
            has_format_14: AtomicBool::new(false),
            cache: Arc::new(BlockCache::new(cache_bytes)),
            next_number: AtomicU64::new(manifest.as_ref().map_or(1, |manifest| manifest.next_number)),
            contents: AtomicU64::new(0),
            maybe_listed: Mutex::default(),
            has_failed: AtomicBool::new(false),
        };
        let manifest = manifest.map_or_else(|| store.initialize(&files), Ok)?;
        let mut levels = store.open_levels(&manifest)?;
        if let Some(start) = &manifest.redb_start {
            store.remove_unlisted(&levels, Some(REDB))?;
            levels = convert(&store, levels, &RedbReader::open(&*store.disk, &dir.join(REDB), cache_bytes)?, start)?;
        }
        store.remove_unlisted(&levels, None)?;
        Ok((store, levels))
    }

    fn remove_unlisted(&self, levels: &Levels, kept: Option<&str>) -> Result<()> {
        let named = levels.files();
        let files = self.disk.list(&self.dir).map_err(failed("list", &self.dir))?;
        for file in files.iter().filter(|file| is_ours(file) && kept != Some(file)) {
            let path = self.dir.join(file);
            if !named.contains_key(&*path) {
                self.disk.remove(&path).map_err(failed("remove", &path))?;
            }
        }
        // The previous process may have crashed after renaming a file and before syncing the directory.
        self.disk.sync_dir(&self.dir).map_err(failed("sync", &self.dir))
    }

    /// Writes the first manifest of a store, which is either empty or consists of the legacy redb file.
    fn initialize(&self, files: &[String]) -> Result<Manifest> {
        if let Some(run) = files.iter().find(|file| file.ends_with(RUN_SUFFIX)) {
            return Err(corrupt(&self.dir.join(MANIFEST), format_args!("it is missing, and {run} is there")));
        }
        let redb_start = files.iter().any(|file| file == REDB).then(Vec::new);
        self.replace_manifest(&Levels::default(), redb_start.as_deref(), &mut self.no_files())?;
        Ok(Manifest { redb_start, ..Manifest::default() })
    }

    fn open_levels(&self, manifest: &Manifest) -> Result<Levels> {
        let open_run = |info: RunInfo| {
            let path = self.path(info.number, RUN_SUFFIX);
            let run = Run::open(info, self.open_file(&path)?, path, self.cache.clone())?;
            manifest.floors.get(&info.number).map_or(Ok(run.clone()), |floor| run.trimmed(floor))
        };
        let open_values = |info: &LongValuesInfo| {
            let path = self.path(info.number, LONG_VALUES_SUFFIX);
            let file = self.open_file(&path)?;
            if file.len().map_err(unreadable(&path))? != info.bytes {
                return Err(corrupt(&path, format_args!("it does not have {} bytes", info.bytes)));
            }
            let LongValuesInfo { number, bytes, used_bytes } = *info;
            Ok((number, Arc::new(LongValues { number, file, path, bytes, used_bytes, cache: self.cache.clone() })))
        };
        Ok(Levels {
            upper: manifest.upper.iter().copied().map(open_run).collect::<Result<_>>()?,
            bottom: manifest.bottom.iter().copied().map(open_run).collect::<Result<_>>()?,
            long_values: manifest.long_values.iter().map(open_values).collect::<Result<_>>()?,
            ..Levels::default()
        })
    }

    /// Opens a file that the manifest lists.
    fn open_file(&self, path: &Path) -> Result<Arc<dyn File>> {
        let file = self.disk.open(path).map_err(|source| match source.kind() {
            io::ErrorKind::NotFound => corrupt(path, "it is missing"),
            _ => failed("open", path)(source),
        })?;
        // The file may belong to a copy of the directory that was never synced.
        sync_found(&*file).map_err(failed("sync", path))?;
        Ok(file)
    }

    /// Starts writing a bottom run. `floor` must be above all keys of the run before it, and at most its own first key.
    pub(super) fn new_bottom_run(&self, disk: &Arc<dyn Disk>, floor: &[u8]) -> Result<NewRun<'_>> {
        self.new_run(disk, None, floor)
    }

    /// Starts writing an upper run, with a Bloom filter sized for `rows`.
    pub(super) fn new_upper_run(&self, disk: &Arc<dyn Disk>, rows: u64) -> Result<NewRun<'_>> {
        self.new_run(disk, Some(Filter::for_keys(rows)), &[])
    }

    fn new_run(&self, disk: &Arc<dyn Disk>, filter: Option<Filter>, floor: &[u8]) -> Result<NewRun<'_>> {
        self.check()?;
        let mut files = NewFiles::none(&self.disk);
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let path = self.path(number, RUN_SUFFIX);
        files.paths.push(path.clone());
        let run = self.record_failure(RunWriter::create(&**disk, path, number, filter, floor))?;
        Ok(NewRun { store: self, disk: disk.clone(), run, long_values: None, number, files })
    }

    /// Makes `next` durable by replacing the manifest, then deletes the files that only `former` needs. After
    /// [`Error::DiskFull`] the store continues with `former`, but a restart may find either version.
    pub(in crate::disk) fn commit(&self, former: &Levels, next: &Levels, new_files: &mut NewFiles) -> Result<()> {
        self.check()?;
        self.record_failure(self.replace_manifest(next, None, new_files))?;
        let needed = next.files();
        let maybe_listed = std::mem::take(&mut *self.maybe_listed.lock().unwrap_or_else(PoisonError::into_inner));
        let paths = former.files().into_keys().chain(maybe_listed.iter().map(PathBuf::as_path));
        for path in paths.filter(|path| !needed.contains_key(path)) {
            // Readers keep the file open, so deleting it is safe. If the deletion fails, the next startup repeats it.
            let _ = self.disk.remove(path);
        }
        Ok(())
    }

    /// Leaves the files that a failed commit may have listed to the next start, because the commit will be tried again.
    pub(in crate::disk) fn keep_maybe_listed(&self) {
        self.maybe_listed.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    pub(super) fn replace_manifest(
        &self,
        levels: &Levels,
        redb_start: Option<&[u8]>,
        new_files: &mut NewFiles,
    ) -> Result<()> {
        let (unfinished, path) = (self.dir.join(MANIFEST_UNFINISHED), self.dir.join(MANIFEST));
        // The new files' directory entries must be durable before a manifest that lists them.
        self.disk.sync_dir(&self.dir).map_err(refused("sync", &self.dir))?;
        let text = levels.manifest(self.next_number.load(Ordering::Relaxed), redb_start).encode();
        let mut temporary = NewFiles { disk: self.disk.clone(), paths: vec![unfinished.clone()] };
        let mut output = Output::create(&*self.volume.disk(Purpose::Manifest), unfinished.clone())?;
        output.append(text.as_bytes(), &mut || ())?;
        output.finish()?;
        self.disk.rename(&unfinished, &path).map_err(refused("rename to", &path))?;
        temporary.paths.clear();
        self.maybe_listed.lock().unwrap_or_else(PoisonError::into_inner).append(&mut new_files.paths);
        self.disk.sync_dir(&self.dir).map_err(refused("sync", &self.dir))
    }

    /// Reserves the disk space for a step of compaction.
    pub(super) fn reserve(&self, purpose: Purpose, bytes: u64) -> Result<Reservation> {
        self.volume.reserve(purpose, bytes).map_err(|shortage| refused("compact", &self.dir)(shortage.into()))
    }

    /// Returns an empty set of new files.
    pub(super) fn no_files(&self) -> NewFiles {
        NewFiles::none(&self.disk)
    }

    /// Returns a new value for [`Levels::content`].
    pub(super) fn new_content(&self) -> u64 {
        self.contents.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn check(&self) -> Result<()> {
        if self.has_failed.load(Ordering::Acquire) {
            let source = io::Error::other("an earlier error has stopped the store");
            return Err(failed("write to", &self.dir)(source));
        }
        Ok(())
    }

    /// Passes `done` through. After an I/O error or corruption the state of the disk is unknown, so this marks the
    /// store as failed.
    fn record_failure<T>(&self, done: Result<T>) -> Result<T> {
        if matches!(done, Err(Error::Io { .. } | Error::Corrupt { .. })) {
            self.has_failed.store(true, Ordering::Release);
        }
        done
    }

    fn path(&self, number: u64, suffix: &str) -> PathBuf {
        self.dir.join(format!("{number}{suffix}"))
    }
}

/// The size of the bottom runs and value files of the store in `dir`.
pub(super) fn bottom_bytes(disk: &dyn Disk, dir: &Path) -> Result<u64> {
    let manifest = read_manifest(disk, dir, &disk.list(dir).map_err(failed("list", dir))?)?.unwrap_or_default();
    Ok(manifest.bottom.iter().map(|run| run.bytes).chain(manifest.long_values.iter().map(|file| file.bytes)).sum())
}

fn read_manifest(disk: &dyn Disk, dir: &Path, files: &[String]) -> Result<Option<Manifest>> {
    if !files.iter().any(|file| file == MANIFEST) {
        return Ok(None);
    }
    let path = dir.join(MANIFEST);
    let file = disk.open(&path).map_err(failed("open", &path))?;
    sync_found(&*file).map_err(failed("sync", &path))?;
    let mut bytes = vec![0; file.len().map_err(unreadable(&path))? as usize];
    file.read_exact_at(&mut bytes, 0).map_err(unreadable(&path))?;
    Manifest::decode(&bytes).map(Some).map_err(|detail| corrupt(&path, detail))
}

/// Whether `name` is the name of a file that the store creates and may delete.
fn is_ours(name: &str) -> bool {
    let is_numbered = |suffix| name.strip_suffix(suffix).is_some_and(|number| number.parse::<u64>().is_ok());
    [MANIFEST_UNFINISHED, REDB, REDB_UNFINISHED].contains(&name)
        || is_numbered(RUN_SUFFIX)
        || is_numbered(LONG_VALUES_SUFFIX)
        // Earlier releases kept an arriving snapshot in such a file.
        || (name.starts_with("snapshot") && name.ends_with(".part"))
}

impl Levels {
    /// Returns all files of this version of the tree, by path.
    pub(super) fn files(&self) -> BTreeMap<&Path, &Arc<dyn File>> {
        let runs = self.upper.iter().chain(&self.bottom).map(|run| (&*run.path, &run.file));
        let long_values = self.long_values.values().map(|values| (&*values.path, &values.file));
        runs.chain(long_values).collect()
    }

    pub(super) fn long_values_info(&self) -> Vec<LongValuesInfo> {
        let info = |values: &Arc<LongValues>| LongValuesInfo {
            number: values.number,
            bytes: values.bytes,
            used_bytes: values.used_bytes,
        };
        self.long_values.values().map(info).collect()
    }

    pub(super) fn trimmed_runs(&self) -> impl Iterator<Item = &Run> {
        self.upper.iter().chain(&self.bottom).filter(|run| run.trimmed_bytes.is_some())
    }

    fn manifest(&self, next_number: u64, redb_start: Option<&[u8]>) -> Manifest {
        Manifest {
            next_number,
            upper: self.upper.iter().map(|run| run.info).collect(),
            bottom: self.bottom.iter().map(|run| run.info).collect(),
            long_values: self.long_values_info(),
            floors: self.trimmed_runs().map(|run| (run.info.number, run.floor().to_vec())).collect(),
            redb_start: redb_start.map(<[u8]>::to_vec),
        }
    }
}

/// Files that no manifest lists yet. Dropping this value deletes them.
#[derive(Debug)]
pub(in crate::disk) struct NewFiles {
    disk: Arc<dyn Disk>,
    paths: Vec<PathBuf>,
}

impl NewFiles {
    pub(super) fn none(disk: &Arc<dyn Disk>) -> Self {
        Self { disk: disk.clone(), paths: Vec::new() }
    }

    pub(super) fn append(&mut self, mut other: Self) {
        self.paths.append(&mut other.paths);
    }
}

impl Drop for NewFiles {
    fn drop(&mut self) {
        for path in &self.paths {
            // If the deletion fails, the next startup repeats it.
            let _ = self.disk.remove(path);
        }
    }
}

/// Computes the next levels from the current ones. Returns `None` if they have changed so that the change no longer
/// applies.
pub(in crate::disk) type Apply = Box<dyn FnOnce(&Levels) -> Option<Levels>>;

/// A pending change of the LSM tree: the new files, and the function that adds them to the levels.
pub(in crate::disk) struct Change {
    pub(in crate::disk) files: NewFiles,
    pub(in crate::disk) apply: Apply,
}

/// A run that is being written, with the value file for its long values.
#[derive(Debug)]
pub(super) struct NewRun<'a> {
    store: &'a Store,
    disk: Arc<dyn Disk>,
    run: RunWriter,
    long_values: Option<Output>,
    number: u64,
    files: NewFiles,
}

/// A run whose files are synced but not yet listed in the manifest.
#[derive(Debug)]
pub(super) struct Written {
    pub(super) run: Run,
    pub(super) long_values: Option<Arc<LongValues>>,
    pub(super) files: NewFiles,
}

impl NewRun<'_> {
    /// Appends a row, and writes a long value to the value file. Keys must be added in ascending order.
    pub(super) fn put(&mut self, key: &[u8], value: &[u8], pause: &mut dyn FnMut()) -> Result<()> {
        if value.len() <= INLINE_BYTES_MAX {
            return self.push(key, Payload::Inline(value), pause);
        }
        let value = self.store.record_failure(self.append_long(key, value, pause))?;
        self.push(key, Payload::Long(value), pause)
    }

    /// Appends a row with a ready payload. A long value must already be in a value file.
    pub(super) fn push(&mut self, key: &[u8], payload: Payload<'_>, pause: &mut dyn FnMut()) -> Result<()> {
        self.store.record_failure(self.run.push(key, payload, pause))
    }

    /// Returns the size written so far, including long values.
    pub(super) fn bytes(&self) -> u64 {
        self.run.bytes()
    }

    /// Returns the floor of the next bottom run, if that should begin with `next` because this one has `bytes_max`. A floor stays in
    /// memory, so a run does not end where it would be long.
    pub(super) fn end_before(&self, next: &[u8], bytes_max: u64) -> Option<Vec<u8>> {
        (self.bytes() >= bytes_max).then(|| self.run.separator(next)).filter(|floor| floor.len() <= LONG_BYTES)
    }

    /// Finishes and syncs the files. The run must have at least one row.
    pub(super) fn finish(self, pause: &mut dyn FnMut()) -> Result<Written> {
        self.finish_with(&Ranges::default(), pause)
    }

    pub(super) fn has_format_14(&self) -> bool {
        self.store.has_format_14.load(Ordering::Relaxed)
    }

    pub(super) fn finish_with(self, ranges: &Ranges, pause: &mut dyn FnMut()) -> Result<Written> {
        let Self { store, disk: _, run, long_values, number, files } = self;
        let run = store.record_failure(run.finish(ranges, store.cache.clone(), pause))?;
        let long_values = long_values.map(|output| {
            let bytes = output.bytes();
            let (file, path) = store.record_failure(output.finish())?;
            Ok(Arc::new(LongValues { number, file, path, bytes, used_bytes: bytes, cache: store.cache.clone() }))
        });
        Ok(Written { run, long_values: long_values.transpose()?, files })
    }

    fn append_long(&mut self, key: &[u8], value: &[u8], pause: &mut dyn FnMut()) -> Result<LongValue> {
        let output = match &mut self.long_values {
            Some(output) => output,
            None => {
                let path = self.store.path(self.number, LONG_VALUES_SUFFIX);
                self.files.paths.push(path.clone());
                self.long_values.insert(Output::create(&*self.disk, path)?)
            }
        };
        Ok(LongValue {
            file: self.number,
            offset: output.append(value, pause)?,
            bytes: u32::try_from(value.len()).expect("values are shorter than 4 GiB"),
            checksum: long_values::checksum(key, value),
        })
    }
}

/// Returns a copy of `files` with the `new` value file added.
pub(super) fn with_values(
    files: &BTreeMap<u64, Arc<LongValues>>,
    new: Option<&Arc<LongValues>>,
) -> BTreeMap<u64, Arc<LongValues>> {
    let mut files = files.clone();
    files.extend(new.map(|values| (values.number, values.clone())));
    files
}
