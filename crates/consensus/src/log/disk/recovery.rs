//! Recovers the log from its files when it is opened.
//!
//! 1. The segments are read in order, and their records are replayed: entries, truncations, purges and votes.
//! 2. Reading stops at the first incomplete or invalid frame. That is either a **torn tail**, left by a crash during a
//!    batch that was never acknowledged, or **corruption** of records that were durable. Reading goes on at the next page only if a
//!    record there names the last valid frame. So whole batches after a torn or lost one belong to the torn tail.
//! 3. Only the bytes *after* the frame can tell which. Every batch starts with a sync mark that says how far the log
//!    was durable when the batch was written, and a segment is started only once all earlier ones are durable. A later
//!    mark that covers the bad frame proves corruption, and the log is refused. Without such a mark it is a torn tail.
//!    The witness file (`witness`) gives the same proof even if the log's last sectors are damaged.
//! 4. A torn tail is overwritten with zeros, so that a surviving frame of the torn batch is never mistaken for part of
//!    a later batch.
//! 5. Data that can be read is not necessarily on the disk. After a failed sync, the page cache still returns data that
//!    no later sync will write. A mark is written only after a successful sync, so everything before the highest mark
//!    is durable. The records after it are written again and synced.
//!
//! One case cannot be detected: corruption of one of the last batches before a crash, if no mark that covers it has reached the
//! disk, or the mark was destroyed with the batch before the witness was updated. That mark is written with the first batch that begins
//! after this one is durable, or shortly after the log becomes idle. Such a batch looks torn, and is truncated.

use std::{cmp::Ordering, collections::BTreeMap, io, path::Path, sync::Arc};

use state::ids::Position;
use storage::fs::{Disk, is_full, sync_found};

use super::{
    error::Error,
    identity::{ChecksumSeed, Identity},
    record::{self, FrameEnd, LogOffset, Malformed, Record, SYNCED_FRAME_BYTES, State},
    segment::{self, FIRST_SEGMENT, HEADER_BYTES, Header, Name, PAGE_BYTES, SEGMENT_BYTES_MAX, Segment},
    slot::{EntryState, Location, Slot},
    witness,
};
use crate::log::span::Span;

/// The number of segments that can hold unsynced bytes: the active one and the preallocated next one.
const WRITTEN_SEGMENTS_MAX: usize = 2;

/// The log as recovered from its files.
#[derive(Debug)]
pub(super) struct Recovered {
    /// The metadata at the end of the log.
    pub(super) state: State,
    /// The log's entries.
    pub(super) span: Span<Slot>,
    /// The segments, by number. The last one is the active segment.
    pub(super) segments: BTreeMap<u64, Arc<Segment>>,
    /// The offset for the next write in the active segment, or 0 if it has no header yet.
    pub(super) offset: u64,
    /// The preallocated next segment, if there is one.
    pub(super) next: Option<Segment>,
}

