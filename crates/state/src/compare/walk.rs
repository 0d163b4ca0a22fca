//! Finds the keys of a past that are [absent now](crate::restore::missing).

use storage::View;

use super::{NAMED_KEYS_MAX, PAGE_KEYS, Side};
use crate::{
    ids::ScopeId,
    kv::Key,
    layout,
    moves::Progress,
    outcome::Fault,
    query::Reader,
    restore::{
        Difference, Job,
        missing::{DIFFERING_MAX, Merge, Missing, Selection},
    },
};

/// The leader's place in the past.
pub struct Walk {
    selection: Selection,
    next: Option<Vec<u8>>,
    /// The place within a collection.
    progress: Progress,
    /// The number of keys that it has passed.
    pub passed: u64,
    /// What a dry run reports.
    pub difference: Difference,
}

impl Missing {
    /// The walk of a job that has found its past.
    pub fn walk(&self, job: &Job) -> Walk {
        let (next, selection) =
            (self.run_of(job).map_or(Some(Vec::new()), |run| run.next.clone()), self.request.selection.clone());
        Walk { selection, next, progress: Progress::default(), passed: 0, difference: Difference::default() }
    }
}

impl Walk {
    /// The next step, with about `bytes_max` of keys. With 0 it only compares. Keys that have expired at `now_ms` count as absent.
    pub fn step(
        &mut self,
        (past, present): (&Reader<impl View>, &Reader<impl View>),
        scope: ScopeId,
        (bytes_max, now_ms): (usize, u64),
    ) -> Result<Merge, Fault> {
        let (mut merge, mut bytes_left) = (Merge::default(), bytes_max);
        let Some(start) = self.next.take() else { return Ok(merge) };
        let key = |stored: &[u8]| Key::of_stored(stored).map_err(|error| layout::damaged("a value's key", error));
        if !self.progress.backlog.is_empty() {
            let item = past.pack_key(scope, &key(&start)?, &mut self.progress, &mut bytes_left)?;
            let is_last = self.progress.backlog.is_empty();
            self.next = Some(if is_last { [&start[..], &[0]].concat() } else { start });
            return Ok(Merge { part: Some((item, is_last)), next: self.next.clone(), ..merge });
        }
        let (earlier, later) = (Side::of(past, scope, now_ms)?, Side::of(present, scope, now_ms)?);
        for (count, row) in earlier.rows(&start)?.enumerate() {
            let (stored, row) = row?;
            if count == PAGE_KEYS || (bytes_max > 0 && bytes_left == 0) {
                self.next = Some(stored.to_vec());
                break;
            }
            self.passed += 1;
            if !self.selection.covers(&stored) {
                continue;
            }
            match later.row(&stored)? {
                Some(other) if earlier.equals(&row, &later, &other)? => {}
                Some(_) => merge.differing.count(&stored, DIFFERING_MAX),
                None if bytes_max == 0 => self.difference.returning.count(&stored, NAMED_KEYS_MAX),
                None => {
                    let item = past.pack_key(scope, &key(&stored)?, &mut self.progress, &mut bytes_left)?;
                    if !self.progress.backlog.is_empty() {
                        (merge.part, self.next) = (Some((item, false)), Some(stored.to_vec()));
                        break;
                    }
                    merge.items.push(item);
                }
            }
        }
        merge.differing.first.truncate(DIFFERING_MAX - self.difference.changing.first.len());
        self.difference.changing.add(&merge.differing, DIFFERING_MAX);
        Ok(Merge { next: self.next.clone(), ..merge })
    }
}
