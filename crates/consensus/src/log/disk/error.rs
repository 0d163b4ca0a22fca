//! The errors of opening a log.

use std::{
    io,
    path::{Path, PathBuf},
};

/// The reason why a log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The operating system failed a file operation.
    #[error("cannot {what} {path}: {source}")]
    Io {
        /// The failed operation, as a phrase that precedes the path.
        what: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's own error.
        source: io::Error,
    },
    /// Durable records are corrupt. The node must not vote or serve with this log, but can be rebuilt from its peers.
    #[error("the log is damaged: {path} at offset {offset}: {detail}")]
    Corrupt {
        /// The damaged segment.
        path: PathBuf,
        /// The byte offset in the segment.
        offset: u64,
        /// A description of the damage.
        detail: String,
    },
    /// A segment is missing in the middle or at the end of the log. Treat it like [`Error::Corrupt`].
    #[error("the log is damaged: {path} is missing")]
    Missing {
        /// The missing segment.
        path: PathBuf,
    },
    /// The directory contains a file of another log.
    #[error("{path} does not belong here: {reason}")]
    Foreign {
        /// The file.
        path: PathBuf,
        /// Why the file does not belong to this log.
        reason: String,
    },
    /// A later version of this program has written the log.
    #[error("{path} has format version {version}, which this version cannot read")]
    Version {
        /// The segment.
        path: PathBuf,
        /// Its format version.
        version: u32,
    },
    /// A later version of this program has written a record of the log.
    #[error("{path} holds a record of format version {version} at offset {offset}, which this version cannot read")]
    RecordVersion {
        /// The segment.
        path: PathBuf,
        /// The record's byte offset in the segment.
        offset: u64,
        /// The record's format version.
        version: u8,
    },
    /// The size of a segment is not a multiple of 4096 within the bounds.
    #[error("a log segment cannot have {0} bytes: choose a multiple of 4096 from 65536 to 1073741824")]
    SegmentBytes(u64),
}

impl Error {
    pub(super) fn io(what: &'static str, path: &Path, source: io::Error) -> Self {
        Self::Io { what, path: path.to_owned(), source }
    }

    pub(super) fn corrupt(path: &Path, offset: u64, detail: String) -> Self {
        Self::Corrupt { path: path.to_owned(), offset, detail }
    }
}
