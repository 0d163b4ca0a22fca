//! Writes new runs from memory, for a checkpoint or to replace the whole content.

use std::sync::{
    Mutex,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use super::{
    Levels, Store,
    block::Payload,
    compaction::bottom_run_bytes,
    store::{Change, NewFiles, NewRun, with_values},
    upper_run::UpperRun,
};
use crate::{
    disk::{layers::Layer, pace::Pace},
    engine::{Error, Result, Row},
    volume::Purpose,
};

/// The final size is unknown while the whole content is replaced, so runs are sized for this many times the bytes
/// written so far. That gives a terabyte about 800 runs.
const EXPECTED_GROWTH: u64 = 4;

/// A whole content, in files that no manifest lists yet.
pub(in crate::disk) struct StagedFiles {
    pub(in crate::disk) levels: Levels,
    pub(in crate::disk) files: Mutex<NewFiles>,
}

impl Store {
    /// Writes an in-memory layer as the newest upper run.
    pub(in crate::disk) fn write_layer(
        &self,
        layer: &Layer,
        below: &Levels,
        written_bytes: &AtomicU64,
        pace: &mut Pace<'_>,
    ) -> Result<Change> {
        let mut run = UpperRun::new(self.new_upper_run(&self.disk, layer.rows())?, below);
        let (mut changes, mut buffer) = (layer.changes(), Vec::new());
        while let Some((key, change)) = changes.next_borrowed(&mut buffer) {
            match change {
                Some(value) => run.put(key, value, &mut || pace.pause())?,
                None if layer.range_at(key).is_some_and(|(start, _)| start != key) => {}
                None => run.push(key, Payload::Removed, &mut || pace.pause())?,
            }
            written_bytes.fetch_add((key.len() + change.map_or(0, <[u8]>::len)) as u64, Relaxed);
            pace.row_done()?;
        }
        let written = run.finish(layer.ranges_from(&[]).to_vec(), &mut || pace.pause())?;
        let content = self.new_content();
        let apply = move |levels: &Levels| {
            let mut next = levels.clone();
            next.upper.insert(0, written.run);
            next.long_values = with_values(&next.long_values, written.long_values.as_ref());
            next.content = content;
            Some(next)
        };
        Ok(Change { files: written.files, apply: Box::new(apply) })
    }

    /// Writes `rows`, which must be in ascending key order, as a bottom level that replaces the whole content.
    pub(in crate::disk) fn write_all<E: From<Error>>(
        &self,
        purpose: Purpose,
        rows: impl Iterator<Item = std::result::Result<Row, E>>,
    ) -> std::result::Result<StagedFiles, E> {
        let (disk, mut pause) = (self.volume.disk(purpose), || ());
        let run_bytes_max = self.volume.balance().step().max(1 << 20);
        let (mut files, mut done, mut done_bytes, mut current) = (self.no_files(), Vec::new(), 0, None);
        for row in rows {
            let (key, value) = row?;
            let run_bytes = bottom_run_bytes(EXPECTED_GROWTH * done_bytes).min(run_bytes_max);
            let run: &mut NewRun<'_> = match &mut current {
                Some(run) => run,
                None => current.insert(self.new_bottom_run(&disk, &[])?),
            };
            if let Some(floor) = run.end_before(&key, run_bytes) {
                let full = std::mem::replace(run, self.new_bottom_run(&disk, &floor)?);
                done_bytes += full.bytes();
                done.push(full.finish(&mut pause)?);
            }
            run.put(&key, &value, &mut pause)?;
        }
        if let Some(last) = current {
            done.push(last.finish(&mut pause)?);
        }
        let mut levels = Levels { content: self.new_content(), ..Levels::default() };
        for written in done {
            files.append(written.files);
            levels.bottom.push(written.run);
            levels.long_values = with_values(&levels.long_values, written.long_values.as_ref());
        }
        Ok(StagedFiles { levels, files: files.into() })
    }
}
