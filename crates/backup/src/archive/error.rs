//! Why an archive yields no state, and what may help.

use std::io;

use state::history::{LineId, Point};

/// Why an archive yields no state.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The destination cannot be listed.
    #[error("cannot list the archive: {0}")]
    List(#[source] io::Error),
    /// A file cannot be used.
    #[error("{name}: {error}{}", whole_up_to(self.nearest()))]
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
    #[error(
        "it holds no scheduled backup, and pieces of the log restore nothing without one. Name a backup by its file. A node's own history is in its directory `history`, or `archive` with --history"
    )]
    NoBackup,
    /// The destination has no backup of the cluster's own history.
    #[error("the backups on which the history rests are missing at the destination")]
    NoBase,
    /// No history ends in the line that was named.
    #[error("no history in the archive ends in that line, but in {}", Vec::from_iter(.0.iter().map(LineId::to_string)).join(", "))]
    NoSuchLine(Vec<LineId>),
    /// Two files without a known line contradict each other.
    #[error(
        "the archive is ambiguous: {} and {} have different histories at position {index}, as after a rollback to a copied data directory. \
         Move the files that were stored between the copy and the rollback out of the archive", names[0], names[1]
    )]
    Ambiguous {
        /// The files.
        names: [String; 2],
        /// The first index at which they are known to differ.
        index: u64,
    },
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

impl Error {
    pub(super) fn in_file(name: &str, error: crate::Error) -> Self {
        Self::File { name: name.to_owned(), error, reached: None }
    }

    /// The state nearest to the wanted one that the archive can yield, if the wanted one is certainly out of reach.
    pub fn nearest(&self) -> Option<Point> {
        match self {
            Self::File { reached, error, .. } => reached.filter(|_| error.is_loss()),
            Self::Missing { reached: point, .. } | Self::Outside { nearest: point } => Some(*point),
            _ => None,
        }
    }

    /// Whether the destination has failed, so that another attempt may succeed.
    pub fn may_pass(&self) -> bool {
        use io::ErrorKind::{NotFound, PermissionDenied};
        let (Self::List(error) | Self::File { error: crate::Error::Source(error), .. }) = self else { return false };
        !matches!(error.kind(), NotFound | PermissionDenied)
    }

    /// The files that are at the destination, and that no restore can use.
    pub fn damaged(&self) -> &[String] {
        match self {
            Self::File { name, error: crate::Error::Foreign | crate::Error::Damaged { .. }, .. } => {
                std::slice::from_ref(name)
            }
            Self::Ambiguous { names, .. } => names,
            _ => &[],
        }
    }
}
