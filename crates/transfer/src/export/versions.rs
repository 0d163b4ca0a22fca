//! Remembers the keys that an export has listed, and lists them again to find a change.
//!
//! One hash covers the keys without an expiry. The others end without any writer, so each is noted with its deadline.

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    io::{self, BufRead, BufReader, Read, Seek, Write},
};

use insidb_client::{Keyspace, Store, many::Entry};
use tempfile::SpooledTempFile;
use terminal::failure::Failure;

use crate::listing::Listing;
use crate::records::{TOLERANCE_MS, unix_ms};

/// Further notes go into a temporary file.
const MEMORY_BYTES_MAX: usize = 16 << 20;

/// The hash of a key and its revision, and the earliest and the latest time at which it may expire.
type Note = [u64; 3];

pub(super) struct Versions {
    digest: u64,
    notes: io::Result<SpooledTempFile>,
    /// Whether one request has read everything.
    pub(super) is_snapshot: bool,
    /// The number of collections that have changed while they were read.
    pub(super) torn: u64,
}

impl Versions {
    pub(super) fn new() -> Self {
        Self { digest: 0, notes: Ok(SpooledTempFile::new(MEMORY_BYTES_MAX)), is_snapshot: true, torn: 0 }
    }

    /// Reads the next page of a listing.
    pub(super) async fn list<S: Keyspace>(
        &mut self,
        listing: &mut Listing,
        store: &Store<S>,
    ) -> Result<Option<Vec<Entry>>, Failure> {
        let (asked_at_ms, Some(entries)) = (unix_ms(), listing.next(store).await?) else { return Ok(None) };
        self.is_snapshot &= entries.iter().all(|entry| entry.kind.is_none()) && listing.has_ended();
        let notes = fold(&mut self.digest, &entries, asked_at_ms).into_iter().flatten().flat_map(u64::to_le_bytes);
        if let Ok(Err(error)) = self.notes.as_mut().map(|file| file.write_all(&Vec::from_iter(notes))) {
            self.notes = Err(error);
        }
        Ok(Some(entries))
    }

    /// The warning, if a key has changed since it was listed.
    pub(super) async fn warning<S: Keyspace>(self, prefix: &str, store: &Store<S>) -> Result<Option<String>, Failure> {
        let changed = "keys changed during the export, which may lack some changes. For a consistent copy, stop the writers, \
            or use `insic backup extract`";
        match self.are_current(prefix, store).await {
            Err(Failure::Output(error)) => Ok(Some(format!(
                "the export cannot tell whether keys have changed. Check the disk space of TMPDIR: {error}"
            ))),
            result => Ok((!result?).then(|| changed.to_owned())),
        }
    }

    async fn are_current<S: Keyspace>(self, prefix: &str, store: &Store<S>) -> Result<bool, Failure> {
        let (mut notes, mut listing, mut digest) = (BufReader::new(self.notes?), Listing::of_keys(prefix), 0);
        notes.rewind()?;
        while self.torn == 0
            && let (asked_at_ms, Some(entries)) = (unix_ms(), listing.next(store).await?)
        {
            for [hash, earliest, latest] in fold(&mut digest, &entries, asked_at_ms) {
                if !next_note(&mut notes, Some(hash))?
                    .is_some_and(|[it, from, to]| it == hash && from <= latest && earliest <= to)
                {
                    return Ok(false);
                }
            }
        }
        Ok(self.torn == 0 && digest == self.digest && next_note(&mut notes, None)?.is_none())
    }
}

/// Adds the keys without an expiry to a hash, and returns the notes of those that will expire.
fn fold(digest: &mut u64, entries: &[Entry], asked_at_ms: u64) -> Vec<Note> {
    let (hasher, mut notes) = (BuildHasherDefault::<DefaultHasher>::default(), Vec::new());
    let (from, to) = (asked_at_ms - TOLERANCE_MS / 2, unix_ms() + TOLERANCE_MS / 2);
    for entry in entries {
        let hash = hasher.hash_one((&entry.key, &entry.key_base64, entry.revision));
        match entry.ttl_ms {
            None => *digest = digest.wrapping_add(hash),
            // A listing may have keys that have expired.
            Some(..=1) => {}
            Some(ttl_ms) => notes.push([hash, from.saturating_add(ttl_ms), to.saturating_add(ttl_ms)]),
        }
    }
    notes
}

/// The next note that has this hash, or whose key cannot have expired.
fn next_note(notes: &mut BufReader<SpooledTempFile>, wanted: Option<u64>) -> io::Result<Option<Note>> {
    let mut words = [[0; 8]; 3];
    while !notes.fill_buf()?.is_empty() {
        notes.read_exact(words.as_flattened_mut())?;
        let note @ [hash, earliest, _] = words.map(u64::from_le_bytes);
        if Some(hash) == wanted || earliest > unix_ms() {
            return Ok(Some(note));
        }
    }
    Ok(None)
}
