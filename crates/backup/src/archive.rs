//! Reads an archive: the backups of one cluster, and the pieces of its log.
//!
//! 1. One history is chosen, and the files of all others are left out (`tips`, `ambiguity`).
//! 2. The newest backup that is not after the wanted moment is installed. One that cannot be read gives way to an earlier one, if the log
//!    leads from there to the same state.
//! 3. The pieces after it are replayed in order. They may overlap, because all hold committed entries.
//! 4. A piece that is missing or damaged ends the replay with an error. Nothing is ever built past it.
//!
//! It needs only the files, so it serves a cluster that restores one tenant and the restore of a cluster that is lost.

use std::io;

use state::{
    apply::StateMachine,
    history::{self, Clock, LineId, Lineage, Moment, Point},
    ids::ScopeId,
    snapshot,
};
use storage::Engine;

pub use self::{
    check::Checked,
    error::Error,
    files::{Clusters, Files, Folder, Source, choose, clusters},
    tips::Tip,
};
use self::{
    files::{Base, unless_lasting},
    replay::Replay,
};
use crate::{Head, names::Listed};

mod ambiguity;
mod check;
mod error;
mod files;
mod replay;
#[cfg(test)]
mod tests;
mod tips;

/// One history of one cluster.
pub struct Archive<'a> {
    files: Files<'a>,
    lineage: Lineage,
    bases: Vec<Base>,
    pieces: Vec<Listed>,
    /// The failures of files that may belong to this history: backups, and the pieces of a later line.
    unread: Vec<Error>,
    revision_max: u64,
    /// The other histories of the cluster.
    pub forks: Vec<Tip>,
    /// Whether a later line that cannot be read uses positions of this history again.
    pub may_be_abandoned: bool,
}

/// Which history to read.
#[derive(Clone, Copy)]
pub enum Choice<'a> {
    /// The one that ends in this line, or else the one that was written last.
    Line(Option<LineId>),
    /// That of a running cluster, which knows its lineage and its backups.
    Own(&'a Lineage, &'a [history::Base]),
}

/// What to build from an archive.
pub struct Wanted<'a> {
    /// The moment. `None` for the last that the archive has.
    pub at: Option<Moment>,
    /// The one scope whose data is needed. The state's hashes are verified only without it.
    pub only: Option<ScopeId>,
    /// Is called often, with the state so far, or `None` while a backup is read. It stops the replay by returning an error.
    pub watch: &'a dyn Fn(Option<Point>) -> io::Result<()>,
}

/// A state that was built.
pub struct Built {
    /// The head of the backup that it began with.
    pub head: Head,
    /// The failures of the files that it has done without.
    pub passed: Vec<Error>,
}

impl<'a> Archive<'a> {
    /// Lists the files, and reads the start of each backup and the end of each history.
    ///
    /// # Errors
    /// When the destination fails, or has no such history.
    pub fn open(files: Files<'a>, choice: Choice<'_>) -> Result<Self, Error> {
        let ((mut bases, mut unread), mut pieces) = (files.bases()?, files.pieces()?);
        let own = if let Choice::Own(lineage, _) = choice { Some(lineage) } else { None };
        let mut forks = tips::find(&files, &bases, &pieces, own)?;
        let of_bases = bases.iter().filter_map(|base| Some(base.head.origin.as_ref()?.revision_max));
        let revision_max = forks.iter().filter_map(|tip| tip.revision_max).chain(of_bases).max().unwrap_or(0);
        let mut may_be_abandoned = false;
        let lineage = match choice {
            Choice::Own(lineage, known) => {
                bases.retain(|base| known.iter().any(|it| it.name == base.name && it.point == base.point));
                lineage.clone()
            }
            Choice::Line(line) => {
                let at =
                    forks.iter().rposition(|tip| tip.lineage.is_some() && line.is_none_or(|line| line == tip.line));
                let Some(at) = at else {
                    let unknown = line.map(|_| Error::NoSuchLine(forks.iter().map(|tip| tip.line).collect()));
                    return Err(unread.pop().or(unknown).unwrap_or(Error::NoBackup));
                };
                // Nothing says whether a later line that cannot be read continues this one.
                let end = forks[at].end.index;
                for later in forks.extract_if(at.., |tip| tip.lineage.is_none() && line.is_none()) {
                    let mut own = pieces.iter().filter(|piece| piece.line == later.line);
                    may_be_abandoned |= own.clone().any(|piece| piece.first <= end);
                    unread.extend(own.next_back().and_then(|piece| files.end_of(piece).err()));
                }
                forks.remove(at).lineage.unwrap_or_default()
            }
        };
        bases.retain(|base| lineage.includes(base.line, base.point.index));
        pieces.retain(|piece| lineage.uses_piece(piece.line, piece.last));
        if bases.is_empty() {
            return Err(unread.pop().unwrap_or(Error::NoBase));
        }
        Ok(Self { files, lineage, bases, pieces, unread, revision_max, forks, may_be_abandoned })
    }