/// Reads the log in `dir`, truncates a torn tail, and makes the rest durable. Returns `None` if there is no log yet.
pub(super) fn recover(disk: &dyn Disk, dir: &Path, identity: &Identity) -> Result<Option<Recovered>, Error> {
    let names = disk.list(dir).map_err(|source| Error::io("list", dir, source))?;
    let mut segments = Vec::new();
    for name in names.iter().filter_map(|name| Name::parse(name)) {
        match name {
            Name::Segment(seq) => segments.push(open(disk, dir, identity, name, seq)?),
            // Spares are removed instead of reused, because a crash during a rename can leave one file under both
            // names.
            Name::Spare(_) | Name::Unfinished(_) => {
                let path = name.path(dir);
                disk.remove(&path).map_err(|source| Error::io("remove", &path, source))?;
            }
        }
    }
    let witnessed = witness::read(disk, dir, &names, identity)?;
    let Some(first) = segments.first() else {
        return match witnessed {
            None => Ok(None),
            Some(durable) => Err(Error::Missing { path: Name::Segment(durable.segment).path(dir) }),
        };
    };
    for (expected, segment) in (first.seq..).zip(&segments) {
        if segment.seq != expected {
            return Err(Error::Missing { path: Name::Segment(expected).path(dir) });
        }
    }
    for (newer, segment) in segments.iter().rev().enumerate() {
        // The zeros after the records may also exist only in the page cache. They are too many to rewrite, so drop the
        // cache and read what is on the disk.
        let reload = || if newer < WRITTEN_SEGMENTS_MAX { segment.file.drop_cache() } else { Ok(()) };
        let synced = sync_found(&*segment.file).and_then(|()| reload());
        synced.map_err(|source| Error::io("sync", &segment.path, source))?;
    }
    let (replay, tail) = replay(dir, identity, &segments)?;
    // Check for corruption first. Otherwise a purge record after the damage would be reported as missing segments.
    check_tail(&segments, &tail, identity, witnessed)?;
    let marked = replay.marked;
    let (state, span) = replay.finish(first)?;
    let offset = tail.next_batch_at(segments[tail.at].seq, marked);
    let mut next = segments.split_off(tail.at + 1).pop();
    let mut made = make_durable(disk, dir, &segments, &tail, marked);
    if matches!(&made, Err(Error::Io { source, .. }) if is_full(source))
        && let Some(Segment { path, file, .. }) = next.take()
    {
        // On a copy-on-write file system, overwriting the tail needs free space. Remove the next segment to get some.
        // It is created again later.
        drop(file);
        disk.remove(&path).map_err(|source| Error::io("remove", &path, source))?;
        made = make_durable(disk, dir, &segments, &tail, marked);
    }
    made?;

    let segments = segments.into_iter().map(|segment| (segment.seq, Arc::new(segment))).collect();
    Ok(Some(Recovered { state, span, segments, offset: offset as u64, next }))
}

fn open(disk: &dyn Disk, dir: &Path, identity: &Identity, name: Name, seq: u64) -> Result<Segment, Error> {
    let path = name.path(dir);
    let opened = disk.open(&path).and_then(|file| Ok((file.len()?, file)));
    let (bytes, file) = opened.map_err(|source| Error::io("open", &path, source))?;
    Ok(Segment { seq, seed: ChecksumSeed::new(identity, seq), bytes, path, file })
}

fn read(segment: &Segment) -> Result<Vec<u8>, Error> {
    if segment.bytes > SEGMENT_BYTES_MAX {
        let detail = format!("it has {} bytes, more than a segment may have", segment.bytes);
        return Err(Error::corrupt(&segment.path, SEGMENT_BYTES_MAX, detail));
    }
    let mut content = vec![0; usize::try_from(segment.bytes).expect("checked against the bound")];
    segment.file.read_exact_at(&mut content, 0).map_err(|source| Error::io("read", &segment.path, source))?;
    Ok(content)
}

/// The end of the valid records. Segments are large, so only one at a time is in memory.
struct Tail {
    /// The index of the segment in which they end.
    at: usize,
    /// The furthest position that a sync mark after them names in that segment.
    later_mark: Option<LogOffset>,
    /// The offset at which they end.
    offset: usize,
    /// The last records of that segment, and of the previous, sealed one.
    active: Unproven,
    sealed: Unproven,
}

/// The verified bytes of a segment that no sync mark had proved durable when they were read.
#[derive(Default)]
struct Unproven {
    offset: usize,
    bytes: Vec<u8>,
}

impl Unproven {
    fn of(segment: &Segment, records: &[u8], marked: LogOffset) -> Self {
        let offset = proven_bytes(segment, marked).min(records.len());
        Self { offset, bytes: records[offset..].to_vec() }
    }
}

/// How much of a segment lies before the position `marked`.
fn proven_bytes(segment: &Segment, marked: LogOffset) -> usize {
    match marked.segment.cmp(&segment.seq) {
        Ordering::Less => 0,
        Ordering::Equal => marked.offset as usize,
        Ordering::Greater => usize::MAX,
    }
}

