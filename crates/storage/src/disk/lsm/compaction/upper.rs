//! Merges some upper runs into one. Tombstones are kept, because they shadow rows of older runs.
//!
//! The merge also combines the small value files of these runs, and drops the value files that become unused.

use std::{collections::BTreeSet, sync::Arc};

use super::{policy::UpperMerge, value_files};
use crate::{
    disk::lsm::{
        Levels, Store,
        block::Payload,
        merge::{Merge, Source},
        run::{Run, RunCursor},
        store::{Change, with_values},
        upper_run::UpperRun,
    },
    disk::pace::Pace,
    engine::Result,
    fs::Disk,
};

/// Merges the given upper runs. Value files with numbers up to `last_shared` are kept, because the bottom level may
/// refer to them too.
pub(super) fn merge(
    (store, disk): (&Store, &Arc<dyn Disk>),
    levels: &Levels,
    UpperMerge { runs, bytes: _, spare_bytes }: UpperMerge,
    last_shared: u64,
    pace: &mut Pace<'_>,
) -> Result<Change> {
    let inputs = &levels.upper[runs.clone()];
    let mut unused = value_files_of(inputs, pace)?;
    unused.retain(|number| *number > last_shared);
    let joined = value_files::joined(&levels.long_values_info(), &unused, spare_bytes);
    let below = Levels { upper: levels.upper[runs.end..].to_vec(), ..levels.clone() };
    let cursors = inputs.iter().map(|run| Source::run(run, &[], false));
    let mut rows = Merge::new(cursors.collect::<Result<_>>()?, None)?;
    let rows_max = inputs.iter().map(|run| run.info.rows).sum();
    let mut merged = UpperRun::new(store.new_upper_run(disk, rows_max)?, &below);
    while let Some((key, payload)) = rows.row() {
        let pause = &mut || pace.pause();
        match payload {
            Payload::Long(value) if joined.contains(&value.file) => {
                merged.put(key, &levels.long_value(key, &value)?, pause)?;
            }
            Payload::Long(value) => {
                unused.remove(&value.file);
                merged.push(key, payload, pause)?;
            }
            Payload::Inline(_) | Payload::Removed => merged.push(key, payload, pause)?,
        }
        rows.advance()?;
        pace.row_done()?;
    }
    let ranges = inputs.iter().flat_map(|run| run.ranges_from(&[])).map(|(start, end)| (start.to_vec(), end.to_vec()));
    let written = merged.finish(ranges.collect(), &mut || pace.pause())?;
    let inputs: Vec<u64> = inputs.iter().map(|run| run.info.number).collect();
    let apply = move |levels: &Levels| {
        let start = levels.upper.iter().position(|run| run.info.number == inputs[0])?;
        let mut next = levels.clone();
        next.upper.splice(start..start + inputs.len(), [written.run]);
        next.long_values = with_values(&next.long_values, written.long_values.as_ref());
        next.long_values.retain(|number, _| !unused.contains(number));
        Some(next)
    };
    Ok(Change { files: written.files, apply: Box::new(apply) })
}

/// Returns the value files that `runs` refer to. No other upper run refers to these files.
fn value_files_of(runs: &[Run], pace: &mut Pace<'_>) -> Result<BTreeSet<u64>> {
    let mut files = BTreeSet::new();
    for run in runs.iter().filter(|run| run.info.long_bytes > 0) {
        let mut rows = RunCursor::seek(run, &[], false)?;
        while rows.key().is_some() {
            if let Payload::Long(value) = rows.payload() {
                files.insert(value.file);
            }
            rows.advance()?;
            pace.row_done()?;
        }
    }
    Ok(files)
}
