//! Reads and verifies backups.

use std::io::{self, BufRead, BufReader, Read};

use state::{ids::ApiKeyId, snapshot};
use zstd::Decoder;

use crate::{Head, TITLE, TITLE_WITH_ORIGIN, TITLE_WITHOUT_RIGHTS};

/// The size of one read.
const PIECE_BYTES: usize = 256 * 1024;
/// After this many bytes the decoder has accepted or refused the header of a Zstandard frame.
const FRAME_HEADER_BYTES_MAX: u64 = 18;
/// The first bytes of a Zstandard frame.
const FRAME_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The maximum length of the title line and of the head's line.
const LINE_BYTES_MAX: u64 = 64 * 1024;

/// The reason why a backup cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Reading the source failed. The backup itself may be intact.
    #[error("cannot read it: {0}")]
    Source(#[source] io::Error),
    /// The file is not an InsiDB backup.
    #[error("it is no backup of InsiDB")]
    Foreign,
    /// The backup has a later format version, named by this title line.
    #[error("a later version of InsiDB has made it ({0:?}): use that")]
    Later(String),
    /// The backup is corrupt or truncated.
    #[error("it is damaged or cut off, {place}: {detail}")]
    Damaged {
        /// The approximate position of the damage.
        place: String,
        /// A description of the damage.
        detail: String,
    },
    /// The file is encrypted, and no key opens it.
    #[error("it is encrypted, and {}", if *has_identity { "the identity does not open it" } else { "no identity is given" })]
    Encrypted {
        /// Whether a key was tried.
        has_identity: bool,
    },
}

impl Error {
    /// Whether the file is damaged or gone, so that neither another attempt nor another key helps.
    pub fn is_loss(&self) -> bool {
        match self {
            Self::Source(error) => error.kind() == io::ErrorKind::NotFound,
            Self::Foreign | Self::Damaged { .. } => true,
            Self::Later(_) | Self::Encrypted { .. } => false,
        }
    }

    /// The error for a failed read. Decryption reports damage in this way.
    pub(crate) fn of_source(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                Self::Damaged { place: "somewhere".to_owned(), detail: error.to_string() }
            }
            _ => Self::Source(error),
        }
    }
}

/// A backup that is being read.
pub struct Backup<R: Read> {
    /// The backup's metadata.
    pub head: Head,
    /// The state.
    pub pieces: Pieces<R>,
}

impl<R: Read> Backup<R> {
    /// Reads the title line and the head.
    ///
    /// # Errors
    /// If the source cannot be read, is not a backup, has an unknown format version, or is damaged at its start.
    pub fn open(source: R) -> Result<Self, Error> {
        let counted = Counted { source, bytes: 0, start: Vec::new(), error: None };
        let decoder = Decoder::new(counted).map_err(Error::Source)?;
        let mut pieces = Pieces(BufReader::with_capacity(PIECE_BYTES, decoder));
        let title = pieces.line()?;
        if ![TITLE, TITLE_WITH_ORIGIN, TITLE_WITHOUT_RIGHTS].contains(&&*title) {
            let is_later = title.strip_prefix("InsiDB backup ").is_some_and(|version| version.parse::<u32>().is_ok());
            return Err(if is_later { Error::Later(title) } else { Error::Foreign });
        }
        let line = pieces.line()?;
        let head = serde_json::from_str(&line).map_err(|error| pieces.damaged(&error))?;
        Ok(Self { head, pieces })
    }
}

