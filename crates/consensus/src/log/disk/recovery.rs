//! Reads the log's files when it is opened.
//!
//! 1. The segments are read in order. Every record changes the picture: entries, truncations, purges, votes.
//! 2. Reading ends at the first frame that is not whole and undamaged. That is either the **tail**, torn by a crash in
//!    the middle of a batch that was not acknowledged to anybody, or **damage** to records that were once durable.
//! 3. Only the bytes *after* the frame can tell which of the two it is. Every batch opens with a mark that says up to
//!    where the log was durable when the batch was written, and a segment begins only when everything before it is
//!    durable. A mark after the bad frame that covers the frame proves damage, and the log is refused. Without such a
//!    mark it is the tail. The witness (`witness`) says the same from another file, which damage to the last sectors of
//!    the log cannot reach.
//! 4. The tail is cut: it is overwritten with zeros, so that a frame of the torn batch that did reach the disk can
//!    never be taken for one of a later batch.
//! 5. What was read need not be on the disk. After a failed sync the operating system goes on showing data that the
//!    disk has not taken, and no later sync writes it. Whoever wrote a mark knew, so everything before the furthest
//!    mark is durable. What follows it is written again and synced.
//!
//! One thing cannot be seen here: damage to the very last batch before a crash, when the mark that follows the batch
//! did not reach the disk, or was lost with the batch before the witness was told. That mark is the next batch's, or
//! the one written some milliseconds later when the log falls idle. Such a batch looks torn, and is cut.

use std::{cmp::Ordering, collections::BTreeMap, io, path::Path, sync::Arc};

use state::ids::Position;
use storage::fs::{Disk, is_full, sync_found};

use super::{
    error::Error,
    identity::{Identity, Life},
    record::{self, Malformed, Place, Record, SYNCED_FRAME_BYTES, State},
    segment::{self, FIRST_SEGMENT, HEADER_BYTES, Header, Name, PAGE_BYTES, SEGMENT_BYTES_MAX, Segment},
    slot::{EntryPlace, Location, Slot},
    witness,
};
use crate::log::span::Span;

/// So many segments may hold bytes that are not durable: the one that is written to, and the one made to be the next.
const WRITTEN_SEGMENTS_MAX: usize = 2;

/// The log as its files tell it.
#[derive(Debug)]
pub(super) struct Recovered {
    /// What is in force at the end.
    pub(super) state: State,
    /// The entries there are.
    pub(super) span: Span<Slot>,
    /// The segments that hold them, by number; the last one is written to.
    pub(super) segments: BTreeMap<u64, Arc<Segment>>,
    /// Where in the last segment to write: 0 when it has not begun yet.
    pub(super) offset: u64,
    /// The segment that was prepared to be the next.
    pub(super) next: Option<Segment>,
}

