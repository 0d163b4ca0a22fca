//! The encoding of the log's records.
//!
//! A frame is `length: u32 LE`, `CRC-32C: u32 LE`, then `length` bytes: the kind, the format version and the content.
//! The CRC covers the segment's [`ChecksumSeed`], the frame's offset, its length and its body. So, barring a CRC
//! collision, neither a leftover frame in a recycled segment nor a frame copied to another offset, for example inside a
//! stored value, is accepted as a record.
//!
//! The kind numbers, and the order of the variants and fields stored here, **are the disk format**.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use serde::{Deserialize, Serialize};
use state::{command::Batch, ids::Position};

use super::identity::ChecksumSeed;
use crate::types::{self, Entry, MemberId, Peer, Proposal, Vote};

/// The size of a frame's length and CRC.
pub(super) const FRAME_HEAD_BYTES: usize = 8;
/// The size of a [`Record::Sealed`] frame.
pub(super) const SEALED_FRAME_BYTES: usize = FRAME_HEAD_BYTES + 2;
/// The size of a [`Record::Synced`] frame without its length and CRC.
const SYNCED_BODY_BYTES: usize = 2 + 16;
/// The size of a [`Record::Synced`] frame.
pub(super) const SYNCED_FRAME_BYTES: usize = FRAME_HEAD_BYTES + SYNCED_BODY_BYTES;

const VERSION: u8 = 1;

const ENTRY: u8 = 1;
const VOTE: u8 = 2;
const TRUNCATED: u8 = 3;
const PURGED: u8 = 4;
const COMMITTED: u8 = 5;
const SYNCED: u8 = 6;
const STATE: u8 = 7;
const SEALED: u8 = 8;
const CONTINUED: u8 = 9;

/// A byte position in the log, across segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogOffset {
    /// The segment's sequence number.
    pub(super) segment: u64,
    /// The byte offset in the segment.
    pub(super) offset: u64,
}

/// A vote as it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredVote {
    term: u64,
    voted_for: MemberId,
    committed: bool,
}

impl From<&Vote> for StoredVote {
    fn from(vote: &Vote) -> Self {
        Self { term: vote.leader_id.term, voted_for: vote.leader_id.voted_for, committed: vote.committed }
    }
}

impl From<StoredVote> for Vote {
    fn from(vote: StoredVote) -> Self {
        let leader_id = openraft::vote::leader_id_std::LeaderId { term: vote.term, voted_for: vote.voted_for };
        Vote { leader_id, committed: vote.committed }
    }
}

/// The log's metadata at one position. Each segment starts with it, so that older segments can be removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct State {
    /// The vote.
    pub(super) vote: Option<StoredVote>,
    /// The last purged entry.
    pub(super) purged: Option<Position>,
    /// The last entry that is known to be committed.
    pub(super) committed: Option<Position>,
    /// The last entry, or the purge point if the log has no entries.
    pub(super) last: Option<Position>,
}

impl State {
    /// Records a purge up to and including `upto`.
    pub(super) fn purge(&mut self, upto: Position) {
        if self.purged.is_none_or(|purged| purged.index < upto.index) {
            self.purged = Some(upto);
            if self.last.is_none_or(|last| last.index <= upto.index) {
                self.last = Some(upto);
            }
        }
    }
}

/// One record of the stream.
#[derive(Debug, PartialEq)]
pub(super) enum Record<'a> {
    /// An entry, its payload still encoded.
    Entry(Position, Encoded<'a>),
    /// A vote.
    Vote(StoredVote),
    /// All entries after this one were removed.
    Truncated(Option<Position>),
    /// All entries up to this one were removed.
    Purged(Position),
    /// All entries up to this one are committed.
    Committed(Option<Position>),
    /// A sync mark: everything before this position was durable when the record was written.
    Synced(LogOffset),
    /// The log's metadata at the start of the segment. It is always the segment's first record.
    State(State),
    /// The end of the segment. The log continues in the next one.
    Sealed,
    /// Begins a page whose write began while the page before it was still being written. Directory format 14 lacks it.
    Continued(FrameEnd),
}

/// Identifies the last frame of a write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FrameEnd {
    /// The offset at which it ends in its segment.
    offset: u64,
    crc: u32,
}

impl FrameEnd {
    /// That of a whole `frame` at `offset`.
    pub(super) fn of(frame: &[u8], offset: u64) -> Self {
        let crc = frame[4..FRAME_HEAD_BYTES].try_into().map(u32::from_le_bytes).expect("a CRC has four bytes");
        Self { offset: offset + frame.len() as u64, crc }
    }
}

/// An entry's payload, checked for damage but not yet decoded.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Encoded<'a>(&'a [u8]);