    /// The time of day of the entries, from the newest piece that can be read, or else from the newest backup.
    ///
    /// # Errors
    /// When the destination fails.
    pub fn clock(&self) -> Result<Clock, Error> {
        let of_backup = || Clock::new(self.bases.last().map_or(0, |base| base.head.unix_offset_ms));
        Ok(self.files.newest(self.pieces.iter())?.map_or_else(of_backup, |piece| piece.head.clock))
    }

    /// The highest revision that any history at the destination records. Other clusters count too, because they may have been rebuilt from
    /// this one.
    ///
    /// # Errors
    /// When the destination fails.
    pub fn revision_max(&self) -> Result<u64, Error> {
        let Files { source, identities, cluster_id, .. } = &self.files;
        clusters(*source)?.keys().filter(|id| *id != cluster_id).try_fold(self.revision_max, |max, id| {
            let other = unless_lasting(Self::open(Files::new(*source, identities, id), Choice::Line(None)))?;
            Ok(other.map_or(max, |other| other.revision_max.max(max)))
        })
    }

    /// Builds the wanted state in an empty state machine.
    ///
    /// # Errors
    /// When the archive cannot yield exactly that state. The state machine then holds some earlier one, or none.
    pub fn build<E: Engine>(mut self, machine: &mut StateMachine<E>, wanted: &Wanted<'_>) -> Result<Built, Error> {
        let mut passed = std::mem::take(&mut self.unread);
        let mut usable = self.bases.iter().rev().filter(|base| wanted.at.is_none_or(|at| at.includes(base.point)));
        let base = loop {
            let Some(base) = usable.next() else {
                return Err(most_hopeful(passed).unwrap_or(Error::Outside { nearest: self.bases[0].point }));
            };
            self.refuse_ambiguity(base, wanted)?;
            match self.install(machine, base, wanted) {
                Err(error @ Error::File { .. }) => passed.push(error),
                installed => break installed.map(|()| base)?,
            }
        };
        let replayed = self.replay(machine, wanted);
        if replayed.is_ok() && wanted.at.is_some() {
            return Ok(Built { head: base.head.clone(), passed });
        }
        // The wanted state may be in a file that was passed over, and in no other.
        let (state, point) = (machine.reader(), machine.applied().point());
        let noted_unix_ms =
            state.last_backup()?.map(|last| last.created_unix_ms).max(self.files.names.backup_time(&base.name));
        let is_behind = |name: &str| match self.bases.iter().find(|base| base.name == name) {
            Some(base) => base.point.index <= point.index,
            None => self.files.names.backup_time(name).is_some_and(|unix_ms| Some(unix_ms) <= noted_unix_ms),
        };
        let ahead = passed.extract_if(.., |error| !matches!(error, Error::File { name, .. } if is_behind(name)));
        match (most_hopeful(ahead.collect()), replayed) {
            (_, Err(error)) if error.nearest().is_none() => Err(error),
            (Some(Error::File { name, error, .. }), replayed) => {
                Err(Error::File { name, error, reached: replayed.err().map_or(Some(point), |it| it.nearest()) })
            }
            (_, replayed) => replayed.map(|()| Built { head: base.head.clone(), passed }),
        }
    }

    fn replay<E: Engine>(&self, machine: &mut StateMachine<E>, wanted: &Wanted<'_>) -> Result<(), Error> {
        let is_reached = Replay { files: &self.files, wanted }.run(machine, &self.pieces)?;
        let reached = machine.applied().point();
        match self.pieces.iter().filter(|piece| piece.last > reached.index).map(|piece| piece.first - 1).min() {
            _ if is_reached || wanted.at.is_some_and(|at| at.is_reached_at(reached)) => Ok(()),
            Some(last) => Err(Error::Missing { reached, last }),
            None if wanted.at.is_some() => Err(Error::Outside { nearest: reached }),
            None => Ok(()),
        }
    }

    fn install<E: Engine>(&self, machine: &mut StateMachine<E>, base: &Base, wanted: &Wanted<'_>) -> Result<(), Error> {
        let failed = |error| Error::in_file(&base.name, error);
        let (mut pieces, mut stopped) = (self.files.open_backup(&base.name).map_err(failed)?.pieces, None);
        let watched = pieces.by_ref().map_while(|piece| {
            stopped = (wanted.watch)(None).err();
            stopped.is_none().then_some(piece)
        });
        let installed = match wanted.only {
            Some(scope) => machine.install_only(scope, watched),
            None => machine.install(watched),
        };
        match (installed, stopped) {
            (_, Some(stopped)) => Err(Error::Stopped(stopped)),
            (Ok(()), None) => Ok(()),
            (Err(snapshot::Error::Storage(error)), None) => Err(Error::State(error.into())),
            (Err(error), None) => Err(failed(pieces.damaged(&error))),
        }
    }
}

/// The failure to report. One that can be mended comes first, so that nobody settles for an earlier state without need.
fn most_hopeful(failures: Vec<Error>) -> Option<Error> {
    failures.into_iter().max_by_key(|it| (it.may_pass(), !matches!(it, Error::File { error, .. } if error.is_loss())))
}
