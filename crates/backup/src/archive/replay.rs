//! Replays the pieces that continue a state.

use state::{Fault, apply::StateMachine};
use storage::Engine;

use super::{Error, Files, Wanted};
use crate::{names::Listed, piece::Piece};

/// The state is written to its disk when so much of it waits in memory.
const DIRTY_BYTES_MAX: u64 = 8 << 20;
/// A transaction takes no further entry once it has this many commands.
const COMMANDS_MAX: usize = 4_096;

pub(super) struct Replay<'a> {
    pub(super) files: &'a Files<'a>,
    pub(super) wanted: &'a Wanted<'a>,
}

impl Replay<'_> {
    /// Replays until the wanted moment, the first hole, or the end. Returns whether it has seen an entry after the moment.
    pub(super) fn run<E: Engine>(&self, machine: &mut StateMachine<E>, pieces: &[Listed]) -> Result<bool, Error> {
        let mut chain = self.files.read_each(chain(pieces, machine.applied().point().index));
        loop {
            let reached = machine.applied().point();
            if self.wanted.at == Some(state::history::Moment::Index(reached.index)) {
                return Ok(true);
            }
            let Some((listed, piece)) = chain.next() else { return Ok(false) };
            let failed = |error| Error::File { name: listed.name.clone(), error, reached: Some(reached) };
            let piece = piece.map_err(failed)?;
            if self.apply(machine, &piece, failed)? {
                return Ok(true);
            }
            let found = machine.applied().state_hash.to_string();
            if let Some(hash) = piece.head.state_hash.filter(|hash| self.wanted.only.is_none() && *hash != found) {
                let detail = format!("the state after it hashes to {found}, and the cluster's hashed to {hash}");
                return Err(failed(crate::Error::Damaged { place: "or an earlier piece is".to_owned(), detail }));
            }
        }
    }

    fn apply<E: Engine>(
        &self,
        machine: &mut StateMachine<E>,
        piece: &Piece,
        failed: impl Fn(crate::Error) -> Error,
    ) -> Result<bool, Error> {
        let (mut entries, mut point, mut is_past) = (piece.entries(), machine.applied().point(), false);
        while point.index < piece.head.last && !is_past {
            let (mut applying, mut commands) = (machine.begin(), 0);
            while commands < COMMANDS_MAX
                && let Some(entry) = entries.next().transpose().map_err(&failed)?
            {
                let next = entry.point_after(point);
                if next.index <= point.index {
                    continue;
                }
                is_past = self.wanted.at.is_some_and(|at| !at.includes(next));
                if is_past {
                    break;
                }
                applying.replay(&entry, self.wanted.only)?;
                (point, commands) = (next, commands + entry.batch().map_or(1, |batch| batch.commands.len()));
            }
            applying.commit()?;
            bound_memory(&**machine.engine())?;
            (self.wanted.watch)(Some(point)).map_err(Error::Stopped)?;
        }
        Ok(is_past)
    }
}

/// The pieces that continue from `index` without a hole. Of two that do, the one that reaches further is taken.
pub(super) fn chain(pieces: &[Listed], mut index: u64) -> Vec<&Listed> {
    let (mut by_first, mut chain) = (Vec::from_iter(pieces), Vec::new());
    by_first.sort_by_key(|piece| piece.first);
    let mut rest = &by_first[..];
    loop {
        let begun;
        (begun, rest) = rest.split_at(rest.partition_point(|piece| piece.first <= index + 1));
        let Some(next) = begun.iter().filter(|piece| piece.last > index).max_by_key(|piece| piece.last) else {
            return chain;
        };
        index = next.last;
        chain.push(*next);
    }
}

fn bound_memory(engine: &impl Engine) -> Result<(), Fault> {
    if engine.dirty_bytes() >= DIRTY_BYTES_MAX {
        engine.checkpoint()?;
        while engine.compact(&mut |_| true)? {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_passes_overlaps_and_ends_at_a_hole() {
        let ranges = [(1, 4), (5, 7), (5, 9), (8, 12), (13, 13), (15, 20)];
        let pieces = ranges.map(|(first, last)| Listed { name: String::new(), first, last, line: Default::default() });
        let lasts = |index| Vec::from_iter(chain(&pieces, index).iter().map(|piece| piece.last));
        assert_eq!((lasts(2), lasts(13), lasts(14)), (vec![4, 9, 12, 13], vec![], vec![20]));
    }
}
