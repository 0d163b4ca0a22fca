//! Verifies a whole archive: each backup by itself, and each piece by replaying it and comparing the state's hashes.

use std::io;

use state::{
    apply::StateMachine,
    history::{Moment, Point},
};
use storage::Engine;

use super::{Archive, Base, Error, Listed, Replay, Wanted};

/// An archive that is whole.
pub struct Checked {
    /// The number of its backups.
    pub backups: usize,
    /// The number of its pieces after the oldest backup.
    pub pieces: usize,
    /// The first and the last state of each range that can be restored. The cluster has archived nothing in between.
    pub windows: Vec<(Point, Point)>,
}

impl Archive<'_> {
    /// Verifies all files, with `machine` as scratch space. `watch` is as in [`Wanted`].
    ///
    /// # Errors
    /// The first file that is damaged or missing.
    pub fn check<E: Engine>(
        &self,
        machine: &mut StateMachine<E>,
        watch: &dyn Fn(Option<Point>) -> io::Result<()>,
    ) -> Result<Checked, Error> {
        let (bases, failure) = self.bases()?;
        failure.map_or(Ok(()), Err)?;
        let (pieces, mut windows) = (self.pieces_after(0)?, Vec::<(Point, Point)>::new());
        for (base, next) in bases.iter().zip(bases.iter().skip(1).map(Some).chain([None])) {
            let wanted = Wanted { at: next.map(|next| Moment::Index(next.point.index)), only: None, watch };
            let replayed = windows.pop_if(|(_, to)| to.index == base.point.index);
            let replayed = replayed.map(|(from, _)| (from, machine.applied().state_hash));
            self.install(machine, base, &wanted)?;
            if replayed.is_some_and(|(_, hash)| hash != machine.applied().state_hash) {
                let (place, detail) = ("or the log before it is".to_owned(), "their states differ".to_owned());
                let error = crate::Error::Damaged { place, detail };
                return Err(Error::File { name: base.name.clone(), error, reached: None });
            }
            let is_reached = Replay { archive: self, wanted: &wanted }.run(machine, &pieces)?;
            let reached = machine.applied().point();
            if !is_reached {
                self.check_hole(&pieces, base, reached)?;
            }
            windows.push((replayed.map_or(base.point, |(from, _)| from), reached));
        }
        let oldest = bases.first().ok_or(Error::NoBackup)?.point.index;
        Ok(Checked { backups: bases.len(), pieces: pieces.iter().filter(|piece| piece.last > oldest).count(), windows })
    }

    /// Checks that the entries after `reached` were never archived, or have left the window.
    fn check_hole(&self, pieces: &[Listed], base: &Base, reached: Point) -> Result<(), Error> {
        let later = pieces.iter().filter(|piece| piece.last > reached.index);
        let Some(first) = later.clone().map(|piece| piece.first).min() else { return Ok(()) };
        if reached == base.point && pieces.iter().all(|piece| piece.first >= first) {
            return Ok(());
        }
        for listed in later.filter(|piece| piece.first == first) {
            let piece = self.read_piece(listed, self.source.open(&listed.name));
            if piece.map_err(|error| Error::File { name: listed.name.clone(), error, reached: None })?.head.opens_span {
                return Ok(());
            }
        }
        Err(Error::Missing { reached, last: first - 1 })
    }
}