impl Tail {
    /// Returns the offset of the next batch in the segment `seq`. If the last record is a sync mark, the batch
    /// overwrites it, because the batch starts with a mark of its own.
    fn next_batch_at(&self, seq: u64, marked: LogOffset) -> usize {
        let is_last = marked.segment == seq && marked.offset as usize + SYNCED_FRAME_BYTES == self.offset;
        if is_last { marked.offset as usize } else { self.offset }
    }
}

/// Reads records, one segment after another, until they end.
fn replay(dir: &Path, identity: &Identity, segments: &[Segment]) -> Result<(Replay, Tail), Error> {
    let mut replay = Replay { state: None, span: Span::after(None), marked: LogOffset::default() };
    let mut sealed = Unproven::default();
    for (at, segment) in segments.iter().enumerate() {
        let content = read(segment)?;
        match replay.segment(segment, &content, identity)? {
            End::Sealed(end) => sealed = Unproven::of(segment, &content[..end], replay.marked),
            End::At(offset) => {
                let later_mark = record::furthest_synced(&content, offset, segment.seed);
                let mut tail = Tail { at, later_mark, offset, active: Unproven::default(), sealed };
                tail.active =
                    Unproven::of(segment, &content[..tail.next_batch_at(segment.seq, replay.marked)], replay.marked);
                return Ok((replay, tail));
            }
        }
    }
    let next = segments[0].seq + segments.len() as u64;
    Err(Error::Missing { path: Name::Segment(next).path(dir) })
}

/// Refuses the log if a sync mark, a later segment or the witness proves that it was durable beyond `tail`.
fn check_tail(
    segments: &[Segment],
    tail: &Tail,
    identity: &Identity,
    witnessed: Option<LogOffset>,
) -> Result<(), Error> {
    let ended = &segments[tail.at];
    let end = LogOffset { segment: ended.seq, offset: tail.offset as u64 };
    let refuse = |proof: LogOffset| {
        let detail = format!(
            "the records end here, but the log was once durable up to offset {} of segment {:016x}",
            proof.offset, proof.segment
        );
        Err(Error::corrupt(&ended.path, end.offset, detail))
    };
    let mut proof = witnessed.max(tail.later_mark);
    match &segments[tail.at + 1..] {
        [] => {}
        [next] => {
            let content = read(next)?;
            let begun = begins(next, &content, identity)?.then_some(LogOffset { segment: next.seq, offset: 0 });
            proof = proof.max(begun).max(record::furthest_synced(&content, 0, next.seed));
        }
        // A segment is preallocated only while its predecessor is active, so the log must have continued beyond the
        // tail.
        [_, .., newest] => proof = proof.max(Some(LogOffset { segment: newest.seq, offset: 0 })),
    }
    if let Some(proof) = proof.filter(|proof| *proof > end) {
        return refuse(proof);
    }
    // A segment is removed only when a later one is in use.
    if tail.at == 0 && tail.offset == 0 && ended.seq > FIRST_SEGMENT {
        return Err(Error::corrupt(&ended.path, 0, "the oldest segment has no whole header and state".to_owned()));
    }
    Ok(())
}

