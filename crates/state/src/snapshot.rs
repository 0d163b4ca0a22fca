//! Snapshots: a whole state as a versioned, checksummed stream of bytes, for transfer to another node.
//!
//! 1. [`Reader::export`](crate::query::Reader::export) scans one view and yields frames of about [`FRAME_BYTES`]: a
//!    header (format version, applied row), then rows in ascending key order, then a trailer (the number of rows).
//! 2. The transport may split and join the bytes anywhere.
//! 3. [`StateMachine::install`](crate::apply::StateMachine::install) replaces the engine's whole content atomically. It
//!    verifies each frame before using its rows, and finally checks the number of rows and the state's hash. After any
//!    error the engine is unchanged.
//!
//! A frame consists of its body's length (u32, little-endian), its kind (1 byte), its body, and the XXH3 of these. The
//! hash is seeded with the frame's number, so a missing or reordered frame is detected immediately.

mod contents;
mod entries;
mod export;
mod import;

use storage::{Engine, Row};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::import::Import;
pub use self::{
    contents::{Contents, contents},
    entries::{Content, Entry, visit_entries},
    export::{Export, applied},
};
use crate::{
    applied::Applied,
    ids::Store,
    layout::{self, row},
    outcome::Fault,
};

/// A frame accepts no more rows once its body has reached this size.
pub const FRAME_BYTES: usize = 262_144;
/// The longest frame body that an import accepts: [`FRAME_BYTES`] plus one row with the largest possible key and value.
const FRAME_BYTES_MAX: usize = FRAME_BYTES + 2 * crate::bounds::VALUE_BYTES_MAX_LIMIT + 1_024;

const MAGIC: [u8; 8] = *b"INSISNAP";
const VERSION: u8 = 1;
pub(crate) const LENGTH_BYTES: usize = 4;
pub(crate) const KIND_BYTES: usize = 1;
pub(crate) const CHECKSUM_BYTES: usize = 8;

/// The kind of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Magic, format version, applied row.
    Header = 1,
    /// Rows, each as the lengths of key and value (u32, little-endian), key, value.
    Rows = 2,
    /// The number of rows (u64, little-endian).
    Trailer = 3,
}

impl Kind {
    fn from_byte(byte: u8) -> Option<Self> {
        [Self::Header, Self::Rows, Self::Trailer].into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// The reason why a snapshot was not installed. The state is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Reading the snapshot's bytes failed. A retry may succeed.
    #[error("cannot read the snapshot: {0}")]
    Source(#[from] std::io::Error),
    /// The bytes are not a valid snapshot for this program. Transferring it again may help.
    #[error("the snapshot cannot be used: {detail}")]
    Invalid {
        /// A description of the problem.
        detail: String,
    },
    /// The engine failed to store the snapshot.
    #[error(transparent)]
    Storage(#[from] storage::Error),
}

fn invalid(detail: impl ToString) -> Error {
    Error::Invalid { detail: detail.to_string() }
}

impl From<Fault> for Error {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Storage(error) => Self::Storage(error),
            other @ (Fault::Decode { .. } | Fault::OutOfOrder { .. } | Fault::Unbalanced { .. }) => invalid(other),
        }
    }
}

pub(crate) fn checksum(frame_number: u64, frame: &[u8]) -> [u8; CHECKSUM_BYTES] {
    xxh3_64_with_seed(frame, frame_number).to_le_bytes()
}

/// Replaces the engine's content with the snapshot's rows whose keys are `wanted`, and returns the snapshot's applied row.
pub(crate) fn install<E: Engine>(
    engine: &E,
    store: Store,
    pieces: impl Iterator<Item = std::io::Result<Vec<u8>>>,
    wanted: impl Fn(&[u8]) -> bool,
) -> Result<Applied, Error> {
    let (applied, rows) = open(store, pieces, wanted)?;
    engine.replace(rows).map(|()| applied)
}

/// A verified snapshot, whose rows an engine has staged. Clones share them.
#[derive(Clone)]
pub struct Staged(pub(crate) Box<Applied>, pub(crate) storage::Staged);

pub(crate) fn stage(
    engine: &impl Engine,
    store: Store,
    pieces: impl Iterator<Item = std::io::Result<Vec<u8>>>,
) -> Result<Staged, Error> {
    let (applied, rows) = open(store, pieces, |_| true)?;
    Ok(Staged(applied.into(), engine.stage(rows)?))
}

/// Reads the header. The rows begin with the applied row.
fn open(
    store: Store,
    pieces: impl Iterator<Item = std::io::Result<Vec<u8>>>,
    wanted: impl Fn(&[u8]) -> bool,
) -> Result<(Applied, impl Iterator<Item = Result<Row, Error>>), Error> {
    let (applied, import) = Import::open(pieces)?;
    if applied.store != store {
        return Err(invalid("it is the other store's"));
    }
    let first: Row = (row::APPLIED.key().as_slice().into(), layout::encode(&applied).into());
    let others = import.filter(move |row| !row.as_ref().is_ok_and(|(key, _)| !wanted(key)));
    Ok((applied, std::iter::once(Ok(first)).chain(others)))
}

/// Reads a snapshot's header, and returns its applied row.
///
/// # Errors
/// As [`check`].
pub fn header(pieces: impl Iterator<Item = std::io::Result<Vec<u8>>>) -> Result<Applied, Error> {
    Ok(Import::open(pieces)?.0)
}

/// Reads and verifies a whole snapshot of `store` without installing it, and returns its applied row.
///
/// # Errors
/// [`Error::Source`] or [`Error::Invalid`], as for an installation.
pub fn check(store: Store, pieces: impl Iterator<Item = std::io::Result<Vec<u8>>>) -> Result<Applied, Error> {
    let (applied, mut rows) = open(store, pieces, |_| false)?;
    rows.try_for_each(|row| row.map(drop)).map(|()| applied)
}
