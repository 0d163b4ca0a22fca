//! A pass is a major compaction: it merges the upper runs into the bottom level, one key range at a time.
//!
//! Long values stay in their files while their rows move. A pass counts the bytes in use in each value file. The next
//! pass moves the remaining values out of mostly unused files ([`super::value_files`]), even if it has no upper runs to
//! merge.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use super::{bottom_run_bytes, policy::PassPlan};
use crate::{
    disk::lsm::{
        Levels, Store,
        block::Payload,
        merge::{Merge, Source},
        run::{Run, RunCursor},
        store::{Change, NewFiles, NewRun, Written, with_values},
    },
    disk::pace::Pace,
    engine::Result,
};

/// A step ends after writing this many runs. An import can put gigabytes into the key range of one run, and merges of
/// newer upper runs must wait for the step.
const STEP_RUNS_MAX: usize = 4;

/// A pass in progress.
#[derive(Clone, Debug)]
pub(super) struct Pass {
    /// The file numbers of the upper runs that the pass merges, newest first.
    inputs: Vec<u64>,
    /// The key at which the next step begins, or `None` once the pass has ended.
    start: Option<Vec<u8>>,
    /// For each value file that existed when the pass began, the bytes that the rows merged so far refer to.
    used_bytes: BTreeMap<u64, u64>,
    pub(super) plan: PassPlan,
}

impl Pass {
    pub(super) fn begin(levels: &Levels, plan: PassPlan) -> Self {
        Self {
            inputs: levels.upper.iter().map(|run| run.info.number).collect(),
            start: Some(Vec::new()),
            used_bytes: levels.long_values.keys().map(|number| (*number, 0)).collect(),
            plan,
        }
    }

    /// Returns the number of upper runs that the pass merges.
    pub(super) fn inputs(&self) -> usize {
        self.inputs.len()
    }

    /// Whether the pass still applies to `levels`: its inputs are the oldest upper runs, and its value files exist.
    pub(super) fn is_of(&self, levels: &Levels) -> bool {
        let oldest = levels.upper.iter().rev().map(|run| run.info.number);
        oldest.take(self.inputs.len()).eq(self.inputs.iter().rev().copied())
            && self.used_bytes.keys().all(|number| levels.long_values.contains_key(number))
    }

    pub(super) fn has_ended(&self) -> bool {
        self.start.is_none()
    }

    /// Merges the next key range that has anything to rewrite.
    pub(super) fn step(&mut self, store: &Store, levels: &Levels, pace: &mut Pace<'_>) -> Result<Change> {
        let upper = &levels.upper[levels.upper.len() - self.inputs.len()..];
        let mut merged = Vec::new();
        let mut replaced = 0..0;
        while let Some(start) = self.start.take() {
            let (runs, end) = next_range(levels, &start);
            self.start = end.clone();
            if runs.len() == 1 && !has_rows(upper, &start, end.as_deref())? && self.keeps(&levels.bottom[runs.start])? {
                continue;
            }
            merged = self.merge(store, levels, (upper, runs.clone()), (&start, end.as_deref()), pace)?;
            replaced = runs;
            break;
        }
        Ok(self.change(store, levels, merged, replaced))
    }