/// Whether the segment has a header with its current sequence number. Fails if the segment is truncated, belongs to
/// another log, or has a later format version.
fn begins(segment: &Segment, content: &[u8], identity: &Identity) -> Result<bool, Error> {
    let Some(header) = Header::parse(content) else {
        if segment::is_size(segment.bytes) {
            return Ok(false);
        }
        let detail = format!("the file has {} bytes: a segment is made whole, so it was cut", segment.bytes);
        return Err(Error::corrupt(&segment.path, segment.bytes, detail));
    };
    if header.identity != *identity {
        let reason = "its header names another log: the files of two nodes or clusters are mixed up".to_owned();
        return Err(Error::Foreign { path: segment.path.clone(), reason });
    }
    if !header.is_readable() {
        return Err(Error::Version { path: segment.path.clone(), version: header.version });
    }
    if header.seq > segment.seq {
        let reason = format!("its header says segment {:016x}: it was renamed", header.seq);
        return Err(Error::Foreign { path: segment.path.clone(), reason });
    }
    // A lower number is the old header of a recycled segment.
    if header.seq == segment.seq && header.bytes != segment.bytes {
        let detail = format!("the file has {} bytes, its header says {}", segment.bytes, header.bytes);
        return Err(Error::corrupt(&segment.path, segment.bytes.min(header.bytes), detail));
    }
    Ok(header.seq == segment.seq)
}

fn make_durable(
    disk: &dyn Disk,
    dir: &Path,
    segments: &[Segment],
    tail: &Tail,
    marked: LogOffset,
) -> Result<(), Error> {
    let active = &segments[tail.at];
    zero_from(active, &read(active)?, tail.offset)
        .map_err(|source| Error::io("cut the torn tail of", &active.path, source))?;
    if let Some(sealed) = tail.at.checked_sub(1) {
        // If the active segment has no header yet, nothing proves that the sealed one is durable to its end.
        write_again(&segments[sealed], &tail.sealed, marked)?;
    }
    write_again(active, &tail.active, marked)?;
    active.file.sync_data().map_err(|source| Error::io("sync", &active.path, source))?;
    disk.sync_dir(dir).map_err(|source| Error::io("sync", dir, source))
}

/// Rewrites and syncs the part of a segment's `records` that follows the position `marked`.
fn write_again(segment: &Segment, records: &Unproven, marked: LogOffset) -> Result<(), Error> {
    let begin = proven_bytes(segment, marked).max(records.offset);
    let Some(unproven @ [_, ..]) = records.bytes.get(begin - records.offset..) else { return Ok(()) };
    match segment.file.write_all_at(unproven, begin as u64) {
        // On a full copy-on-write file system the rewrite is impossible. Rely on these records having been read from
        // the disk.
        Err(error) if is_full(&error) => Ok(()),
        Err(source) => Err(Error::io("write to", &segment.path, source)),
        Ok(()) => segment.file.sync_data().map_err(|source| Error::io("sync", &segment.path, source)),
    }
}

fn zero_from(segment: &Segment, content: &[u8], offset: usize) -> io::Result<()> {
    const ZEROS: [u8; PAGE_BYTES as usize] = [0; PAGE_BYTES as usize];
    let mut at = offset;
    // Write only the pages that are not zero already, because an unnecessary write could fail on a full disk.
    while at < content.len() {
        let end = (at + 1).next_multiple_of(ZEROS.len()).min(content.len());
        if content[at..end].iter().any(|byte| *byte != 0) {
            segment.file.write_all_at(&ZEROS[..end - at], at as u64)?;
        }
        at = end;
    }
    Ok(())
}

/// The offset at which a segment's records end, and whether the segment is sealed.
enum End {
    Sealed(usize),
    At(usize),
}

/// The log's state while its records are replayed.
struct Replay {
    /// `None` until the first segment's state record is read.
    state: Option<State>,
    /// The entries so far. The span starts after the last entry that preceded the first segment, even if the purge
    /// point is lower. The entries in between are missing, so later records must purge or truncate them.
    span: Span<Slot>,
    /// The highest position that a sync mark has confirmed as durable.
    marked: LogOffset,
}

