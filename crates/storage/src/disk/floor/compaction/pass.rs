//! A pass merges the upper runs into the bottom, one range of keys after the other.
//!
//! Long values stay where they are while their rows move. A pass counts how much of each of their files is in use, and
//! the next one moves what is left in files with much waste ([`super::value_files`]). That pass may have no upper runs to merge.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use super::{bottom_run_bytes, policy::PassPlan};
use crate::{
    disk::floor::{
        Floor, Store,
        block::Payload,
        merge::{Merge, Source},
        run::{Run, RunCursor},
        store::{Change, NewFiles, NewRun, Written, with_values},
    },
    disk::pace::Pace,
    engine::Result,
};

/// A step ends when it has filled so many runs. An import may bring gigabytes into the range of one run, and newer upper runs
/// wait for the step.
const STEP_RUNS_MAX: usize = 4;

/// A pass that is under way.
#[derive(Clone, Debug)]
pub(super) struct Pass {
    /// The numbers of the upper runs that it merges, the newest first.
    inputs: Vec<u64>,
    /// Where the next step begins. None at the end.
    start: Option<Vec<u8>>,
    /// How much of each file of long values the rows so far use. The files are those of the beginning.
    used_bytes: BTreeMap<u64, u64>,
    pub(super) plan: PassPlan,
}

impl Pass {
    pub(super) fn begin(floor: &Floor, plan: PassPlan) -> Self {
        Self {
            inputs: floor.upper.iter().map(|run| run.info.number).collect(),
            start: Some(Vec::new()),
            used_bytes: floor.long_values.keys().map(|number| (*number, 0)).collect(),
            plan,
        }
    }

    /// How many upper runs it merges.
    pub(super) fn inputs(&self) -> usize {
        self.inputs.len()
    }

    /// Whether the upper runs that it merges are still the oldest of `floor`, and its files of long values are still there.
    pub(super) fn is_of(&self, floor: &Floor) -> bool {
        let oldest = floor.upper.iter().rev().map(|run| run.info.number);
        oldest.take(self.inputs.len()).eq(self.inputs.iter().rev().copied())
            && self.used_bytes.keys().all(|number| floor.long_values.contains_key(number))
    }

    pub(super) fn has_ended(&self) -> bool {
        self.start.is_none()
    }

    /// Merges the next range that needs it.
    pub(super) fn step(&mut self, store: &Store, floor: &Floor, pace: &mut Pace<'_>) -> Result<Change> {
        let upper = &floor.upper[floor.upper.len() - self.inputs.len()..];
        let mut merged = Vec::new();
        let mut replaced = 0..0;
        while let Some(start) = self.start.take() {
            let (runs, end) = next_range(floor, &start);
            self.start = end.clone();
            if runs.len() == 1 && !has_rows(upper, &start, end.as_deref())? && self.keeps(&floor.bottom[runs.start])? {
                continue;
            }
            merged = self.merge(store, floor, (upper, runs.clone()), (&start, end.as_deref()), pace)?;
            replaced = runs;
            break;
        }
        Ok(self.change(store, floor, merged, replaced))
    }