    /// Merges `upper` with some bottom runs. If the range is too large for one step, records where the next step
    /// begins.
    fn merge(
        &mut self,
        store: &Store,
        levels: &Levels,
        (upper, bottom): (&[Arc<Run>], Range<usize>),
        (start, end): (&[u8], Option<&[u8]>),
        pace: &mut Pace<'_>,
    ) -> Result<Vec<Written>> {
        let run_bytes = bottom_run_bytes(levels.bottom_bytes());
        let mut sources = upper.iter().map(|run| Source::run(run, start, false)).collect::<Result<Vec<_>>>()?;
        let bottom = &levels.bottom[bottom];
        sources.push(Source::bottom(bottom, start)?);
        let mut rows = Merge::new(sources, end.map(Into::into))?;
        let (mut done, mut current): (Vec<Written>, Option<NewRun<'_>>) = (Vec::new(), None);
        while let Some((key, payload)) = rows.row() {
            if !payload.is_removal() {
                let floor = current.as_ref().and_then(|run| run.end_before(key, run_bytes));
                if let Some(full) = current.take_if(|_| floor.is_some()) {
                    done.push(full.finish(&mut || pace.pause())?);
                }
                let floor = floor.as_deref().unwrap_or(start);
                if done.len() == STEP_RUNS_MAX {
                    done.extend(unmerged_rest(store, bottom, floor, pace)?);
                    self.start = Some(floor.to_vec());
                    break;
                }
                let run = match &mut current {
                    Some(run) => run,
                    None => current.insert(store.new_bottom_run(floor)?),
                };
                self.copy(levels, key, payload, run, pace)?;
            }
            rows.advance()?;
            pace.row_done()?;
        }
        if let Some(last) = current {
            done.push(last.finish(&mut || pace.pause())?);
        }
        Ok(done)
    }

    /// Copies a live row into `run`. Its long value is copied too if its value file is being emptied.
    fn copy(
        &mut self,
        levels: &Levels,
        key: &[u8],
        payload: Payload<'_>,
        run: &mut NewRun<'_>,
        pace: &mut Pace<'_>,
    ) -> Result<()> {
        let Payload::Long(value) = payload else { return run.push(key, payload, &mut || pace.pause()) };
        if self.plan.emptied.contains(&value.file) {
            return run.put(key, &levels.long_value(key, &value)?, &mut || pace.pause());
        }
        self.count(value.file, value.bytes);
        run.push(key, payload, &mut || pace.pause())
    }

    fn count(&mut self, file: u64, bytes: u32) {
        if let Some(used_bytes) = self.used_bytes.get_mut(&file) {
            *used_bytes += u64::from(bytes);
        }
    }

    /// Returns whether a bottom run that no upper run overlaps can stay as it is. If so, counts its long values as in
    /// use.
    fn keeps(&mut self, run: &Run) -> Result<bool> {
        if run.info.long_bytes == 0 {
            return Ok(true);
        }
        let mut values = Vec::new();
        let mut rows = RunCursor::seek(run, &[], false)?;
        while rows.key().is_some() {
            if let Payload::Long(value) = rows.payload() {
                if self.plan.emptied.contains(&value.file) {
                    return Ok(false);
                }
                values.push((value.file, value.bytes));
            }
            rows.advance()?;
        }
        values.into_iter().for_each(|(file, bytes)| self.count(file, bytes));
        Ok(true)
    }

    /// Builds the change that replaces some bottom runs with `merged`. The last step of a pass also drops the upper
    /// runs and the unused value files.
    fn change(&self, store: &Store, levels: &Levels, merged: Vec<Written>, replaced: Range<usize>) -> Change {
        let mut files: NewFiles = store.no_files();
        let mut runs = Vec::new();
        let mut long_values = levels.long_values.clone();
        long_values.clear();
        for written in merged {
            files.append(written.files);
            runs.push(written.run);
            long_values = with_values(&long_values, written.long_values.as_ref());
        }
        let former: Vec<u64> = levels.bottom[replaced.clone()].iter().map(|run| run.info.number).collect();
        let ended = self.has_ended().then(|| (self.inputs.len(), self.used_bytes.clone()));
        let inputs = self.inputs.clone();
        let apply = move |levels: &Levels| {
            let present = levels.bottom.get(replaced.clone())?.iter().map(|run| run.info.number);
            let oldest = levels.upper.iter().rev().map(|run| run.info.number);
            if !present.eq(former) || !oldest.take(inputs.len()).eq(inputs.iter().rev().copied()) {
                return None;
            }
            let mut next = levels.clone();
            next.bottom.splice(replaced, runs);
            next.long_values.extend(long_values);
            if let Some((inputs, used_bytes)) = ended {
                next.upper.truncate(next.upper.len() - inputs);
                for (number, used_bytes) in used_bytes {
                    next.set_used(number, used_bytes);
                }
            }
            Some(next)
        };
        Change { files, apply: Box::new(apply) }
    }
}

/// Copies the rows of `bottom` from `start` on into a new run, unmerged. The next step counts their long values.
fn unmerged_rest(store: &Store, bottom: &[Arc<Run>], start: &[u8], pace: &mut Pace<'_>) -> Result<Option<Written>> {
    let mut rows = Merge::new(vec![Source::bottom(bottom, start)?], None)?;
    if rows.current().is_none() {
        return Ok(None);
    }
    let mut run = store.new_bottom_run(start)?;
    while let Some((key, payload)) = rows.row() {
        run.push(key, payload, &mut || pace.pause())?;
        rows.advance()?;
        pace.row_done()?;
    }
    run.finish(&mut || pace.pause()).map(Some)
}

/// Returns the bottom runs from `start` on that the next step merges, and the key at which they end. Small adjacent
/// runs are merged together.
fn next_range(levels: &Levels, start: &[u8]) -> (Range<usize>, Option<Vec<u8>>) {
    let (bottom, run_bytes) = (&levels.bottom, bottom_run_bytes(levels.bottom_bytes()));
    let first = if start.is_empty() { 0 } else { bottom.partition_point(|run| *run.start < *start) };
    let mut bytes = 0;
    let count = bottom[first..].iter().take_while(|run| {
        let is_short = bytes < run_bytes / 2;
        bytes += run.info.bytes + run.info.long_bytes;
        is_short
    });
    let last = first + count.count();
    (first..last, bottom.get(last).map(|run| run.start.clone()))
}

/// Whether any run of `upper` has a row in `start..end`.
fn has_rows(upper: &[Arc<Run>], start: &[u8], end: Option<&[u8]>) -> Result<bool> {
    for run in upper {
        let cursor = RunCursor::seek(run, start, false)?;
        if cursor.key().is_some_and(|key| end.is_none_or(|end| key < end)) {
            return Ok(true);
        }
    }
    Ok(false)
}