impl Replay {
    fn segment(&mut self, segment: &Segment, content: &[u8], identity: &Identity) -> Result<End, Error> {
        if !begins(segment, content, identity)? {
            return Ok(End::At(0));
        }
        let (mut at, mut last) = (HEADER_BYTES, None);
        loop {
            let parsed = record::parse(content, at, segment.seed, at as u64);
            let parsed = parsed.map_err(|error| unreadable(segment, at as u64, &error))?;
            let Some((record, end)) = parsed else {
                if let Some(page) = last.take().and_then(|last| continuation(segment, content, at, last)) {
                    at = page;
                    continue;
                }
                // A segment without its state record counts as unused. Its header and state are written again.
                return Ok(End::At(if at == HEADER_BYTES { 0 } else { at }));
            };
            if record == Record::Sealed {
                return Ok(End::Sealed(end));
            }
            let location = Location { segment: segment.seq, offset: at as u32, length: (end - at) as u32 };
            let opens = at == HEADER_BYTES;
            self.record(record, location, opens).map_err(|detail| Error::corrupt(&segment.path, at as u64, detail))?;
            (at, last) = (end, Some(FrameEnd::of(&content[at..end], at as u64)));
        }
    }

    fn record(&mut self, record: Record<'_>, location: Location, opens: bool) -> Result<(), String> {
        if let Record::State(state) = record {
            return self.opening(state, opens);
        }
        let state = self.state.as_mut().filter(|_| !opens).ok_or("the segment does not open with its state")?;
        match record {
            Record::Entry(position, _) => {
                let slot = Slot { term: position.term, state: EntryState::Written(location) };
                self.span.push(position.index, slot).map_err(|hole| hole.to_string())?;
                state.last = Some(position);
            }
            Record::Vote(vote) => state.vote = Some(vote),
            Record::Truncated(last) => {
                if last.map(|last| last.index) < self.span.purged().map(|purged| purged.index) {
                    self.span = Span::after(last);
                } else {
                    self.span.truncate_after(last.map(|last| last.index));
                }
                state.last = last;
            }
            Record::Purged(upto) => {
                self.span.purge(upto);
                state.purge(upto);
            }
            Record::Committed(upto) => state.committed = upto,
            Record::Synced(durable) => self.marked = self.marked.max(durable),
            Record::State(_) | Record::Sealed | Record::Continued(_) => {}
        }
        if self.span.last() == state.last { Ok(()) } else { Err("the entries do not add up".to_owned()) }
    }

    fn opening(&mut self, opening: State, opens: bool) -> Result<(), String> {
        match &self.state {
            _ if !opens => Err("a second state in one segment".to_owned()),
            None => {
                self.span = Span::after(opening.last);
                self.state = Some(opening);
                Ok(())
            }
            Some(state) if *state == opening => Ok(()),
            Some(_) => Err("the segment does not go on where the one before it ended".to_owned()),
        }
    }

    /// Returns the recovered state and entries. Fails if live entries were in a segment before `first`.
    fn finish(self, first: &Segment) -> Result<(State, Span<Slot>), Error> {
        let state = self.state.unwrap_or_default();
        if self.span.purged() == state.purged {
            return Ok((state, self.span));
        }
        let show =
            |position: Option<Position>| position.map_or("none".to_owned(), |position| position.index.to_string());
        let detail = format!(
            "segments before it are missing: the log begins behind entry {}, but is purged only up to {}",
            show(self.span.purged()),
            show(state.purged)
        );
        Err(Error::corrupt(&first.path, 0, detail))
    }
}

/// The start of the page after `end`, if the records go on there from the frame `last`.
fn continuation(segment: &Segment, content: &[u8], end: usize, last: FrameEnd) -> Option<usize> {
    let page = end.next_multiple_of(PAGE_BYTES as usize);
    let (record, _) = record::parse(content, page, segment.seed, page as u64).ok()??;
    (record == Record::Continued(last)).then_some(page)
}

/// Converts the error of an intact but unreadable frame. It has a later format version, or else is corrupt.
fn unreadable(segment: &Segment, offset: u64, error: &Malformed) -> Error {
    match error {
        Malformed::Version(version) => Error::RecordVersion { path: segment.path.clone(), offset, version: *version },
        Malformed::Kind(_) | Malformed::Content { .. } => Error::corrupt(&segment.path, offset, error.to_string()),
    }
}