/// An intact frame whose content this version cannot read.
#[derive(Debug, thiserror::Error)]
pub(super) enum Malformed {
    /// The record's kind is unknown.
    #[error("a record of the unknown kind {0}")]
    Kind(u8),
    /// A later version wrote it.
    #[error("a record of the unknown format version {0}")]
    Version(u8),
    /// The content is too short, too long or invalid.
    #[error("a record of kind {kind} with unreadable content")]
    Content {
        /// The record's kind.
        kind: u8,
    },
}

#[derive(Serialize)]
enum PayloadRef<'a> {
    Blank,
    Normal(&'a Batch),
    Membership { configs: &'a [BTreeSet<MemberId>], peers: BTreeMap<&'a MemberId, &'a Peer> },
}

#[derive(Deserialize)]
enum Payload {
    Blank,
    Normal(Batch),
    Membership { configs: Vec<BTreeSet<MemberId>>, peers: BTreeMap<MemberId, Peer> },
}

/// Starts a frame at the end of `out`, and returns its start. [`close`] completes it.
pub(super) fn open(out: &mut Vec<u8>) -> usize {
    let begin = out.len();
    out.extend_from_slice(&[0; FRAME_HEAD_BYTES]);
    begin
}

/// Fills in the length and CRC of the frame `out[begin..]`, which will be stored at `offset` in its segment.
pub(super) fn close(out: &mut [u8], begin: usize, seed: ChecksumSeed, offset: u64) {
    let (head, body) = out[begin..].split_at_mut(FRAME_HEAD_BYTES);
    let length = u32::try_from(body.len()).expect("a frame fits a segment, and a segment 32 bits").to_le_bytes();
    head[..4].copy_from_slice(&length);
    head[4..].copy_from_slice(&seed.crc(offset, length, body).to_le_bytes());
}

/// Appends the body of an [`Record::Entry`].
pub(super) fn put_entry(out: &mut Vec<u8>, entry: &Entry) {
    out.extend_from_slice(&[ENTRY, VERSION]);
    out.extend_from_slice(&entry.log_id.leader_id.term.to_le_bytes());
    out.extend_from_slice(&entry.log_id.index.to_le_bytes());
    let payload = match &entry.payload {
        EntryPayload::Blank => PayloadRef::Blank,
        EntryPayload::Normal(proposal) => PayloadRef::Normal(&proposal.0),
        EntryPayload::Membership(membership) => {
            PayloadRef::Membership { configs: membership.get_joint_config(), peers: membership.nodes().collect() }
        }
    };
    put(out, &payload);
}

/// Appends the body of a [`Record::Vote`].
pub(super) fn put_vote(out: &mut Vec<u8>, vote: &StoredVote) {
    out.extend_from_slice(&[VOTE, VERSION]);
    put(out, vote);
}

/// Appends the body of a [`Record::Truncated`].
pub(super) fn put_truncated(out: &mut Vec<u8>, last: Option<Position>) {
    out.extend_from_slice(&[TRUNCATED, VERSION]);
    put(out, &last);
}

/// Appends the body of a [`Record::Purged`].
pub(super) fn put_purged(out: &mut Vec<u8>, upto: Position) {
    out.extend_from_slice(&[PURGED, VERSION]);
    put(out, &upto);
}

/// Appends the body of a [`Record::Committed`].
pub(super) fn put_committed(out: &mut Vec<u8>, upto: Option<Position>) {
    out.extend_from_slice(&[COMMITTED, VERSION]);
    put(out, &upto);
}

/// Appends the body of a [`Record::Synced`].
pub(super) fn put_synced(out: &mut Vec<u8>, durable: LogOffset) {
    out.extend_from_slice(&[SYNCED, VERSION]);
    out.extend_from_slice(&durable.segment.to_le_bytes());
    out.extend_from_slice(&durable.offset.to_le_bytes());
}

/// Appends the body of a [`Record::State`].
pub(super) fn put_state(out: &mut Vec<u8>, state: &State) {
    out.extend_from_slice(&[STATE, VERSION]);
    put(out, state);
}

/// Appends the body of a [`Record::Sealed`].
pub(super) fn put_sealed(out: &mut Vec<u8>) {
    out.extend_from_slice(&[SEALED, VERSION]);
}

/// Appends the body of a [`Record::Continued`].
pub(super) fn put_continued(out: &mut Vec<u8>, previous: FrameEnd) {
    out.extend_from_slice(&[CONTINUED, VERSION]);
    put(out, &previous);
}

fn put<T: Serialize>(out: &mut Vec<u8>, value: &T) {
    postcard::to_io(value, out).expect("every stored type has an encoding, and memory takes it");
}

/// Parses the frame at index `at` of `bytes`, whose offset in its segment is `offset`. Returns the record and the
/// frame's end in `bytes`, or `None` if there is no complete, intact frame.
pub(super) fn parse(
    bytes: &[u8],
    at: usize,
    seed: ChecksumSeed,
    offset: u64,
) -> Result<Option<(Record<'_>, usize)>, Malformed> {
    let Some((body, end)) = frame(bytes, at, seed, offset) else { return Ok(None) };
    Ok(Some((record(body)?, end)))
}

/// Searches a segment's `bytes` from `from` on for sync marks at any offset, and returns the highest position that they
/// name.
pub(super) fn furthest_synced(bytes: &[u8], from: usize, seed: ChecksumSeed) -> Option<LogOffset> {
    const SYNCED_LENGTH: [u8; 4] = (SYNCED_BODY_BYTES as u32).to_le_bytes();
    let mut furthest = None;
    for (at, window) in bytes.windows(SYNCED_FRAME_BYTES).enumerate().skip(from) {
        if window[..4] != SYNCED_LENGTH || window[FRAME_HEAD_BYTES] != SYNCED {
            continue;
        }
        if let Ok(Some((Record::Synced(durable), _))) = parse(bytes, at, seed, at as u64) {
            furthest = furthest.max(Some(durable));
        }
    }
    furthest
}

fn frame(bytes: &[u8], at: usize, seed: ChecksumSeed, offset: u64) -> Option<(&[u8], usize)> {
    let head = bytes.get(at..at.checked_add(FRAME_HEAD_BYTES)?)?;
    let (length, crc) = head.split_first_chunk::<4>()?;
    let crc = u32::from_le_bytes(crc.try_into().ok()?);
    let begin = at + FRAME_HEAD_BYTES;
    let end = begin.checked_add(usize::try_from(u32::from_le_bytes(*length)).ok()?)?;
    let body = bytes.get(begin..end)?;
    (body.len() >= 2 && seed.crc(offset, *length, body) == crc).then_some((body, end))
}

fn record(body: &[u8]) -> Result<Record<'_>, Malformed> {
    let [kind, version, content @ ..] = body else { return Err(Malformed::Content { kind: 0 }) };
    let kind = *kind;
    if *version != VERSION {
        return Err(Malformed::Version(*version));
    }
    let read = Content { kind, bytes: content };
    match kind {
        ENTRY => {
            let (term, rest) = read.u64()?;
            let (index, rest) = rest.u64()?;
            Ok(Record::Entry(Position { term, index }, Encoded(rest.bytes)))
        }
        VOTE => Ok(Record::Vote(read.all()?)),
        TRUNCATED => Ok(Record::Truncated(read.all()?)),
        PURGED => Ok(Record::Purged(read.all()?)),
        COMMITTED => Ok(Record::Committed(read.all()?)),
        SYNCED => {
            let (segment, rest) = read.u64()?;
            let (offset, rest) = rest.u64()?;
            rest.empty(Record::Synced(LogOffset { segment, offset }))
        }
        STATE => Ok(Record::State(read.all()?)),
        SEALED => read.empty(Record::Sealed),
        CONTINUED => Ok(Record::Continued(read.all()?)),
        unknown => Err(Malformed::Kind(unknown)),
    }
}

