//! Converts the redb file of the first release into bottom runs, while the store is opened. The manifest records the progress
//! after each run, so a crash loses little work.

use std::{io::ErrorKind, path::Path};

use super::{
    Levels, Store,
    compaction::bottom_run_bytes,
    store::{NewRun, with_values},
};
use crate::{
    disk::{error::failed, redb_reader::RedbReader},
    engine::Result,
    fs::Disk,
};

/// The file, and the temporary file that the first release may have left next to it.
pub(super) const REDB: &str = "floor.redb";
pub(super) const REDB_UNFINISHED: &str = "floor-unfinished.redb";
/// The space that the files of a run reserve ahead, and a manifest.
const MARGIN_BYTES: u64 = 16 << 20;

/// The free disk space that opening the store in `dir` needs at most. It is 0 unless the store has a redb file.
pub fn conversion_bytes(disk: &dyn Disk, dir: &Path) -> Result<u64> {
    let path = dir.join(REDB);
    match disk.open(&path).and_then(|file| file.len()) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
        bytes => {
            let (bytes, converted) = (bytes.map_err(failed("open", &path))?, super::store::bottom_bytes(disk, dir)?);
            Ok(bytes.saturating_sub(converted) + MARGIN_BYTES)
        }
    }
}

/// Appends the file's rows from `start` on to the bottom level.
pub(super) fn convert(store: &Store, mut levels: Levels, redb: &RedbReader, start: &[u8]) -> Result<Levels> {
    let mut run: Option<NewRun<'_>> = None;
    for row in redb.rows(start)? {
        let (key, value) = row?;
        let floor = match run.take_if(|run| run.bytes() >= bottom_run_bytes(levels.bottom_bytes())) {
            Some(full) => append(store, &mut levels, Some(full), Some(&key)).map(|()| &*key)?,
            None => start,
        };
        let run = match &mut run {
            Some(run) => run,
            None => run.insert(store.new_bottom_run(&store.disk, floor)?),
        };
        run.put(&key, &value, &mut || ())?;
    }
    append(store, &mut levels, run, None).map(|()| levels)
}

/// Makes a run durable, with the first key that is still to be converted.
fn append(store: &Store, levels: &mut Levels, run: Option<NewRun<'_>>, next: Option<&[u8]>) -> Result<()> {
    let mut files = store.no_files();
    if let Some(written) = run.map(|run| run.finish(&mut || ())).transpose()? {
        levels.bottom.push(written.run);
        levels.long_values = with_values(&levels.long_values, written.long_values.as_ref());
        files = written.files;
    }
    store.replace_manifest(levels, next, &mut files)
}
