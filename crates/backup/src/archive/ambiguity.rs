//! Notices a rollback among files whose lines are unknown, as they are before feature level 9.
//!
//! A rollback leaves pieces that overlap and differ, or a backup with a lower index and a later time than another. The states before the
//! first such conflict are common to all histories. A backup after the last conflict begins the history that went on.

use state::history::{Moment, Point};

use super::{
    Archive, Error,
    files::{Base, unless_lasting},
};
use crate::names::Listed;

/// Two files with different histories.
struct Conflict {
    names: [String; 2],
    /// The first index at which they are known to differ, with the earlier of their times.
    first: Point,
    /// The last such index, with the later of their times.
    last: Point,
}

impl Archive<'_> {
    /// Checks that the files allow only one result for a replay from `base` up to `at`.
    pub(super) fn refuse_ambiguity(&self, base: &Base, at: Option<Moment>) -> Result<(), Error> {
        if self.lineage.vouches_for(base.line) {
            return Ok(());
        }
        let is_suspect = |[one, next]: &&[Listed; 2]| next.first <= one.last && !self.lineage.vouches_for(one.line);
        let overlaps = self.pieces.array_windows().filter(is_suspect);
        let mut of_pieces =
            overlaps.filter_map(|pair| unless_lasting(self.compare(pair)).map(Option::flatten).transpose());
        let of_bases = self.bases.array_windows().filter(|[one, next]| one.point.time_ms > next.point.time_ms);
        let mut conflicts = Vec::from_iter(of_bases.map(|[one, next]| Conflict {
            names: [one.name.clone(), next.name.clone()],
            first: Point { time_ms: next.point.time_ms, ..one.point },
            last: one.point,
        }));
        conflicts.extend(of_pieces.next().transpose()?);
        conflicts.extend(of_pieces.next_back().transpose()?);
        let is_before_base =
            |Conflict { last, .. }: &Conflict| last.index < base.point.index && last.time_ms <= base.point.time_ms;
        if conflicts.iter().all(is_before_base) {
            return Ok(());
        }
        conflicts.retain(|conflict| at.is_none_or(|at| at.includes(conflict.first)));
        let first = conflicts.into_iter().min_by_key(|conflict| conflict.first.index);
        first.map_or(Ok(()), |Conflict { names, first, .. }| Err(Error::Ambiguous { names, index: first.index }))
    }

    fn compare(&self, [one, next]: &[Listed; 2]) -> Result<Option<Conflict>, Error> {
        let (pieces, from) = ([self.files.piece(one)?, self.files.piece(next)?], one.first.max(next.first));
        let [ones, nexts] = pieces
            .each_ref()
            .map(|piece| piece.entries().map_while(Result::ok).filter(move |it| it.position.index >= from));
        let (mut points, mut first) = ([Point::default(); 2], None);
        for (one, next) in ones.zip(nexts) {
            points = [one.point_after(points[0]), next.point_after(points[1])];
            first = first.or(points.into_iter().min_by_key(|point| point.time_ms).filter(|_| one != next));
        }
        let last = points.into_iter().max_by_key(|point| point.time_ms);
        Ok(first.zip(last).map(|(first, last)| Conflict { names: [one.name.clone(), next.name.clone()], first, last }))
    }
}
