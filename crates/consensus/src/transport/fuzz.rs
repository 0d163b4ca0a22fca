//! The fuzz target for the messages between members. See `state::fuzz`.
//!
//! Any input, decoded as any kind of message, must either be refused or encode back to the same message, and hardly
//! grow by it. Trailing bytes must be refused.

use std::sync::Arc;

use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};
use serde::{Serialize, de::DeserializeOwned};
use state::{
    command::{Batch, Command, Condition, Mode, Write, Writes},
    fuzz::{Target, check_growth},
    ids::Position,
    kv::{Key, Value},
};

use super::message::{
    Answer, Append, Appended, Forwarded, Opening, Question, SnapshotAnswer, SnapshotFrame, SnapshotOpening, VERSION,
    decode, encode,
};
use crate::types::{self, Entry, MemberId, Proposal, SnapshotMeta, Vote};

/// The fuzz target for the messages between members.
pub(crate) const MESSAGE: Target = Target { name: "message", check, seeds };

fn check(input: &[u8]) {
    check_as(input, |question| match question {
        Question::Propose(forwarded) => forwarded.commands,
        Question::Append(append) => appended_commands(append),
        _ => Vec::new(),
    });
    check_as(input, appended_commands);
    check_as::<Answer>(input, |_| Vec::new());
    check_as::<Opening>(input, |_| Vec::new());
    check_as::<Appended>(input, |_| Vec::new());
    check_as::<SnapshotFrame>(input, |_| Vec::new());
    check_as::<SnapshotAnswer>(input, |_| Vec::new());
}

fn appended_commands(append: Append) -> Vec<Command> {
    let entries = AppendEntriesRequest::from(append.request).entries;
    entries.iter().filter_map(types::batch).flat_map(|batch| batch.commands.clone()).collect()
}

fn check_as<M: Serialize + DeserializeOwned>(input: &[u8], commands: fn(M) -> Vec<Command>) {
    let Ok(message) = decode::<M>(input) else { return };
    let encoded = encode(&message);
    check_growth(&commands(message), input.len(), encoded.len());
    let again = decode::<M>(&encoded).unwrap_or_else(|refusal| panic!("what was encoded is refused: {}", refusal.0));
    assert_eq!(encode(&again), encoded, "a message is another one when it is read again");
    let followed = [input, &[0]].concat();
    assert!(decode::<M>(&followed).is_err(), "something follows a message, and it is taken all the same");
}

fn seeds() -> Vec<Vec<u8>> {
    let vote = Vote {
        leader_id: openraft::vote::leader_id_std::LeaderId { term: 3, voted_for: MemberId::from(1) },
        committed: true,
    };
    let at = Position { term: 3, index: 300 };
    let log_id = types::log_id(at);
    let write = Write::put(
        Key::new("key", 10).expect("it is short"),
        Value::new("value", 10).expect("it is short"),
        Condition::Absent,
    );
    let data = Writes::of_root([write], Mode::Plain);
    let command = Command::Writes(data);
    let batch = Batch { time_unix_ms: 5, commands: vec![command.clone()] };
    let entry = Entry { log_id, payload: openraft::EntryPayload::Normal(Proposal(Arc::new(batch))) };
    let append = || Append {
        request: AppendEntriesRequest {
            vote,
            prev_log_id: Some(log_id),
            entries: vec![entry.clone()],
            leader_commit: Some(log_id),
        }
        .into(),
        quorum_age_ms: Some(40),
    };
    let meta = SnapshotMeta { last_log_id: Some(log_id), ..SnapshotMeta::default() };
    // A message that claims 2^60 commands and contains none.
    let long = [0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x10];
    [
        encode(&Question::Vote(VoteRequest::new(vote, Some(log_id)).into())),
        encode(&Question::PreVote(VoteRequest::new(vote, None).into())),
        encode(&Question::Append(append())),
        encode(&Question::Propose(Forwarded { wait_ms: vec![1_000], commands: vec![command] })),
        encode(&Question::ReadIndex),
        encode(&Answer::Vote(VoteResponse::new(vote, Some(log_id), true).into())),
        encode(&Answer::ReadIndex(Ok(Some(at)))),
        encode(&Answer::Stopped),
        encode(&Opening::Append),
        encode(&Opening::Snapshot(SnapshotOpening { vote, meta })),
        encode(&append()),
        encode(&Appended::Matching(Some(at))),
        encode(&Appended::Conflict(at)),
        encode(&Appended::HigherVote(vote.into())),
        encode(&SnapshotFrame::Piece(b"bytes".to_vec())),
        encode(&SnapshotFrame::End),
        encode(&SnapshotAnswer::Have(300)),
        encode(&SnapshotAnswer::Failed("a reason".to_owned())),
    ]
    .iter()
    .map(|seed| seed.to_vec())
    .chain([[&[VERSION, 4][..], &long].concat(), vec![]])
    .collect()
}