/// Reads the log in `dir`, cuts its torn tail, and makes durable what is left. None when there is no log yet.
pub(super) fn recover(disk: &dyn Disk, dir: &Path, identity: &Identity) -> Result<Option<Recovered>, Error> {
    let names = disk.list(dir).map_err(|source| Error::io("list", dir, source))?;
    let mut segments = Vec::new();
    for name in names.iter().filter_map(|name| Name::parse(name)) {
        match name {
            Name::Segment(seq) => segments.push(open(disk, dir, identity, name, seq)?),
            // A crash in the middle of a rename may have left a spare that is also a segment, so none is used again.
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
            Some(place) => Err(Error::Missing { path: Name::Segment(place.segment).path(dir) }),
        };
    };
    for (expected, segment) in (first.seq..).zip(&segments) {
        if segment.seq != expected {
            return Err(Error::Missing { path: Name::Segment(expected).path(dir) });
        }
    }
    for (newer, segment) in segments.iter().rev().enumerate() {
        // The zeros after the records may be only in memory too. There are too many to write all of them again.
        let reload = || if newer < WRITTEN_SEGMENTS_MAX { segment.file.drop_cache() } else { Ok(()) };
        let synced = sync_found(&*segment.file).and_then(|()| reload());
        synced.map_err(|source| Error::io("sync", &segment.path, source))?;
    }
    let (replay, tail) = replay(dir, identity, &segments)?;
    // This comes first: a purge after the damage would seem to be missing.
    check_tail(&segments, &tail, identity, witnessed)?;
    let marked = replay.marked;
    let (state, span) = replay.finish(first)?;
    let offset = tail.next_batch_at(segments[tail.at].seq, marked);
    let mut next = segments.split_off(tail.at + 1).pop();
    let mut made = make_durable(disk, dir, &segments, &tail, marked);
    if matches!(&made, Err(Error::Io { source, .. }) if is_full(source))
        && let Some(Segment { path, file, .. }) = next.take()
    {
        // Where writing over the tail needs new room, this segment gives some: it is made again when there is more.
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
    Ok(Segment { seq, life: Life::new(identity, seq), bytes, path, file })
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

/// Where the records end.
struct Tail {
    /// In which of the segments.
    at: usize,
    /// All bytes of that segment.
    content: Vec<u8>,
    /// Where in it.
    offset: usize,
    /// The records of the segment before it.
    sealed: Vec<u8>,
}

impl Tail {
    /// Where the next batch begins in the segment `seq`. It overwrites the last record when that is only a mark, since
    /// the batch begins with a mark of its own.
    fn next_batch_at(&self, seq: u64, marked: Place) -> usize {
        let is_last = marked.segment == seq && marked.offset as usize + SYNCED_FRAME_BYTES == self.offset;
        if is_last { marked.offset as usize } else { self.offset }
    }
}

/// Reads records, one segment after another, until they end.
fn replay(dir: &Path, identity: &Identity, segments: &[Segment]) -> Result<(Replay, Tail), Error> {
    let mut replay = Replay { state: None, span: Span::after(None), marked: Place::default() };
    let mut sealed = Vec::new();
    for (at, segment) in segments.iter().enumerate() {
        let mut content = read(segment)?;
        match replay.segment(segment, &content, identity)? {
            End::Sealed(end) => {
                content.truncate(end);
                sealed = content;
            }
            End::At(offset) => return Ok((replay, Tail { at, content, offset, sealed })),
        }
    }
    let next = segments[0].seq + segments.len() as u64;
    Err(Error::Missing { path: Name::Segment(next).path(dir) })
}

/// Refuses a log whose records end at `tail`, when it was once durable past that.
fn check_tail(segments: &[Segment], tail: &Tail, identity: &Identity, witnessed: Option<Place>) -> Result<(), Error> {
    let ended = &segments[tail.at];
    let end = Place { segment: ended.seq, offset: tail.offset as u64 };
    let refuse = |proof: Place| {
        let detail = format!(
            "the records end here, but the log was once durable up to offset {} of segment {:016x}",
            proof.offset, proof.segment
        );
        Err(Error::corrupt(&ended.path, end.offset, detail))
    };
    let mut proof = witnessed.max(record::furthest_synced(&tail.content, tail.offset, ended.life));
    match &segments[tail.at + 1..] {
        [] => {}
        [next] => {
            let content = read(next)?;
            let begun = begins(next, &content, identity)?.then_some(Place { segment: next.seq, offset: 0 });
            proof = proof.max(begun).max(record::furthest_synced(&content, 0, next.life));
        }
        // A segment is prepared only while the one before it is in use.
        [_, .., newest] => proof = proof.max(Some(Place { segment: newest.seq, offset: 0 })),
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

/// Whether the segment has begun its present life. Fails for a segment of another log or of a later version, and for
/// one that was cut.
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
    // A lower number is the former life of a segment that was to be used again.
    if header.seq == segment.seq && header.bytes != segment.bytes {
        let detail = format!("the file has {} bytes, its header says {}", segment.bytes, header.bytes);
        return Err(Error::corrupt(&segment.path, segment.bytes.min(header.bytes), detail));
    }
    Ok(header.seq == segment.seq)
}

fn make_durable(disk: &dyn Disk, dir: &Path, segments: &[Segment], tail: &Tail, marked: Place) -> Result<(), Error> {
    let active = &segments[tail.at];
    zero_from(active, &tail.content, tail.offset)
        .map_err(|source| Error::io("cut the torn tail of", &active.path, source))?;
    if let Some(sealed) = tail.at.checked_sub(1) {
        // The active segment may not have begun. Then it is not certain that this one is durable to its end.
        write_again(&segments[sealed], &tail.sealed, marked)?;
    }
    write_again(active, &tail.content[..tail.next_batch_at(active.seq, marked)], marked)?;
    active.file.sync_data().map_err(|source| Error::io("sync", &active.path, source))?;
    disk.sync_dir(dir).map_err(|source| Error::io("sync", dir, source))
}

/// Writes what follows the place `marked` of a segment's `records` once more, and syncs it.
fn write_again(segment: &Segment, records: &[u8], marked: Place) -> Result<(), Error> {
    let begin = match marked.segment.cmp(&segment.seq) {
        Ordering::Less => 0,
        Ordering::Equal => marked.offset as usize,
        Ordering::Greater => return Ok(()),
    };
    let Some(unproven @ [_, ..]) = records.get(begin..) else { return Ok(()) };
    match segment.file.write_all_at(unproven, begin as u64) {
        // Where a write needs new room and there is none, it must suffice that these records were read from the disk.
        Err(error) if is_full(&error) => Ok(()),
        Err(source) => Err(Error::io("write to", &segment.path, source)),
        Ok(()) => segment.file.sync_data().map_err(|source| Error::io("sync", &segment.path, source)),
    }
}

fn zero_from(segment: &Segment, content: &[u8], offset: usize) -> io::Result<()> {
    const ZEROS: [u8; PAGE_BYTES as usize] = [0; PAGE_BYTES as usize];
    let mut at = offset;
    // Page by page: one that need not be written may find no room.
    while at < content.len() {
        let end = (at + 1).next_multiple_of(ZEROS.len()).min(content.len());
        if content[at..end].iter().any(|byte| *byte != 0) {
            segment.file.write_all_at(&ZEROS[..end - at], at as u64)?;
        }
        at = end;
    }
    Ok(())
}

/// Where the records of a segment end.
enum End {
    Sealed(usize),
    At(usize),
}

/// The picture while records change it.
struct Replay {
    /// None before the first segment's state.
    state: Option<State>,
    /// Behind the first segment's last entry at its start, even where its purge point is lower: what lies between
    /// is missing, and must turn out to be purged or truncated.
    span: Span<Slot>,
    /// The furthest place up to which a mark says that the log is durable.
    marked: Place,
}

impl Replay {
    fn segment(&mut self, segment: &Segment, content: &[u8], identity: &Identity) -> Result<End, Error> {
        if !begins(segment, content, identity)? {
            return Ok(End::At(0));
        }
        let mut at = HEADER_BYTES;
        loop {
            let parsed = record::parse(content, at, segment.life, at as u64);
            let parsed = parsed.map_err(|error| unreadable(segment, at as u64, &error))?;
            let Some((record, end)) = parsed else {
                // Without its state a segment has not begun: header and state are written again.
                return Ok(End::At(if at == HEADER_BYTES { 0 } else { at }));
            };
            if record == Record::Sealed {
                return Ok(End::Sealed(end));
            }
            let location = Location { segment: segment.seq, offset: at as u32, length: (end - at) as u32 };
            let opens = at == HEADER_BYTES;
            self.record(record, location, opens).map_err(|detail| Error::corrupt(&segment.path, at as u64, detail))?;
            at = end;
        }
    }

    fn record(&mut self, record: Record<'_>, location: Location, opens: bool) -> Result<(), String> {
        if let Record::State(state) = record {
            return self.opening(state, opens);
        }
        let state = self.state.as_mut().filter(|_| !opens).ok_or("the segment does not open with its state")?;
        match record {
            Record::Entry(position, _) => {
                let slot = Slot { term: position.term, place: EntryPlace::Written(location) };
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
            Record::Synced(place) => self.marked = self.marked.max(place),
            Record::State(_) | Record::Sealed => {}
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

    /// The picture, when nothing that it needs was in segments before the first.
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

/// A whole frame that cannot be read is a later version's, or damaged.
fn unreadable(segment: &Segment, offset: u64, error: &Malformed) -> Error {
    match error {
        Malformed::Version(version) => Error::RecordVersion { path: segment.path.clone(), offset, version: *version },
        Malformed::Kind(_) | Malformed::Content { .. } => Error::corrupt(&segment.path, offset, error.to_string()),
    }
}
