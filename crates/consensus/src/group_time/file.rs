//! The file in which a member saves the group's time together with the readings of its own clocks.
//!
//! The file is smaller than a sector and is overwritten in place, so a crash does not tear it, and it needs no new disk
//! space except on a copy-on-write file system. It holds a CRC-32C of the rest, then a [`Record`] in postcard's
//! encoding, padded with zeros.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use storage::fs::Disk;

use super::reading::{Reading, Source};
use crate::env::{Boot, Env};

const FILE_BYTES: usize = 128;
const CHECKSUM_BYTES: usize = 4;

/// The file in which a durable member saves the group's time, so that it can add its downtime after a restart.
#[derive(Clone, Debug)]
pub struct TimeFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

/// A reading, with the values of this machine's clocks at that moment. The order of the fields is the file's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) term: u64,
    pub(crate) time_ms: u64,
    pub(super) measured_ms: u64,
    unix_ms: u64,
    /// The id of the boot, and the boot clock.
    boot: Option<(u128, Duration)>,
}

impl Record {
    pub(crate) fn new(reading: Reading, env: &dyn Env) -> Self {
        let Reading { term, time_ms, measured_ms, source: _ } = reading;
        // The wall clock is rounded up, so that the downtime is never counted too long.
        let (unix_ms, boot) = (env.unix_ms() + 1, env.boot().map(|boot| (boot.id, boot.uptime)));
        Self { term, time_ms, measured_ms, unix_ms, boot }
    }

    /// Returns the record for a data directory of an earlier release, which has no time file and used the wall clock as
    /// the group's time.
    pub(super) fn of_earlier_release() -> Self {
        Self { term: 0, time_ms: 0, measured_ms: u64::MAX, unix_ms: 0, boot: None }
    }

    /// Returns the record with its term capped at `term`.
    pub(super) fn at_most(self, term: u64) -> Self {
        Self { term: self.term.min(term), ..self }
    }

    /// Returns the time since the record was saved, or `None` if the machine has rebooted since.
    pub(super) fn since(&self, boot: Boot) -> Option<Duration> {
        let (_, uptime) = self.boot.filter(|(id, _)| *id == boot.id)?;
        boot.uptime.checked_sub(uptime)
    }

    /// Returns the saved reading, advanced by the wall-clock time since it was saved.
    pub(super) fn by_wall_clock(&self, now_unix_ms: u64) -> Reading {
        let time_ms = self.time_ms.saturating_add(now_unix_ms.saturating_sub(self.unix_ms));
        Reading { term: self.term, time_ms, measured_ms: self.measured_ms, source: Source::WallClock }
    }

    pub(crate) fn unix_offset_ms(&self) -> i64 {
        self.unix_ms.wrapping_sub(self.time_ms).cast_signed()
    }
}

impl TimeFile {
    /// Refers to the file at `path`, which need not exist yet.
    pub fn new(disk: Arc<dyn Disk>, path: PathBuf) -> Self {
        Self { disk, path }
    }

    /// Writes the file for a restored state whose time is `time_ms`. Adding `unix_offset_ms` converts that time into
    /// Unix time.
    ///
    /// # Errors
    /// If the disk fails or is full.
    pub fn create(&self, time_ms: u64, unix_offset_ms: i64) -> io::Result<()> {
        let unix_ms = time_ms.saturating_add_signed(unix_offset_ms);
        self.save(&Record { term: 0, time_ms, measured_ms: time_ms, unix_ms, boot: None })
    }

    /// Returns the wall clock minus the group's time as of the last save, or `None` if the file is missing or corrupt.
    pub fn unix_offset_ms(&self) -> Option<i64> {
        self.load().ok()?.map(|record| record.unix_offset_ms())
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the record, or returns `None` if none was ever saved.
    pub(super) fn load(&self) -> io::Result<Option<Record>> {
        let file = match self.disk.open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        if file.len()? == 0 {
            return Ok(None);
        }
        let mut bytes = [0; FILE_BYTES];
        file.read_exact_at(&mut bytes, 0)?;
        let (checksum, body) = bytes.split_at(CHECKSUM_BYTES);
        let record = postcard::from_bytes(body).ok().filter(|_| checksum == crc32c::crc32c(body).to_le_bytes());
        record.map(Some).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the checksum does not match"))
    }

    /// Blocks until the record is durable.
    pub(crate) fn save(&self, record: &Record) -> io::Result<()> {
        let mut bytes = [0; FILE_BYTES];
        let (checksum, body) = bytes.split_at_mut(CHECKSUM_BYTES);
        postcard::to_slice(record, body).expect("a record takes at most 75 bytes");
        checksum.copy_from_slice(&crc32c::crc32c(body).to_le_bytes());
        let file = match self.disk.open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.disk.create(&self.path)?,
            file => file?,
        };
        let is_new = file.len()? == 0;
        file.write_all_at(&bytes, 0)?;
        file.sync_data()?;
        self.path.parent().filter(|_| is_new).map_or(Ok(()), |dir| self.disk.sync_dir(dir))
    }
}

#[cfg(test)]
mod tests {
    use storage::fs::OsDisk;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    /// Saved while the wall clock was two hours ahead of the group's time.
    const RECORD: Record =
        Record { term: 3, time_ms: 1_000, measured_ms: 900, unix_ms: 7_201_000, boot: Some((7, SECOND)) };

    #[test]
    fn the_downtime_is_added_and_no_clock_is_adopted() {
        assert_eq!(RECORD.since(Boot { id: 7, uptime: 5 * SECOND }), Some(4 * SECOND));
        assert_eq!(RECORD.since(Boot { id: 8, uptime: 5 * SECOND }), None);
        assert_eq!(RECORD.by_wall_clock(7_205_000).time_ms, 5_000);
        assert_eq!(RECORD.by_wall_clock(5_000).time_ms, 1_000, "a clock that was set back counts no downtime");
    }

    #[test]
    fn the_format_is_stable_and_every_flipped_bit_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let file = TimeFile::new(Arc::new(OsDisk), dir.path().join("time"));
        assert_eq!(file.load().unwrap(), None);
        let longest = Some((u128::MAX, Duration::MAX));
        file.save(&Record { term: !0, time_ms: !0, measured_ms: !0, unix_ms: !0, boot: longest }).unwrap();
        file.save(&RECORD).unwrap();
        assert_eq!((file.load().unwrap(), file.unix_offset_ms()), (Some(RECORD), Some(7_200_000)));
        let good = std::fs::read(file.path()).unwrap();
        assert_eq!(good[4..18], [3, 0xe8, 7, 0x84, 7, 0xe8, 0xc1, 0xb7, 3, 1, 7, 1, 0, 0]);
        for bit in 0..good.len() * 8 {
            let mut damaged = good.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(file.path(), damaged).unwrap();
            assert!(file.load().is_err(), "bit {bit}");
        }
    }
}
