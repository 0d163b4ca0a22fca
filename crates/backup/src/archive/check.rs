//! Verifies a whole archive: each backup by itself, and each piece by replaying it and comparing the state's hashes.

use std::io;

use state::{
    apply::StateMachine,
    history::{Moment, Point},
};
use storage::Engine;

use super::{Archive, Base, Error, Replay, Wanted};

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
        mut self,
        machine: &mut StateMachine<E>,
        watch: &dyn Fn(Option<Point>) -> io::Result<()>,
    ) -> Result<Checked, Error> {
        self.unread.pop().map_or(Ok(()), Err)?;
        self.refuse_ambiguity(&self.bases[0], None)?;
        let (Self { files, bases, pieces, .. }, mut windows) = (&self, Vec::<(Point, Point)>::new());
        for (base, next) in bases.iter().zip(bases.iter().skip(1).map(Some).chain([None])) {
            let wanted = Wanted { at: next.map(|next| Moment::Index(next.point.index)), only: None, watch };
            let replayed = windows.pop_if(|(_, to)| to.index == base.point.index);
            let replayed = replayed.map(|(from, _)| (from, machine.applied().state_hash));
            self.install(machine, base, &wanted)?;
            if replayed.is_some_and(|(_, hash)| hash != machine.applied().state_hash) {
                let (place, detail) = ("or the log before it is".to_owned(), "their states differ".to_owned());
                return Err(Error::in_file(&base.name, crate::Error::Damaged { place, detail }));
            }
            if next.is_none() {
                self.replay(machine, &wanted)?;
            } else if !(Replay { files, wanted: &wanted }).run(machine, pieces)? {
                self.check_hole(base, machine.applied().point())?;
            }
            windows.push((replayed.map_or(base.point, |(from, _)| from), machine.applied().point()));
        }
        let oldest = bases[0].point.index;
        Ok(Checked { backups: bases.len(), pieces: pieces.iter().filter(|piece| piece.last > oldest).count(), windows })
    }

    /// Checks that the entries between `reached` and the next backup were never archived, or have left the window.
    fn check_hole(&self, base: &Base, reached: Point) -> Result<(), Error> {
        let later = self.pieces.iter().filter(|piece| piece.last > reached.index);
        let Some(first) = later.clone().map(|piece| piece.first).min() else { return Ok(()) };
        if reached == base.point && self.pieces.iter().all(|piece| piece.first >= first) {
            return Ok(());
        }
        for listed in later.filter(|piece| piece.first == first) {
            if self.files.piece(listed)?.head.opens_span {
                return Ok(());
            }
        }
        Err(Error::Missing { reached, last: first - 1 })
    }
}
