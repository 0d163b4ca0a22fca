//! Migrates the next rows of the legacy redb file into a new bottom run. The manifest records the progress, so a crash
//! between two steps loses no work. The last step drops the file.

use super::bottom_run_bytes;
use crate::{
    disk::lsm::{
        Levels, RedbTail, Store,
        store::{Change, with_values},
    },
    disk::pace::Pace,
    engine::Result,
};

pub(super) fn step(store: &Store, levels: &Levels, redb: &RedbTail, pace: &mut Pace<'_>) -> Result<Change> {
    let (start, run_bytes) = (redb.start.clone(), bottom_run_bytes(levels.bottom_bytes()));
    let mut rows = redb.reader.scan(&start)?;
    let mut copied = None;
    while let Some(key) = rows.key() {
        let copied = match &mut copied {
            Some(copied) => copied,
            None => copied.insert(store.new_bottom_run(&start)?),
        };
        if copied.bytes() >= run_bytes {
            break;
        }
        copied.put(key, &redb.reader.value_of(key, rows.row())?, &mut || pace.pause())?;
        rows.advance()?;
        pace.row_done()?;
    }
    let rest = rows.key().map(|key| RedbTail { reader: redb.reader.clone(), start: key.to_vec() });
    let (files, run, long_values) = match copied {
        Some(copied) => {
            let written = copied.finish(&mut || pace.pause())?;
            (written.files, Some(written.run), written.long_values)
        }
        None => (store.no_files(), None, None),
    };
    let apply = move |levels: &Levels| {
        levels.redb.as_ref().filter(|redb| redb.start == start)?;
        let mut next = levels.clone();
        next.bottom.extend(run);
        next.long_values = with_values(&next.long_values, long_values.as_ref());
        next.redb = rest;
        Some(next)
    };
    Ok(Change { files, apply: Box::new(apply) })
}
