//! The messages between the members of one group.
//!
//! Each message is a version byte followed by a postcard encoding. The order of variants and fields **is the wire
//! format**, so new ones go at the end. A message with an unknown version is refused with both version numbers, and a
//! message that does not decode is refused too.

use bytes::Bytes;
use openraft::raft::{AppendError, AppendResult};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use state::{command::Command, encoding::EncodedOutcome, ids::Position};

use crate::{
    encoding::{
        AppendRequest, AppendResponse, SnapshotContents, TransferError, TransferRequest, Vote, VoteRequest,
        VoteResponse,
    },
    error::Error,
    group_time::Reading,
    long_entry::beside_heartbeats,
    transport::wire::Refusal,
    types::{self, TypeConfig, position},
};

/// The version of all messages between members.
pub const VERSION: u8 = 1;

/// The text that marks the refusal of an undecodable message.
const UNDECODABLE: &str = "a peer's message cannot be decoded";

/// A request that has one response.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(Debug))]
pub(crate) enum Question {
    /// Raft's request for a vote.
    Vote(VoteRequest),
    /// Asks whether the receiver would grant this vote, without changing its state.
    PreVote(VoteRequest),
    /// Entries, or a heartbeat, outside of a stream.
    Append(Append),
    /// Announces a leadership transfer.
    Transfer(TransferRequest),
    /// Commands that a follower forwards, for the leader to propose. They are never forwarded again.
    Propose(Forwarded),
    /// Retired. It keeps the numbers of the later variants.
    ReadIndex,
    /// Asks the leader for the read index of a linearizable read that begins now, and for the group's time.
    ReadIndexAndTime,
    /// Asks for the member's reading of the group's time.
    Time {
        /// The member first waits briefly until it has saved the time of this term.
        saved_term: u64,
    },
    /// Asks the leader to settle the present time.
    SettleTime,
    /// Asks a voter to measure and save a time that is no earlier than this one.
    SaveTime(u64),
}

/// Whether a request is safe to resend. This holds for all except those that carry commands, which are never resent
/// after a missing response.
pub fn is_idempotent(question: &[u8]) -> bool {
    matches!(decode::<Question>(question), Ok(question) if !matches!(question, Question::Propose(_)))
}

/// Whether a request serves elections or replication, rather than a client. It may be sent over several paths at once.
pub fn is_for_quorum(question: &[u8]) -> bool {
    decode(question).is_ok_and(|question| match question {
        Question::Vote(_)
        | Question::PreVote(_)
        | Question::Append(_)
        | Question::Transfer(_)
        | Question::Time { .. } => true,
        Question::Propose(_)
        | Question::ReadIndex
        | Question::ReadIndexAndTime
        | Question::SettleTime
        | Question::SaveTime(_) => false,
    })
}

/// Returns a request that changes nothing, and that any member answers at once.
pub fn probe() -> Bytes {
    encode(&Question::Time { saved_term: 0 })
}

/// Whether a question asks for a vote on behalf of a transfer. Simulated networks delay these.
pub fn is_transfer_vote(question: &[u8]) -> bool {
    matches!(decode(question), Ok(Question::Vote(request)) if request.is_transfer)
}

/// Commands for the leader.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(Debug))]
pub(crate) struct Forwarded {
    /// For each command, the time left until its caller's deadline.
    pub(crate) wait_ms: Vec<u64>,
    /// The commands, each answered on its own.
    pub(crate) commands: Vec<Command>,
}

/// The answer to a [`Question`], variant by variant.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(Debug))]
pub(crate) enum Answer {
    /// To [`Question::Vote`] and [`Question::PreVote`].
    Vote(VoteResponse),
    /// To [`Question::Append`].
    Appended(AppendResponse),
    /// To [`Question::Transfer`]: success, or the reason why the target does not campaign.
    Transfer(Result<(), TransferError>),
    /// To [`Question::Propose`]: one result for each command, in order.
    Proposed(Vec<Result<EncodedOutcome, Error>>),
    /// Retired, like its question.
    ReadIndex(Result<Option<Position>, Error>),
    /// The group's core has stopped.
    Stopped,
    /// To [`Question::ReadIndexAndTime`]: the time is in milliseconds.
    ReadIndexAndTime(Result<(Option<Position>, u64), Error>),
    /// To [`Question::Time`] and [`Question::SaveTime`].
    Time(Option<Reading>),
    /// To [`Question::SettleTime`].
    SettledTime(Result<u64, Error>),
}

/// The first frame of a stream, which selects its kind.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(Debug))]
pub(crate) enum Opening {
    /// [`Append`] frames follow, each answered by an [`Appended`].
    Append,
    /// [`SnapshotFrame`]s follow the receiver's first response. The responses are [`SnapshotAnswer`]s.
    Snapshot(SnapshotOpening),
}

