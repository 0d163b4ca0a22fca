//! Reads an archive: the backups of one cluster, and the pieces of its log.
//!
//! 1. The newest backup that is not after the wanted moment is installed.
//! 2. The pieces after it are replayed in order. They may overlap, because all hold committed entries.
//! 3. A piece that is missing or damaged ends the replay with an error. Nothing is ever built past it.
//!
//! It needs only the files, so it serves a cluster that restores one tenant and the restore of a cluster that is lost.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Read},
    path::PathBuf,
};

use state::{
    apply::StateMachine,
    history::{Clock, Moment, Point},
    ids::ScopeId,
    snapshot,
};
use storage::Engine;

pub use self::check::Checked;
use self::replay::Replay;
use crate::{Backup, Head, Identities, names, names::Names, piece::Piece};

mod check;
mod replay;

/// The files of a destination.
pub trait Source {
    /// The names that begin with `prefix` and sort after `after`, without those in deeper folders.
    ///
    /// # Errors
    /// When the destination cannot be listed. A folder that does not exist is empty.
    fn list(&self, prefix: &str, after: &str) -> io::Result<Vec<String>>;

    /// Opens a file. It may begin to fetch it, and report a failure at the first read.
    ///
    /// # Errors
    /// When the file cannot be opened.
    fn open(&self, name: &str) -> io::Result<Box<dyn Read + Send>>;
}

/// A destination that is a directory.
pub struct Folder(pub PathBuf);

/// Why an archive yields no state.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The destination cannot be listed.
    #[error("cannot list the archive: {0}")]
    List(#[source] io::Error),
    /// A file cannot be used.
    #[error("{name}: {error}{}", whole_up_to(*reached))]
    File {
        /// Its name.
        name: String,
        /// What is wrong with it.
        error: crate::Error,
        /// The last state that was built, if any.
        reached: Option<Point>,
    },
    /// No piece has some entries that are needed.
    #[error("the piece with the entries {} to {last} is missing, unless the history had a gap there{}", reached.index + 1, whole_up_to(Some(*reached)))]
    Missing {
        /// The last state that was built.
        reached: Point,
        /// The last entry that is missing.
        last: u64,
    },
    /// The moment lies outside the archive.
    #[error("the archive does not reach that moment; the nearest is position {}", nearest.index)]
    Outside {
        /// The nearest state that it has.
        nearest: Point,
    },
    /// The destination has no backup of the cluster.
    #[error("it holds no scheduled backup; those of --history are in the directory `archive`")]
    NoBackup,
    /// The state cannot be stored, or an entry cannot be applied.
    #[error(transparent)]
    State(#[from] state::Fault),
    /// The caller has stopped the replay.
    #[error(transparent)]
    Stopped(io::Error),
}

fn whole_up_to(reached: Option<Point>) -> String {
    reached.map(|point| format!("; the archive is whole up to position {}", point.index)).unwrap_or_default()
}

/// One cluster's archive.
pub struct Archive<'a> {
    source: &'a dyn Source,
    identities: &'a Identities,
    cluster_id: String,
    names: Names,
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

/// A backup whose start is read.
struct Base {
    name: String,
    head: Head,
    point: Point,
}

/// A piece, by its name.
struct Listed {
    name: String,
    first: u64,
    last: u64,
}

impl<'a> Archive<'a> {
    /// The archive of the cluster with this id.
    pub fn new(source: &'a dyn Source, identities: &'a Identities, cluster_id: &str) -> Self {
        Self { source, identities, cluster_id: cluster_id.to_owned(), names: Names::of(&cluster_id) }
    }

    /// The ids of the clusters that have a backup at a destination.
    ///
    /// # Errors
    /// When it cannot be listed, or has no backup.
    pub fn clusters(source: &dyn Source) -> Result<BTreeSet<String>, Error> {
        let names = source.list(names::START, "").map_err(Error::List)?;
        let clusters = BTreeSet::from_iter(names.iter().filter_map(|name| Names::cluster_of(name)).map(str::to_owned));
        if clusters.is_empty() { Err(Error::NoBackup) } else { Ok(clusters) }
    }

    /// The time of day of the entries, from the newest piece that can be read, or else from the newest backup.
    ///
    /// # Errors
    /// When no file can be read.
    pub fn clock(&self) -> Result<Clock, Error> {
        const TRIED_MAX: usize = 16;
        let pieces = self.pieces_after(0)?;
        let read = |listed: &Listed| self.read_piece(listed, self.source.open(&listed.name)).ok();
        match pieces.iter().rev().take(TRIED_MAX).find_map(read) {
            Some(piece) => Ok(piece.head.clock),
            None => Ok(Clock::new(self.base_for(None)?.head.unix_offset_ms)),
        }
    }

    /// Builds the wanted state in an empty state machine. Returns the head of the backup that it began with.
    ///
    /// # Errors
    /// When the archive cannot yield exactly that state. The state machine then holds some earlier one, or none.
    pub fn build<E: Engine>(&self, machine: &mut StateMachine<E>, wanted: &Wanted<'_>) -> Result<Head, Error> {
        let base = self.base_for(wanted.at)?;
        self.install(machine, &base, wanted)?;
        let pieces = self.pieces_after(base.point.index)?;
        let is_reached = Replay { archive: self, wanted }.run(machine, &pieces)?;
        let reached = machine.applied().point();
        match pieces.iter().filter(|piece| piece.last > reached.index).map(|piece| piece.first - 1).min() {
            _ if is_reached || wanted.at.is_some_and(|at| at.is_reached_at(reached)) => Ok(base.head),
            Some(last) => Err(Error::Missing { reached, last }),
            None if wanted.at.is_some() => Err(Error::Outside { nearest: reached }),
            None => Ok(base.head),
        }
    }

    /// The backups that can be opened, oldest first, and the first failure to open one.
    fn bases(&self) -> Result<(Vec<Base>, Option<Error>), Error> {
        let mut names = self.source.list(self.names.stem(), "").map_err(Error::List)?;
        names.retain(|name| self.names.backup_time(name).is_some());
        let (mut bases, mut failure) = (Vec::new(), None);
        for name in names {
            let read = self.open_backup(&name).and_then(|Backup { head, mut pieces }| {
                Ok((head, snapshot::header(&mut pieces).map_err(|error| pieces.damaged(&error))?.point()))
            });
            match read {
                Ok((head, point)) => bases.push(Base { name, head, point }),
                Err(error) => drop(failure.get_or_insert(Error::File { name, error, reached: None })),
            }
        }
        bases.sort_by_key(|base| base.point.index);
        Ok((bases, failure))
    }

    /// A backup that cannot be opened is passed over. The log from an earlier one leads to the same state, or the replay fails.
    fn base_for(&self, at: Option<Moment>) -> Result<Base, Error> {
        let (mut bases, failure) = self.bases()?;
        let oldest = bases.first().map(|base| Error::Outside { nearest: base.point });
        bases.retain(|base| at.is_none_or(|at| at.includes(base.point)));
        match (bases.pop(), failure) {
            // The end of the archive may be in that backup alone.
            (Some(base), Some(failure)) if at.is_none() && self.pieces_after(base.point.index)?.is_empty() => {
                Err(failure)
            }
            (Some(base), _) => Ok(base),
            (None, failure) => Err(failure.or(oldest).unwrap_or(Error::NoBackup)),
        }
    }

    fn open_backup(&self, name: &str) -> Result<Backup<Box<dyn Read>>, crate::Error> {
        Backup::open(self.identities.open(self.source.open(name).map_err(crate::Error::Source)?)?)
    }

    fn install<E: Engine>(&self, machine: &mut StateMachine<E>, base: &Base, wanted: &Wanted<'_>) -> Result<(), Error> {
        let failed = |error| Error::File { name: base.name.clone(), error, reached: None };
        let (mut pieces, mut stopped) = (self.open_backup(&base.name).map_err(failed)?.pieces, None);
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

    /// The pieces that have entries after `index`, in the order of their last entries.
    fn pieces_after(&self, index: u64) -> Result<Vec<Listed>, Error> {
        let names = self.source.list(&self.names.log(), &self.names.before_pieces_after(index)).map_err(Error::List)?;
        let listed = |name: String| self.names.piece_range(&name).map(|(first, last)| Listed { name, first, last });
        let mut pieces: Vec<_> = names.into_iter().filter_map(listed).filter(|piece| piece.last > index).collect();
        pieces.sort_by_key(|piece| (piece.last, piece.first));
        Ok(pieces)
    }

    fn read_piece(&self, listed: &Listed, file: io::Result<Box<dyn Read + Send>>) -> Result<Piece, crate::Error> {
        let piece = Piece::read(self.identities.open(file.map_err(crate::Error::Source)?)?)?;
        if (&piece.head.cluster_id, piece.head.first, piece.head.last) == (&self.cluster_id, listed.first, listed.last)
        {
            return Ok(piece);
        }
        Err(crate::Error::Damaged { place: "in its head".to_owned(), detail: "it has another piece's name".to_owned() })
    }
}

/// Chooses among the `clusters` of a destination, by the start of an id if one is `wanted`.
///
/// # Errors
/// The end of a sentence about the destination.
pub fn choose<'a>(clusters: &'a BTreeSet<String>, wanted: Option<&str>) -> Result<&'a str, String> {
    let all = Vec::from_iter(clusters.iter().map(String::as_str));
    match Vec::from_iter(all.iter().filter(|id| id.starts_with(wanted.unwrap_or("")))).as_slice() {
        [only] => Ok(only),
        [] => Err(format!("holds no backup of that cluster, but of {}", all.join(", "))),
        _ => Err(format!("holds several clusters: give --cluster with one of {}", all.join(", "))),
    }
}

