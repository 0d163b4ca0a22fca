//! Notices a rollback among files whose lines are unknown, as they are before feature level 9.
//!
//! A rollback leaves pieces that overlap and differ, a piece that has replaced one of the same name, or a backup with a lower index and a later time
//! than another. The states before the first such conflict are common to all histories. A backup after the last conflict begins the history that went on.

use state::{
    command::Command,
    history::{LineId, Point, Step},
};

use super::{
    Archive, Error, Wanted,
    files::{Base, unless_lasting},
};
use crate::{names::Listed, piece::Piece};

/// Two files with different histories.
struct Conflict {
    names: [String; 2],
    /// The first index at which they are known to differ, with the earlier of their times.
    first: Point,
    /// The last such index, with the later of their times.
    last: Point,
}

impl Archive<'_> {
    /// Checks that the files allow only one result for a replay from `base`.
    pub(super) fn refuse_ambiguity(&self, base: &Base, wanted: &Wanted<'_>) -> Result<(), Error> {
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
        conflicts.extend(self.find_replaced(base, wanted)?);
        let is_before_base =
            |Conflict { last, .. }: &Conflict| last.index < base.point.index && last.time_ms <= base.point.time_ms;
        if conflicts.iter().all(is_before_base) {
            return Ok(());
        }
        conflicts.retain(|conflict| wanted.at.is_none_or(|at| at.includes(conflict.first)));
        let first = conflicts.into_iter().min_by_key(|conflict| conflict.first.index);
        first.map_or(Ok(()), |Conflict { names, first, .. }| Err(Error::Ambiguous { names, index: first.index }))
    }

    /// Looks for a piece that ends later than its note in the log says. It reads past the wanted moment, up to the next backup, because
    /// only the last of several replaced pieces is followed by such a note.
    fn find_replaced(&self, base: &Base, wanted: &Wanted<'_>) -> Result<Option<Conflict>, Error> {
        let next = self.bases.iter().find(|next| wanted.at.is_some_and(|at| !at.includes(next.point)));
        let is_suspect = |it: &&Listed| it.line == LineId::NONE && next.is_none_or(|next| it.first <= next.point.index);
        let later = self.pieces.iter().filter(|piece| piece.last > base.point.index);
        let (suspects, mut ends) = (later.clone().take_while(is_suspect).count(), Vec::<(&Listed, Point)>::new());
        for (listed, piece) in self.files.read_each(later.take(suspects + 1)) {
            (wanted.watch)(None).map_err(Error::Stopped)?;
            let piece = unless_lasting(piece.map_err(|error| Error::in_file(&listed.name, error)))?;
            for note in piece.iter().flat_map(notes) {
                let noted = ends.iter().rfind(|(it, _)| (it.first, it.last) == (note.first, note.last));
                if let Some(&(replaced, last)) = noted.filter(|(_, end)| end.time_ms > note.last_ms) {
                    let earlier = ends.iter().take_while(|(_, end)| end.time_ms <= note.last_ms);
                    let common = earlier.last().map_or(base.point, |(_, end)| *end);
                    let first = Point { index: common.index + 1, time_ms: common.time_ms + 1 };
                    return Ok(Some(Conflict { names: [replaced.name.clone(), listed.name.clone()], first, last }));
                }
            }
            ends.extend(piece.and_then(|piece| Some((listed, piece.end().ok()?))));
        }
        Ok(None)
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

/// What a piece's entries say of earlier pieces without a line.
fn notes(piece: &Piece) -> impl Iterator<Item = state::history::Piece> {
    let note = |command: &Command| match command {
        Command::History(step) if let Step::Archived(note, _) = &**step => Some(*note),
        _ => None,
    };
    let entries = piece.entries().map_while(Result::ok);
    entries.flat_map(move |entry| Vec::from_iter(entry.batch().iter().flat_map(|it| &it.commands).filter_map(note)))
}