/// One append of the stream.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(Debug))]
pub(crate) struct Append {
    /// The entries.
    pub(crate) request: AppendRequest,
    /// The age of the leader's last quorum when this was sent, or `None` if it never had one. It tells a follower
    /// whether its leader has a quorum (`ARCHITECTURE.md`, "The volatile group", rule 6).
    pub(crate) quorum_age_ms: Option<u64>,
}

/// The answer to an [`Append`].
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(Debug))]
pub(crate) enum Appended {
    /// The log matches up to here.
    Matching(Option<Position>),
    /// The log does not match at this entry.
    Conflict(Position),
    /// The sender has been deposed.
    HigherVote(Vote),
    /// The group's core has stopped.
    Stopped,
}

impl From<AppendResult<TypeConfig>> for Appended {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(matching) => Self::Matching(matching.as_ref().map(position)),
            Err(AppendError::Conflict { log_id, .. }) => Self::Conflict(position(&log_id)),
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote.into()),
        }
    }
}

/// The first frame of a snapshot stream.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(test, derive(Debug))]
#[serde(from = "(Vote, SnapshotContents)", into = "(Vote, SnapshotContents)")]
pub(crate) struct SnapshotOpening {
    /// The leader's vote.
    pub(crate) vote: types::Vote,
    /// The snapshot's last entry and membership.
    pub(crate) meta: types::SnapshotMeta,
}

impl From<SnapshotOpening> for (Vote, SnapshotContents) {
    fn from(SnapshotOpening { vote, meta }: SnapshotOpening) -> Self {
        (vote.into(), meta.into())
    }
}

impl From<(Vote, SnapshotContents)> for SnapshotOpening {
    fn from((vote, contents): (Vote, SnapshotContents)) -> Self {
        Self { vote: vote.into(), meta: contents.into() }
    }
}

/// A part of a snapshot.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(Debug))]
pub(crate) enum SnapshotFrame {
    /// The bytes that come next.
    Piece(#[serde(with = "serde_bytes")] Vec<u8>),
    /// The end of the snapshot.
    End,
}

/// The reason of a [`SnapshotAnswer::Failed`] that another try would get too.
pub(crate) const NO_DISK_SPACE: &str = "it does not fit on this member's volume";

/// A response of a snapshot's receiver.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(Debug))]
pub(crate) enum SnapshotAnswer {
    /// The receiver already has this many bytes. The sender continues after them.
    Have(u64),
    /// The snapshot is installed, or is not needed. The vote is the receiver's.
    Done(Vote),
    /// The snapshot cannot be accepted now. The reason is for the sender's log.
    Failed(String),
}

/// Encodes a message.
pub(crate) fn encode(message: &impl Serialize) -> Bytes {
    let bytes = postcard::to_extend(message, vec![VERSION]).expect("messages are plain data: encoding cannot fail");
    Bytes::from(bytes)
}

impl Question {
    /// The bytes of its commands.
    pub(crate) fn weight_bytes(&self) -> usize {
        if let Self::Propose(forwarded) = self { forwarded.commands.iter().map(Command::weight_bytes).sum() } else { 0 }
    }
}

/// Decodes a message, and refuses an unknown version or trailing bytes.
pub(crate) fn decode<M: DeserializeOwned>(bytes: &[u8]) -> Result<M, Refusal> {
    match bytes.split_first() {
        Some((&VERSION, body)) => match beside_heartbeats(body.len(), || postcard::take_from_bytes(body)) {
            Ok((message, [])) => Ok(message),
            Ok((_, rest)) => Err(Refusal(format!("{UNDECODABLE}: {} bytes follow it", rest.len()))),
            Err(error) => Err(Refusal(format!("{UNDECODABLE}: {error}"))),
        },
        Some((version, _)) => {
            Err(Refusal(format!("a peer's message has version {version}; this program speaks version {VERSION}")))
        }
        None => Err(Refusal("a peer's message is empty".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(bytes: &[u8]) -> String {
        match decode::<Question>(bytes) {
            Err(Refusal(reason)) => reason,
            Ok(_) => panic!("it was decoded"),
        }
    }

    #[test]
    fn a_message_of_another_version_is_refused_with_both_numbers() {
        let mut bytes = encode(&Question::ReadIndex).to_vec();
        assert!(matches!(decode(&bytes), Ok(Question::ReadIndex)));
        bytes[0] = VERSION + 1;
        let reason = refusal(&bytes);
        assert!(reason.contains("version 2") && reason.contains("version 1"), "{reason}");
    }

    #[test]
    fn what_does_not_decode_is_refused() {
        assert!(refusal(&[]).contains("empty"));
        // A variant of a later program, and a message that breaks off.
        assert!(refusal(&[VERSION, 99]).contains("cannot be decoded"));
        let whole = encode(&Question::Propose(Forwarded { wait_ms: vec![1_000], commands: Vec::new() }));
        assert!(refusal(&whole[..whole.len() - 1]).contains("cannot be decoded"));
        assert!(refusal(&[&whole[..], &[0]].concat()).contains("1 bytes follow it"));
    }
}
