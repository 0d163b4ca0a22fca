//! Verifies a whole archive: each backup by itself, and each piece by replaying it and comparing the state's hashes.

use std::io;

use state::{
    apply::StateMachine,
    history::{Moment, Point},
};
use storage::Engine;

use super::{Archive, Error, Replay, Wanted, replay::chain};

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
        self.refuse_ambiguity(&self.bases[0], &Wanted { at: None, only: None, watch })?;
        let mut holes = Vec::new();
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
                let reached = machine.applied().point();
                holes.extend(self.hole_after(reached)?.map(|last| (base, reached, last)));
            }
            windows.push((replayed.map_or(base.point, |(from, _)| from), machine.applied().point()));
        }
        // Retention keeps some backups longer than their log. It cuts the log at a later backup, unless it is interrupted.
        let in_window = machine.reader().bases()?;
        let is_cut = |index| pieces.len() == 1 || (pieces[0].first - 1..pieces[0].last).contains(&index);
        for (base, reached, last) in holes {
            let has_left =
                bases.iter().any(|it| is_cut(it.point.index)) || in_window.iter().all(|it| it.name != base.name);
            if !(has_left && pieces.iter().all(|piece| piece.first > last)) {
                return Err(Error::Missing { reached, last });
            }
        }
        let oldest = bases[0].point.index;
        Ok(Checked { backups: bases.len(), pieces: pieces.iter().filter(|piece| piece.last > oldest).count(), windows })
    }

    /// Reads the newest backup and the log from there up to `index`, and verifies their checksums. It replays nothing.
    ///
    /// # Errors
    /// The first file that is damaged or missing.
    pub fn check_newest(&self, index: u64, watch: &dyn Fn(Option<Point>) -> io::Result<()>) -> Result<(), Error> {
        let (base, watch) = (self.bases.last().ok_or(Error::NoBase)?, || watch(None).map_err(Error::Stopped));
        let failed = |error| Error::in_file(&base.name, error);
        let mut backup = self.files.open_backup(&base.name).map_err(failed)?.pieces;
        while backup.next().transpose().map_err(|error| failed(backup.damaged(&error)))?.is_some() {
            watch()?;
        }
        let mut reached = base.point;
        for (listed, piece) in self.files.read_each(chain(&self.pieces, reached.index)) {
            reached = piece.and_then(|piece| piece.end()).map_err(|error| Error::in_file(&listed.name, error))?;
            watch()?;
        }
        if reached.index < index {
            Err(Error::Missing { reached, last: self.hole_after(reached)?.unwrap_or(index) })
        } else {
            Ok(())
        }
    }

    /// The last of the entries after `reached` that no piece has, unless they were never archived.
    fn hole_after(&self, reached: Point) -> Result<Option<u64>, Error> {
        let later = self.pieces.iter().filter(|piece| piece.last > reached.index);
        let Some(first) = later.clone().map(|piece| piece.first).min() else { return Ok(None) };
        for listed in later.filter(|piece| piece.first == first) {
            if self.files.piece(listed)?.head.opens_span {
                return Ok(None);
            }
        }
        Ok(Some(first - 1))
    }
}
