//! The witness: a small file next to the segments that records how far the log is known to be durable.
//!
//! A sync mark in the log proves that everything before it was durable. But the last mark directly follows the last
//! batch, usually in the same sector. One bad sector, or an older copy of the newest segment, loses both. So the
//! witness repeats the last mark's position whenever the log becomes idle or is closed. Recovery refuses a log that
//! ends before that position.
//!
//! The witness is overwritten in place, within one sector. It is never needed to read the log, so a torn, corrupt,
//! missing, outdated or foreign witness is harmless: it only proves less.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use storage::fs::{self, Disk, File};

use super::{error::Error, identity::Identity, record::LogOffset};

const NAME: &str = "witness";
const MAGIC: [u8; 8] = *b"INSIDWIT";
const VERSION: u32 = 1;
/// The file's size: magic, version, segment, offset and CRC-32C.
const BYTES: usize = 8 + 4 + 8 + 8 + 4;

/// The sync thread's writer for the witness file.
pub(super) struct Witness {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    identity: Identity,
    file: Option<Arc<dyn File>>,
    recorded: LogOffset,
}

impl Witness {
    /// Creates the writer without touching the disk.
    pub(super) fn new(disk: Arc<dyn Disk>, dir: &Path, identity: Identity) -> Self {
        Self { disk, dir: dir.to_owned(), identity, file: None, recorded: LogOffset::default() }
    }

    /// Creates an empty witness file in advance, because the disk may be full when it is needed. Does nothing if the
    /// disk is already full.
    pub(super) fn prepare(&mut self) -> io::Result<()> {
        if self.disk.list(&self.dir)?.iter().any(|name| name == NAME) {
            return Ok(());
        }
        match self.make(&[0; BYTES]) {
            Err(error) if fs::is_full(&error) => Ok(()),
            made => made,
        }
    }

    fn make(&mut self, content: &[u8; BYTES]) -> io::Result<()> {
        let path = self.dir.join(NAME);
        let file = match self.disk.open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.disk.create(&path)?,
            opened => opened?,
        };
        file.write_all_at(content, 0)?;
        file.sync_data()?;
        self.disk.sync_dir(&self.dir)?;
        self.file = Some(file);
        Ok(())
    }

    /// Whether the witness records an earlier position than `position`.
    pub(super) fn is_behind(&self, position: LogOffset) -> bool {
        self.recorded < position
    }

    /// Durably records that the log is durable up to `position`. Does nothing if the disk is full.
    pub(super) fn record(&mut self, position: LogOffset) -> io::Result<()> {
        match self.write(position) {
            Err(error) if fs::is_full(&error) => Ok(()),
            Err(error) => {
                let path = self.dir.join(NAME);
                Err(io::Error::new(error.kind(), format!("write to {}: {error}", path.display())))
            }
            Ok(()) => {
                self.recorded = position;
                Ok(())
            }
        }
    }

    fn write(&mut self, position: LogOffset) -> io::Result<()> {
        let content = encode(position, &self.identity);
        if let Some(file) = &self.file {
            file.write_all_at(&content, 0)?;
            return file.sync_data();
        }
        self.make(&content)
    }
}

/// Reads the witness in `dir`, whose files are `names`. Returns `None` if it is missing or invalid.
pub(super) fn read(
    disk: &dyn Disk,
    dir: &Path,
    names: &[String],
    identity: &Identity,
) -> Result<Option<LogOffset>, Error> {
    if !names.iter().any(|name| name == NAME) {
        return Ok(None);
    }
    let path = dir.join(NAME);
    let mut content = [0; BYTES];
    match disk.open(&path).and_then(|file| file.read_exact_at(&mut content, 0)) {
        Ok(()) => Ok(decode(&content, identity)),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        Err(source) => Err(Error::Io { what: "read", path, source }),
    }
}

fn encode(position: LogOffset, identity: &Identity) -> [u8; BYTES] {
    let mut out = [0; BYTES];
    out[..8].copy_from_slice(&MAGIC);
    out[8..12].copy_from_slice(&VERSION.to_le_bytes());
    out[12..20].copy_from_slice(&position.segment.to_le_bytes());
    out[20..28].copy_from_slice(&position.offset.to_le_bytes());
    let crc = checksum(&out[..28], identity);
    out[28..].copy_from_slice(&crc.to_le_bytes());
    out
}

fn decode(content: &[u8; BYTES], identity: &Identity) -> Option<LogOffset> {
    let (fields, crc) = content.split_last_chunk::<4>()?;
    let version = u32::from_le_bytes(fields[8..12].try_into().ok()?);
    let is_ours = fields[..8] == MAGIC && version == VERSION && u32::from_le_bytes(*crc) == checksum(fields, identity);
    let number = |at: usize| Some(u64::from_le_bytes(fields[at..at + 8].try_into().ok()?));
    if is_ours { Some(LogOffset { segment: number(12)?, offset: number(20)? }) } else { None }
}

/// The checksum covers the identity too, so that another log's witness is invalid for this one.
fn checksum(fields: &[u8], identity: &Identity) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(identity.as_bytes()), fields)
}
