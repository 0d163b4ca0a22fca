//! A pass is a major compaction: it merges the upper runs into the bottom level, one key range at a time.
//!
//! Long values stay in their files while their rows move. A pass counts the bytes in use in each value file. The next
//! pass moves the remaining values out of mostly unused files ([`super::value_files`]), even if it has no upper runs to
//! merge.
//!
//! Runs and value files are both in key order. So after each step, the start of each upper run and of each file that is being emptied is
//! garbage, and is freed. A store of format 14 cannot say so in its manifest: it keeps them whole until the pass ends.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use super::{policy::PassPlan, shadow};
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
    fs::Disk,
};

/// In format 14, a step ends after writing this many runs, and copies the rest of its bottom runs. An import can put gigabytes into the key
/// range of one run, and merges of newer upper runs must wait for the step.
const FORMAT_14_RUNS_MAX: usize = 4;

/// A pass in progress.
#[derive(Clone, Debug)]
pub(super) struct Pass {
    /// The file numbers of the upper runs that the pass merges, newest first.
    inputs: Vec<u64>,
    /// The key at which the next step begins, or `None` once the pass has ended.
    start: Option<Vec<u8>>,
    /// For each value file that existed when the pass began, the bytes that the rows merged so far refer to.
    used_bytes: BTreeMap<u64, u64>,
    /// For each file that is being emptied, the offset after the last value that this step has copied.
    copied: BTreeMap<u64, u64>,
    /// The size of the live rows that the pass merges.
    live_bytes: u64,
    plan: PassPlan,
}

/// The store, the disk for the new files, and the size of a new run.
#[derive(Clone, Copy)]
struct Target<'a> {
    store: &'a Store,
    disk: &'a Arc<dyn Disk>,
    run_bytes: u64,
    trims: bool,
}

impl Pass {
    pub(super) fn begin(levels: &Levels, plan: PassPlan) -> Self {
        Self {
            inputs: levels.upper.iter().map(|run| run.info.number).collect(),
            start: Some(Vec::new()),
            used_bytes: levels.long_values.keys().map(|number| (*number, 0)).collect(),
            copied: BTreeMap::new(),
            live_bytes: shadow::live_bytes(levels),
            plan,
        }
    }

