//! A piece of the archive: consecutive committed entries of the Value Store's log.
//!
//! The file is a Zstandard frame with a checksum. It contains:
//!
//! 1. the line `InsiDB log 1`;
//! 2. the [`Head`], as one line of JSON;
//! 3. each [`Entry`] in postcard.

use std::io::{self, BufWriter, Read, Write};

use serde::{Deserialize, Serialize};
use state::{
    apply::Entry,
    history::{Clock, Point},
};

use crate::{Error, Origin, Recipients, write::encoder};

const TITLE: &str = "InsiDB log 1";
/// A piece ends after the entry with which it reaches this size.
pub const BYTES_MAX: usize = 16 << 20;
/// No piece is larger, whatever its last entry.
const READ_BYTES_MAX: u64 = 1 << 30;

/// The metadata of a piece.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The id of the cluster.
    pub cluster_id: String,
    /// The index of the first entry.
    pub first: u64,
    /// The index of the last entry.
    pub last: u64,
    /// The state's hash after the last entry, unless the piece was written long after that.
    pub state_hash: Option<String>,
    /// Whether the cluster had no entries to archive before these: they begin the history, or follow a gap.
    pub opens_span: bool,
    /// The time of day of all entries so far.
    pub clock: Clock,
    /// Earlier releases do not list a piece that has it, because its name has the line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
}

/// A piece that is read and decompressed.
pub struct Piece {
    /// Its metadata.
    pub head: Head,
    bytes: Vec<u8>,
    entries_at: usize,
}

/// The file of a piece.
///
/// # Errors
/// If the compressor cannot allocate its memory.
pub fn encode(head: &Head, entries: &[Entry], recipients: &Recipients) -> io::Result<Vec<u8>> {
    let mut buffer = BufWriter::with_capacity(128 << 10, encoder(TITLE, head)?);
    for entry in entries {
        postcard::to_io(entry, &mut buffer).map_err(io::Error::other)?;
    }
    buffer.flush()?;
    recipients.encrypt(buffer.into_parts().0.finish()?)
}

impl Piece {
    /// Reads a whole piece, and verifies its checksum.
    ///
    /// # Errors
    /// If the source cannot be read, or is not a whole piece of a known format.
    pub fn read(mut source: impl Read) -> Result<Self, Error> {
        let (mut file, mut bytes) = (Vec::new(), Vec::new());
        source.by_ref().take(READ_BYTES_MAX).read_to_end(&mut file).map_err(Error::of_source)?;
        let decompress = |decoder: zstd::Decoder<'_, _>| decoder.take(READ_BYTES_MAX).read_to_end(&mut bytes);
        zstd::Decoder::with_buffer(&file[..]).and_then(decompress).map_err(damaged)?;
        let mut lines = bytes.splitn(3, |byte| *byte == b'\n');
        match lines.next().map(String::from_utf8_lossy).unwrap_or_default() {
            title if title == TITLE => {}
            title if title.starts_with("InsiDB log ") => return Err(Error::Later(title.into_owned())),
            _ => return Err(damaged("it does not begin as a piece of the log does")),
        }
        let head = serde_json::from_slice(lines.next().unwrap_or_default()).map_err(damaged)?;
        Ok(Self { head, entries_at: bytes.len() - lines.next().map_or(0, <[u8]>::len), bytes })
    }

    /// The state after its last entry. The time is 0 if no entry has one.
    ///
    /// # Errors
    /// If an entry cannot be decoded.
    pub fn end(&self) -> Result<Point, Error> {
        self.entries().try_fold(Point::default(), |point, entry| Ok(entry?.point_after(point)))
    }

    /// Decodes the entries, and checks that they are those that the head names.
    pub fn entries(&self) -> impl Iterator<Item = Result<Entry, Error>> {
        let mut rest = &self.bytes[self.entries_at..];
        (self.head.first..=self.head.last).map(move |index| {
            let entry: Entry;
            (entry, rest) = postcard::take_from_bytes(rest).map_err(|error| {
                damaged(format!("entry {index} cannot be decoded ({error}); a later version may have written it"))
            })?;
            if entry.position.index == index { Ok(entry) } else { Err(damaged(format!("it lacks entry {index}"))) }
        })
    }
}

fn damaged(detail: impl ToString) -> Error {
    Error::Damaged { place: "somewhere".to_owned(), detail: detail.to_string() }
}