impl Error {
    /// The state nearest to the wanted one that the archive can yield, if that is known.
    pub fn nearest(&self) -> Option<Point> {
        match self {
            Self::File { reached, .. } => *reached,
            Self::Missing { reached: point, .. } | Self::Outside { nearest: point } => Some(*point),
            Self::List(_) | Self::NoBackup | Self::State(_) | Self::Stopped(_) => None,
        }
    }

    /// Whether another attempt may succeed: the destination has failed, or a backup was deleted after it was listed.
    pub fn may_pass(&self) -> bool {
        use io::ErrorKind::{NotFound, PermissionDenied};
        let (Self::List(error) | Self::File { error: crate::Error::Source(error), .. }) = self else { return false };
        match error.kind() {
            // Retention deletes a backup that the window does not count on, so an older one is still there.
            NotFound => matches!(self, Self::File { reached: None, .. }),
            kind => kind != PermissionDenied,
        }
    }
}

impl Source for Folder {
    fn list(&self, prefix: &str, after: &str) -> io::Result<Vec<String>> {
        let folder = &prefix[..prefix.rfind('/').map_or(0, |at| at + 1)];
        let entries = match fs::read_dir(self.0.join(folder)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let names = entries.map(|entry| Ok(format!("{folder}{}", entry?.file_name().to_string_lossy())));
        let mut names = names.collect::<io::Result<Vec<_>>>()?;
        names.retain(|name| name.starts_with(prefix) && name.as_str() > after);
        Ok(names)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(File::open(self.0.join(name))?))
    }
}
