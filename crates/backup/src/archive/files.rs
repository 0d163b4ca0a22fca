//! Lists and opens the files of a destination.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fs::{self, File},
    io::{self, Read},
    path::PathBuf,
};

use jiff::Timestamp;
use state::{
    history::{LineId, Point},
    snapshot,
};

use super::Error;
use crate::{
    Backup, Head, Identities, Origin,
    names::{self, Listed, Names},
    piece::Piece,
};

/// So many pieces are fetched at a time, because a day has thousands of small ones.
const FETCHED_MAX: usize = 16;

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

/// One cluster's files.
pub struct Files<'a> {
    pub(super) source: &'a dyn Source,
    pub(super) identities: &'a Identities,
    pub(super) cluster_id: String,
    pub(super) names: Names,
}

/// A backup whose start is read.
pub(super) struct Base {
    pub(super) name: String,
    pub(super) head: Head,
    pub(super) point: Point,
    pub(super) line: LineId,
}

impl<'a> Files<'a> {
    /// The files of the cluster with this id.
    pub fn new(source: &'a dyn Source, identities: &'a Identities, cluster_id: &str) -> Self {
        Self { source, identities, cluster_id: cluster_id.to_owned(), names: Names::of(&cluster_id) }
    }

    /// The backups that can be opened, in the order of their indexes, and the failures of the others.
    pub(super) fn bases(&self) -> Result<(Vec<Base>, Vec<Error>), Error> {
        let mut names = self.source.list(self.names.stem(), "").map_err(Error::List)?;
        names.retain(|name| self.names.backup_time(name).is_some());
        names.sort_unstable();
        let (mut bases, mut failures) = (Vec::new(), Vec::new());
        for name in names {
            let read = self.open_backup(&name).and_then(|Backup { head, mut pieces }| {
                Ok((head, snapshot::header(&mut pieces).map_err(|error| pieces.damaged(&error))?.point()))
            });
            match read {
                Ok((head, point)) => bases.push(Base { line: Origin::line(head.origin.as_ref()), name, head, point }),
                Err(error) => failures.push(Error::in_file(&name, error)),
            }
        }
        bases.sort_by_key(|base| base.point.index);
        Ok((bases, failures))
    }

    pub(super) fn pieces(&self) -> Result<Vec<Listed>, Error> {
        Ok(self.names.pieces(self.source.list(&self.names.log(), "").map_err(Error::List)?))
    }

    pub(super) fn open_backup(&self, name: &str) -> Result<Backup<Box<dyn Read>>, crate::Error> {
        Backup::open(self.identities.open(self.source.open(name).map_err(crate::Error::Source)?)?)
    }

    /// Reads a whole piece, and returns its [end](Piece::end).
    ///
    /// # Errors
    /// When it cannot be read, or is damaged.
    pub fn end_of(&self, listed: &Listed) -> Result<Point, Error> {
        self.piece(listed)?.end().map_err(|error| Error::in_file(&listed.name, error))
    }

    pub(super) fn piece(&self, listed: &Listed) -> Result<Piece, Error> {
        self.read_piece(listed, self.source.open(&listed.name)).map_err(|error| Error::in_file(&listed.name, error))
    }

    /// Reads these pieces in turn, and fetches ahead.
    pub(super) fn read_each<'p>(
        &self,
        pieces: impl IntoIterator<Item = &'p Listed>,
    ) -> impl Iterator<Item = (&'p Listed, Result<Piece, crate::Error>)> {
        let (mut pieces, mut fetched) = (pieces.into_iter(), VecDeque::new());
        std::iter::from_fn(move || {
            let wanted = pieces.by_ref().take(FETCHED_MAX - fetched.len());
            fetched.extend(wanted.map(|listed| (listed, self.source.open(&listed.name))));
            fetched.pop_front().map(|(listed, file)| (listed, self.read_piece(listed, file)))
        })
    }

    fn read_piece(&self, listed: &Listed, file: io::Result<Box<dyn Read + Send>>) -> Result<Piece, crate::Error> {
        let piece = Piece::read(self.identities.open(file.map_err(crate::Error::Source)?)?)?;
        let range = (piece.head.first, piece.head.last, Origin::line(piece.head.origin.as_ref()));
        if piece.head.cluster_id == self.cluster_id && range == (listed.first, listed.last, listed.line) {
            return Ok(piece);
        }
        Err(crate::Error::Damaged { place: "in its head".to_owned(), detail: "it has another piece's name".to_owned() })
    }

    /// The last of these pieces that can be read. It gives up after a few.
    pub(super) fn newest<'p>(
        &self,
        pieces: impl DoubleEndedIterator<Item = &'p Listed>,
    ) -> Result<Option<Piece>, Error> {
        const TRIED_MAX: usize = 16;
        pieces.rev().take(TRIED_MAX).find_map(|listed| unless_lasting(self.piece(listed)).transpose()).transpose()
    }
}

/// Turns a failure into `None`, unless another attempt may succeed.
pub(super) fn unless_lasting<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    result.map(Some).or_else(|error| if error.may_pass() { Err(error) } else { Ok(None) })
}

/// The ids of the clusters that have a backup at a destination.
///
/// # Errors
/// When it cannot be listed, or has no backup.
pub fn clusters(source: &dyn Source) -> Result<Clusters, Error> {
    let mut clusters = Clusters::new();
    for name in source.list(names::START, "").map_err(Error::List)? {
        if let Some(id) = Names::cluster_of(&name) {
            clusters.entry(id.to_owned()).or_default().extend(Names::of(&id).backup_time(&name));
        }
    }
    if clusters.is_empty() { Err(Error::NoBackup) } else { Ok(clusters) }
}

/// The ids of clusters, each with the Unix times of its backups in milliseconds.
pub type Clusters = BTreeMap<String, BTreeSet<u64>>;

/// Chooses among the `clusters` of a destination, by the start of an id if one is `wanted`.
///
/// # Errors
/// The end of a sentence about the destination.
pub fn choose<'a>(clusters: &'a Clusters, wanted: Option<&str>) -> Result<&'a str, String> {
    let show = |unix_ms: Option<&u64>| {
        Timestamp::from_millisecond(unix_ms.map_or(0, |it| it.cast_signed())).unwrap_or_default()
    };
    let mut all = Vec::from_iter(clusters);
    all.sort_by_key(|(_, times)| times.last());
    let all = Vec::from_iter(
        all.into_iter()
            .map(|(id, times)| format!("{id} (backups from {} to {})", show(times.first()), show(times.last()))),
    );
    match Vec::from_iter(clusters.keys().filter(|id| id.starts_with(wanted.unwrap_or("")))).as_slice() {
        [only] => Ok(only),
        [] => Err(format!("holds no backup of that cluster, but of {}", all.join(", "))),
        _ => Err(format!("holds several clusters: give --cluster with one of {}", all.join(", "))),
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