    /// Begins again with all upper runs if the newer ones have deleted an eighth of the rows, which this pass would still rewrite.
    pub(super) fn restart_if_outdated(&mut self, levels: &Levels) {
        if self.live_bytes(levels) < self.live_bytes / 8 * 7 {
            *self = Self::begin(levels, self.plan.clone());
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

    /// As [`shadow::live_bytes`], which is inexact for trimmed runs.
    pub(super) fn live_bytes(&self, levels: &Levels) -> u64 {
        shadow::with_runs(self.live_bytes, &levels.upper[..levels.upper.len() - self.inputs.len()])
    }

    /// Merges the next key range that has anything to rewrite. Also returns the offsets before which value files are garbage afterwards.
    pub(super) fn step(
        &mut self,
        (store, disk): (&Store, &Arc<dyn Disk>),
        levels: &Levels,
        run_bytes: u64,
        pace: &mut Pace<'_>,
    ) -> Result<(Change, Vec<(u64, u64)>)> {
        let target = Target { store, disk, run_bytes, trims: !store.has_format_14.load(Relaxed) };
        let upper = &levels.upper[levels.upper.len() - self.inputs.len()..];
        let mut merged = Vec::new();
        let mut replaced = 0..0;
        while let Some(start) = self.start.take() {
            let (runs, end) = next_range(levels, &start, run_bytes);
            self.start = end.clone();
            if runs.len() == 1 && !has_rows(upper, &start, end.as_deref())? && self.keeps(&levels.bottom[runs.start])? {
                continue;
            }
            merged = self.merge(target, levels, (upper, runs.clone()), (&start, end.as_deref()), pace)?;
            replaced = runs;
            break;
        }
        let copied = std::mem::take(&mut self.copied).into_iter().filter(|_| target.trims);
        Ok((self.change(target, levels, merged, replaced)?, copied.collect()))
    }

    /// Merges `upper` with some bottom runs. If the range is too large for one step, records where the next step
    /// begins.
    fn merge(
        &mut self,
        target @ Target { store, disk, run_bytes, trims }: Target<'_>,
        levels: &Levels,
        (upper, bottom): (&[Run], Range<usize>),
        (start, end): (&[u8], Option<&[u8]>),
        pace: &mut Pace<'_>,
    ) -> Result<Vec<Written>> {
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
                if done.len() == if trims { 1 } else { FORMAT_14_RUNS_MAX } {
                    done.extend(if trims { None } else { unmerged_rest(target, bottom, floor, pace)? });
                    self.start = Some(floor.to_vec());
                    break;
                }
                let run = match &mut current {
                    Some(run) => run,
                    None => current.insert(store.new_bottom_run(disk, floor)?),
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
            self.copied.insert(value.file, value.offset + u64::from(value.bytes));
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
        if run.info.long_bytes == 0 || run.trimmed_bytes.is_some() {
            return Ok(run.trimmed_bytes.is_none());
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

    /// Builds the change that replaces some bottom runs with `merged`, and trims the inputs. The last step of a pass also drops the upper
    /// runs and the unused value files.
    fn change(
        &self,
        target: Target<'_>,
        levels: &Levels,
        merged: Vec<Written>,
        replaced: Range<usize>,
    ) -> Result<Change> {
        let mut files: NewFiles = target.store.no_files();
        let (mut runs, mut long_values) = (Vec::new(), BTreeMap::new());
        for written in merged {
            files.append(written.files);
            runs.push(written.run);
            long_values = with_values(&long_values, written.long_values.as_ref());
        }
        let mut upper = levels.upper[levels.upper.len() - self.inputs.len()..].to_vec();
        if let Some(floor) = self.start.as_deref().filter(|_| target.trims) {
            upper = upper.iter().map(|run| run.trimmed(floor)).collect::<Result<_>>()?;
            for at in replaced.clone().filter(|at| levels.bottom.get(at + 1).is_none_or(|next| *next.start > *floor)) {
                let unfinished = &levels.bottom[at];
                runs.push(if *unfinished.start < *floor { unfinished.trimmed(floor)? } else { unfinished.clone() });
            }
        }
        let former: Vec<u64> = levels.bottom[replaced.clone()].iter().map(|run| run.info.number).collect();
        let ended = self.has_ended().then(|| self.used_bytes.clone());
        let inputs = self.inputs.clone();
        let apply = move |levels: &Levels| {
            let present = levels.bottom.get(replaced.clone())?.iter().map(|run| run.info.number);
            let oldest = levels.upper.iter().rev().map(|run| run.info.number);
            if !present.eq(former) || !oldest.take(inputs.len()).eq(inputs.iter().rev().copied()) {
                return None;
            }
            let mut next = Levels { readers: Arc::default(), ..levels.clone() };
            next.bottom.splice(replaced, runs);
            next.long_values.extend(long_values);
            next.upper.truncate(next.upper.len() - inputs.len());
            match ended {
                Some(used_bytes) => used_bytes.into_iter().for_each(|(number, bytes)| next.set_used(number, bytes)),
                None => next.upper.extend(upper),
            }
            Some(next)
        };
        Ok(Change { files, apply: Box::new(apply) })
    }
}

/// Copies the rows of `bottom` from `start` on into a new run, unmerged. The next step counts their long values.
fn unmerged_rest(target: Target<'_>, bottom: &[Run], start: &[u8], pace: &mut Pace<'_>) -> Result<Option<Written>> {
    let mut rows = Merge::new(vec![Source::bottom(bottom, start)?], None)?;
    if rows.current().is_none() {
        return Ok(None);
    }
    let mut run = target.store.new_bottom_run(target.disk, start)?;
    while let Some((key, payload)) = rows.row() {
        run.push(key, payload, &mut || pace.pause())?;
        rows.advance()?;
        pace.row_done()?;
    }
    run.finish(&mut || pace.pause()).map(Some)
}

/// Returns the bottom runs from `start` on that the next step merges, and the key at which they end. Small adjacent
/// runs are merged together.
fn next_range(levels: &Levels, start: &[u8], run_bytes: u64) -> (Range<usize>, Option<Vec<u8>>) {
    let bottom = &levels.bottom;
    let first = if start.is_empty() { 0 } else { bottom.partition_point(|run| *run.start < *start) };
    let mut bytes = 0;
    let count = bottom[first..].iter().take_while(|run| {
        let is_short = bytes < run_bytes / 2;
        bytes += run.bytes();
        is_short
    });
    let last = first + count.count();
    (first..last, bottom.get(last).map(|run| run.start.to_vec()))
}

/// Whether any run of `upper` has a row or a range tombstone in `start..end`.
fn has_rows(upper: &[Run], start: &[u8], end: Option<&[u8]>) -> Result<bool> {
    for run in upper {
        let cursor = RunCursor::seek(run, start, false)?;
        let mut firsts = cursor.key().into_iter().chain(run.ranges_from(start).next().map(|(first, _)| first));
        if firsts.any(|key| end.is_none_or(|end| key < end)) {
            return Ok(true);
        }
    }
    Ok(false)
}