/// The state in a backup, as `state::apply::StateMachine::install` takes it.
pub struct Pieces<R: Read>(BufReader<Decoder<'static, BufReader<Counted<R>>>>);

impl<R: Read> Pieces<R> {
    fn line(&mut self) -> Result<String, Error> {
        let mut line = Vec::new();
        if let Err(error) = (&mut self.0).take(LINE_BYTES_MAX).read_until(b'\n', &mut line) {
            if self.counted().start == FRAME_MAGIC && self.counted().bytes >= FRAME_HEADER_BYTES_MAX {
                return Err(self.damaged(&error));
            }
            // Either the file does not start with a Zstandard frame, or reading the source failed.
            return Err(self.source_error().map_or(Error::Foreign, |_| Error::of_source(error)));
        }
        match String::from_utf8(line) {
            Ok(line) if line.ends_with('\n') => Ok(line.trim_end().to_owned()),
            Ok(_) | Err(_) => Err(Error::Foreign),
        }
    }

    fn counted(&self) -> &Counted<R> {
        self.0.get_ref().get_ref().get_ref()
    }

    fn source_error(&self) -> Option<io::ErrorKind> {
        self.counted().error
    }

    /// The error for a failure after what was read so far. If the source has failed, the backup itself may be intact.
    pub fn damaged(&self, detail: &impl ToString) -> Error {
        if let Some(kind) = self.source_error() {
            return Error::of_source(io::Error::new(kind, detail.to_string()));
        }
        let place = format!("within its first {} bytes", self.counted().bytes);
        Error::Damaged { place, detail: detail.to_string() }
    }
}

impl<R: Read> Iterator for Pieces<R> {
    type Item = io::Result<Vec<u8>>;

    fn next(&mut self) -> Option<Self::Item> {
        match self.0.fill_buf().map(<[u8]>::to_vec) {
            Ok(piece) if piece.is_empty() => None,
            Ok(piece) => {
                self.0.consume(piece.len());
                Some(Ok(piece))
            }
            Err(error) => Some(Err(error)),
        }
    }
}

/// Counts the bytes read, and records the source's errors to distinguish them from decompression errors.
struct Counted<R> {
    source: R,
    bytes: u64,
    /// As many first bytes as [`FRAME_MAGIC`] has.
    start: Vec<u8>,
    error: Option<io::ErrorKind>,
}

impl<R: Read> Read for Counted<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.source.read(buffer).inspect_err(|error| self.error = Some(error.kind()))?;
        self.start.extend(buffer[..read].iter().take(FRAME_MAGIC.len() - self.start.len()));
        self.bytes += read as u64;
        Ok(read)
    }
}

/// Visits one API key's entries in a backup, like [`snapshot::visit_entries`]. `wanted` is the API key's name or public
/// id, or `root` for the root key. Deadlines are converted to milliseconds since the Unix epoch. Returns the ids of all
/// API keys that match. Entries are visited only if exactly one matches. `visit` also gets the offset of that conversion, for
/// the times inside streams.
///
/// # Errors
/// Those of [`check`], possibly after some entries were visited. An error of `visit` becomes an [`Error::Source`].
pub fn visit_entries(
    source: impl Read,
    wanted: &str,
    mut visit: impl FnMut(snapshot::Entry<'_>, i64) -> io::Result<()>,
) -> Result<Vec<String>, Error> {
    let Backup { head, mut pieces } = Backup::open(source)?;
    let mut failed = None;
    let is_wanted = |id: ApiKeyId, name: &str| name == wanted || id.0.to_string() == wanted;
    let found = snapshot::visit_entries(&mut pieces, is_wanted, |entry| {
        let expires_at_ms = entry.expires_at_ms.map(|at_ms| at_ms.saturating_add_signed(head.unix_offset_ms));
        visit(snapshot::Entry { expires_at_ms, ..entry }, head.unix_offset_ms).map_err(|error| {
            failed = Some(error);
            snapshot::Error::Source(io::ErrorKind::Other.into())
        })
    });
    match (found, failed) {
        (Ok(found), _) => Ok(found.into_iter().map(|id| id.0.to_string()).collect()),
        (Err(_), Some(error)) => Err(Error::Source(error)),
        (Err(error), None) => Err(pieces.damaged(&error)),
    }
}

/// Reads and verifies a whole backup, and returns its metadata and a summary of its contents.
///
/// # Errors
/// If any part of the backup is missing or corrupt.
pub fn check(source: impl Read) -> Result<(Head, snapshot::Contents), Error> {
    let Backup { head, mut pieces } = Backup::open(source)?;
    match snapshot::contents(&mut pieces) {
        Ok(contents) => Ok((head, contents)),
        Err(snapshot::Error::Source(error)) if pieces.source_error().is_some() => Err(Error::of_source(error)),
        Err(error) => Err(pieces.damaged(&error)),
    }
}