    /// Merges `upper` with some runs of the bottom. Where that is too much for one step, it notes where the next one begins.
    fn merge(
        &mut self,
        store: &Store,
        floor: &Floor,
        (upper, bottom): (&[Arc<Run>], Range<usize>),
        (start, end): (&[u8], Option<&[u8]>),
        pace: &mut Pace<'_>,
    ) -> Result<Vec<Written>> {
        let run_bytes = bottom_run_bytes(floor.bottom_bytes());
        let seek = |run| RunCursor::seek(run, start, false).map(Source::Run);
        let mut sources = upper.iter().map(|run| seek(run)).collect::<Result<Vec<_>>>()?;
        let bottom = &floor.bottom[bottom];
        sources.push(Source::bottom(bottom, start)?);
        let mut rows = Merge::new(sources)?;
        let (mut done, mut current): (Vec<Written>, Option<NewRun<'_>>) = (Vec::new(), None);
        while let Some((key, payload)) = rows.current().and_then(|row| row.key().zip(row.payload()))
            && end.is_none_or(|end| key < end)
        {
            if !payload.is_removal() {
                if let Some(full) = current.take_if(|run| run.bytes() >= run_bytes) {
                    done.push(full.finish(&mut || pace.pause())?);
                }
                if done.len() == STEP_RUNS_MAX {
                    done.extend(unmerged_rest(store, bottom, key, pace)?);
                    self.start = Some(key.to_vec());
                    break;
                }
                let run = match &mut current {
                    Some(run) => run,
                    None => current.insert(store.new_bottom_run()?),
                };
                self.copy(floor, key, payload, run, pace)?;
            }
            rows.advance()?;
            pace.row_done()?;
        }
        if let Some(last) = current {
            done.push(last.finish(&mut || pace.pause())?);
        }
        Ok(done)
    }

    /// Copies a living row, and its long value out of a file that is being emptied.
    fn copy(
        &mut self,
        floor: &Floor,
        key: &[u8],
        payload: Payload<'_>,
        run: &mut NewRun<'_>,
        pace: &mut Pace<'_>,
    ) -> Result<()> {
        let Payload::Long(value) = payload else { return run.push(key, payload, &mut || pace.pause()) };
        if self.plan.emptied.contains(&value.file) {
            return run.put(key, &floor.long_value(key, &value)?, &mut || pace.pause());
        }
        self.count(value.file, value.bytes);
        run.push(key, payload, &mut || pace.pause())
    }

    fn count(&mut self, file: u64, bytes: u32) {
        if let Some(used_bytes) = self.used_bytes.get_mut(&file) {
            *used_bytes += u64::from(bytes);
        }
    }

    /// Counts the long values of a run that no upper run changes. Answers whether it can stay as it is.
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

    /// Puts `merged` in the place of some runs of the bottom. The last step also ends the upper runs, and the files of long
    /// values that nothing uses any more.
    fn change(&self, store: &Store, floor: &Floor, merged: Vec<Written>, replaced: Range<usize>) -> Change {
        let mut files: NewFiles = store.no_files();
        let mut runs = Vec::new();
        let mut long_values = floor.long_values.clone();
        long_values.clear();
        for written in merged {
            files.append(written.files);
            runs.push(written.run);
            long_values = with_values(&long_values, written.long_values.as_ref());
        }
        let former: Vec<u64> = floor.bottom[replaced.clone()].iter().map(|run| run.info.number).collect();
        let ended = self.has_ended().then(|| (self.inputs.len(), self.used_bytes.clone()));
        let inputs = self.inputs.clone();
        let apply = move |floor: &Floor| {
            let present = floor.bottom.get(replaced.clone())?.iter().map(|run| run.info.number);
            let oldest = floor.upper.iter().rev().map(|run| run.info.number);
            if !present.eq(former) || !oldest.take(inputs.len()).eq(inputs.iter().rev().copied()) {
                return None;
            }
            let mut next = floor.clone();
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

/// A run with the rows that `bottom` has from `start` on, as they are. The next step counts their long values.
fn unmerged_rest(store: &Store, bottom: &[Arc<Run>], start: &[u8], pace: &mut Pace<'_>) -> Result<Option<Written>> {
    let mut rows = Source::bottom(bottom, start)?;
    if rows.key().is_none() {
        return Ok(None);
    }
    let mut run = store.new_bottom_run()?;
    while let Some((key, payload)) = rows.key().zip(rows.payload()) {
        run.push(key, payload, &mut || pace.pause())?;
        rows.advance()?;
        pace.row_done()?;
    }
    run.finish(&mut || pace.pause()).map(Some)
}

/// The runs of the bottom from `start` on that a step merges, and where they end. Short ones are joined.
fn next_range(floor: &Floor, start: &[u8]) -> (Range<usize>, Option<Vec<u8>>) {
    let (bottom, run_bytes) = (&floor.bottom, bottom_run_bytes(floor.bottom_bytes()));
    let first = if start.is_empty() { 0 } else { bottom.partition_point(|run| *run.first_key < *start) };
    let mut bytes = 0;
    let count = bottom[first..].iter().take_while(|run| {
        let is_short = bytes < run_bytes / 2;
        bytes += run.info.bytes + run.info.long_bytes;
        is_short
    });
    let last = first + count.count();
    (first..last, bottom.get(last).map(|run| run.first_key.clone()))
}

/// Whether any of `upper` has a row from `start` to `end`.
fn has_rows(upper: &[Arc<Run>], start: &[u8], end: Option<&[u8]>) -> Result<bool> {
    for run in upper {
        let cursor = RunCursor::seek(run, start, false)?;
        if cursor.key().is_some_and(|key| end.is_none_or(|end| key < end)) {
            return Ok(true);
        }
    }
    Ok(false)
}