impl Encoded<'_> {
    /// Decodes this payload into the entry at `position`.
    pub(super) fn decode(self, position: Position) -> Result<Entry, Malformed> {
        let payload = match (Content { kind: ENTRY, bytes: self.0 }).all()? {
            Payload::Blank => EntryPayload::Blank,
            Payload::Normal(batch) => EntryPayload::Normal(Proposal(batch.into())),
            Payload::Membership { configs, peers } => {
                let membership = types::membership(configs, peers).ok_or(Malformed::Content { kind: ENTRY })?;
                EntryPayload::Membership(membership)
            }
        };
        Ok(Entry { log_id: types::log_id(position), payload })
    }
}

/// The unread rest of a record's content.
struct Content<'a> {
    kind: u8,
    bytes: &'a [u8],
}

impl<'a> Content<'a> {
    fn malformed(&self) -> Malformed {
        Malformed::Content { kind: self.kind }
    }

    fn u64(&self) -> Result<(u64, Content<'a>), Malformed> {
        let (number, bytes) = self.bytes.split_first_chunk::<8>().ok_or_else(|| self.malformed())?;
        Ok((u64::from_le_bytes(*number), Content { kind: self.kind, bytes }))
    }

    fn all<T: Deserialize<'a>>(&self) -> Result<T, Malformed> {
        match postcard::take_from_bytes(self.bytes) {
            Ok((value, [])) => Ok(value),
            Ok(_) | Err(_) => Err(self.malformed()),
        }
    }

    fn empty(&self, record: Record<'a>) -> Result<Record<'a>, Malformed> {
        if self.bytes.is_empty() { Ok(record) } else { Err(self.malformed()) }
    }
}

#[cfg(any(test, feature = "testing"))]
pub(super) mod fuzz;
#[cfg(test)]
mod tests;
