//! Pins the bytes of the peers' messages, and of the membership in a state.
//!
//! These bytes are in every store and snapshot, and travel between nodes of different releases. If a test here fails,
//! running nodes and existing data would be misread: change the code, never the expected bytes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    sync::Arc,
};

use openraft::{
    EntryPayload,
    raft::{AppendEntriesRequest, AppendError, TransferLeaderError, TransferLeaderRequest, VoteRequest, VoteResponse},
    vote::leader_id_std::LeaderId,
};
use serde::{Serialize, de::DeserializeOwned};
use state::{
    applied::{self, Applied, Totals},
    command::{Batch, Command, Condition, Mode, Write, Writes},
    hash::StateHash,
    ids::{Position, Store},
    kv::Key,
    outcome::{Outcome, Rejection, WritesOutcome},
};

use crate::{
    Error,
    apply::{decode_applied, encode_membership},
    encoding::AppendResponse,
    group_time::{Reading, reading::Source},
    transport::message::{
        Answer, Append, Appended, Forwarded, Opening, Question, SnapshotAnswer, SnapshotFrame, SnapshotOpening, decode,
        encode,
    },
    types::{self, Entry, LogId, MemberId, Membership, Peer, Proposal, SnapshotMeta, StoredMembership, Vote},
};

const AT: Position = Position { term: 3, index: 300 };

/// Bytes as two hexadecimal digits each, spaces between fields, and texts in quotation marks.
fn bytes(written: &str) -> Vec<u8> {
    let token = |token: &str| match token.strip_prefix('"') {
        Some(text) => text.trim_end_matches('"').as_bytes().to_vec(),
        None => token.as_bytes().chunks(2).map(hex).collect(),
    };
    written.split_whitespace().flat_map(token).collect()
}

fn hex(digits: &[u8]) -> u8 {
    let digits = std::str::from_utf8(digits).expect("ASCII");
    u8::from_str_radix(digits, 16).expect("hexadecimal digits")
}

/// Encodes the message to these bytes, and decodes them to the same message.
fn assert_message<M: Serialize + DeserializeOwned + Debug>(message: &M, written: &str) {
    let expected = bytes(written);
    assert_eq!(encode(message)[..], expected, "{message:?} is {:02x?}", &encode(message)[..]);
    let decoded = decode::<M>(&expected).unwrap_or_else(|refusal| panic!("{message:?}: {}", refusal.0));
    assert_eq!(format!("{decoded:?}"), format!("{message:?}"));
}

/// Converts one of openraft's values to our type, and checks that the conversion back loses nothing.
fn ours<Raft, Ours>(value: Raft) -> Ours
where
    Raft: Clone + Debug + From<Ours>,
    Ours: From<Raft>,
{
    assert_eq!(format!("{:?}", Raft::from(Ours::from(value.clone()))), format!("{value:?}"));
    value.into()
}

fn log_id() -> LogId {
    types::log_id(AT)
}

fn vote(committed: bool) -> Vote {
    Vote { leader_id: LeaderId { term: 3, voted_for: MemberId::from(1) }, committed }
}

fn membership(voters: &[&[u64]], nodes: &[u64]) -> Membership {
    let voters: Vec<BTreeSet<MemberId>> =
        voters.iter().map(|set| set.iter().copied().map(MemberId::from).collect()).collect();
    let peer = |id: &u64| (MemberId::from(*id), Peer { address: format!("n{id}:8082") });
    let nodes: BTreeMap<MemberId, Peer> = nodes.iter().map(peer).collect();
    Membership::new(voters, nodes).expect("every voter is a node")
}

/// The encoding of [`command`]. The ids of its scope and its API key are all zeros.
const COMMAND: &str =
    r#"00 10 00000000000000000000000000000000 10 00000000000000000000000000000000 00 00 01 01 03 "key" 00"#;

fn command() -> Command {
    let write = Write::Delete { key: Key::new("key", 10).expect("it is short"), condition: Condition::Always };
    Command::Writes(Writes::of_root([write], Mode::Plain))
}

/// One voter; three and a learner; three of which one is being replaced by what was the learner.
fn memberships() -> [(Membership, String); 3] {
    let four = r#"04 0100 07 "n1:8082" 0200 07 "n2:8082" 0300 07 "n3:8082" ac0200 09 "n300:8082""#;
    [
        (membership(&[&[1]], &[1]), r#"01 01 0100 01 0100 07 "n1:8082""#.to_owned()),
        (membership(&[&[1, 2, 3]], &[1, 2, 3, 300]), format!("01 03 0100 0200 0300 {four}")),
        (
            membership(&[&[1, 2, 3], &[1, 2, 300]], &[1, 2, 3, 300]),
            format!("02 03 0100 0200 0300 03 0100 0200 ac0200 {four}"),
        ),
    ]
}

#[test]
fn a_membership_in_a_state() {
    for (membership, written) in memberships() {
        let bytes = bytes(&written);
        assert_eq!(encode_membership(&membership), bytes, "{membership:?}");
        let applied = Applied {
            store: Store::Values,
            position: Some(AT),
            membership: Some(applied::Membership { position: AT, bytes: bytes.into() }),
            feature_level: 1,
            time_unix_ms: 0,
            state_hash: StateHash::default(),
            totals: Totals::default(),
        };
        let (last, stored) = decode_applied(&applied).expect("it is what was encoded");
        assert_eq!((last, stored), (Some(log_id()), StoredMembership::new(Some(log_id()), membership)));
    }
}

#[test]
fn questions() {
    let heartbeat = AppendEntriesRequest {
        vote: vote(true),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: Some(log_id()),
    };
    let candidate = VoteRequest::new(vote(false), Some(log_id()));
    let transfer = TransferLeaderRequest::new(vote(true), MemberId::from(2), Some(log_id()));
    let propose = format!("01 04 01 e807 01 {COMMAND}");
    for (question, written) in [
        (Question::Vote(ours(candidate.clone())), "01 00 03 01 0100 00 01 03 ac02 00"),
        (
            Question::Vote(VoteRequest { leadership_transfer_from: Some(vote(true)), ..candidate }.into()),
            "01 00 03 01 0100 00 01 03 ac02 01",
        ),
        (Question::PreVote(ours(VoteRequest::new(vote(false), None))), "01 01 03 01 0100 00 00 00"),
        (
            Question::Append(Append { request: ours(heartbeat), quorum_age_ms: Some(40) }),
            "01 02 03 01 0100 01 00 00 01 03 ac02 01 28",
        ),
        (Question::Transfer(ours(transfer)), "01 03 03 01 0100 01 0200 01 03 ac02"),
        (Question::Propose(Forwarded { wait_ms: vec![1_000], commands: vec![command()] }), &*propose),
        (Question::ReadIndex, "01 05"),
        (Question::ReadIndexAndTime, "01 06"),
        (Question::SettleTime, "01 08"),
        (Question::SaveTime(300), "01 09 ac02"),
    ] {
        assert_message(&question, written);
    }
}

#[test]
fn answers() {
    let refused = Outcome::Writes(WritesOutcome { revision: 7, result: Err(Rejection::KeyExists.into()) });
    let refused = command().outcome_encoder()(refused);
    let changed = TransferLeaderError::VoteChanged { expected: vote(true), actual: vote(false) };
    let behind = TransferLeaderError::LogNotFlushed { expected: Some(log_id()), actual: None };
    for (answer, written) in [
        (Answer::Vote(ours(VoteResponse::new(vote(false), Some(log_id()), true))), "01 00 03 01 0100 00 01 01 03 ac02"),
        (Answer::Appended(Ok(Some(log_id())).into()), "01 01 00"),
        (Answer::Appended(AppendResponse::PartialSuccess(Some(AT))), "01 01 01 01 03 ac02"),
        (Answer::Appended(Err(AppendError::Conflict { log_id: log_id(), hint: None }).into()), "01 01 02"),
        (Answer::Appended(Err(AppendError::HigherVote(vote(true))).into()), "01 01 03 03 01 0100 01"),
        (Answer::Transfer(Ok(())), "01 02 00"),
        (Answer::Transfer(Err(ours(changed))), "01 02 01 00 03 01 0100 01 03 01 0100 00"),
        (Answer::Transfer(Err(ours(behind))), "01 02 01 01 01 03 ac02 00"),
        (Answer::Proposed(vec![Ok(refused), Err(Error::MemoryFull)]), "01 03 02 00 00 07 01 00 01 07"),
        (Answer::ReadIndex(Ok(Some(AT))), "01 04 00 01 03 ac02"),
        (Answer::ReadIndex(Err(Error::NotLeader(Some(MemberId::from(2))))), "01 04 01 01 01 0200"),
        (Answer::Stopped, "01 05"),
        (Answer::ReadIndexAndTime(Ok((Some(AT), 300))), "01 06 00 01 03 ac02 ac02"),
        (Answer::ReadIndexAndTime(Err(Error::NoQuorum)), "01 06 01 02"),
        (Answer::SettledTime(Ok(300)), "01 08 00 ac02"),
    ] {
        assert_message(&answer, written);
    }
}

#[test]
fn an_invalid_vote_or_membership_is_refused() {
    assert!(decode::<Appended>(&bytes("01 02 03 00 01")).is_err(), "a vote for nobody");
    let opening = |membership: &str| decode::<Opening>(&bytes(&format!("01 01 03 01 0100 01 00 00 {membership} 00")));
    assert!(opening("01 01 0100 01 0100 00").is_ok());
    assert!(opening("01 01 0100 00").is_err(), "a voter without an address");
    assert!(opening("01 00 00").is_err(), "an empty set of voters");
}

/// One append carries every kind of entry.
#[test]
fn the_stream_of_entries() {
    assert_message(&Opening::Append, "01 00");
    let [(membership, written), ..] = memberships();
    let batch = Batch { time_unix_ms: 5, commands: vec![command()] };
    let payloads =
        [EntryPayload::Blank, EntryPayload::Normal(Proposal(Arc::new(batch))), EntryPayload::Membership(membership)];
    let entries = payloads.into_iter().map(|payload| Entry { log_id: log_id(), payload }).collect();
    let request = AppendEntriesRequest { vote: vote(true), prev_log_id: Some(log_id()), entries, leader_commit: None };
    let normal = format!("03 ac02 01 05 01 {COMMAND}");
    let written = format!("01 03 01 0100 01 01 03 ac02 03 03 ac02 00 {normal} 03 ac02 02 {written} 00 00");
    assert_message(&Append { request: ours(request), quorum_age_ms: None }, &written);
    for (answer, written) in [
        (Appended::Matching(Some(AT)), "01 00 01 03 ac02"),
        (Appended::Matching(None), "01 00 00"),
        (Appended::Conflict(AT), "01 01 03 ac02"),
        (Appended::HigherVote(ours(vote(true))), "01 02 03 01 0100 01"),
        (Appended::Stopped, "01 03"),
    ] {
        assert_message(&answer, written);
    }
}

#[test]
fn the_stream_of_a_snapshot() {
    for (membership, written) in memberships() {
        let last_membership = StoredMembership::new(Some(log_id()), membership);
        let meta = SnapshotMeta { last_log_id: Some(log_id()), last_membership };
        // An empty string follows the membership. It once held openraft's snapshot id.
        let written = format!("01 01 03 01 0100 01 01 03 ac02 01 03 ac02 {written} 00");
        assert_message(&Opening::Snapshot(SnapshotOpening { vote: vote(true), meta }), &written);
    }
    assert_message(&SnapshotFrame::Piece(b"bytes".to_vec()), r#"01 00 05 "bytes""#);
    assert_message(&SnapshotFrame::End, "01 01");
    assert_message(&SnapshotAnswer::Have(300), "01 00 ac02");
    assert_message(&SnapshotAnswer::Done(ours(vote(true))), "01 01 03 01 0100 01");
    assert_message(&SnapshotAnswer::Failed("why".to_owned()), r#"01 02 03 "why""#);
}

/// The messages that a cluster of the last release exchanged during every kind of write. They were recorded with `record.py`.
#[test]
fn recorded_messages_keep_their_bytes() {
    fn check<M: Serialize + DeserializeOwned + Debug>(label: &str) {
        for bytes in insidb_testkit::recorded::labelled(label) {
            let message = decode::<M>(&bytes).unwrap_or_else(|refusal| panic!("{label} {bytes:02x?}: {}", refusal.0));
            let (shown, again) = (format!("{message:?}"), encode(&message));
            assert_eq!(format!("{:?}", decode::<M>(&again).unwrap()), shown);
            // That release chooses the oldest form of these commands, and this one the newest.
            let has_forms =
                ["CreateKey(", "SetLimits(", "CreateAlias(", "Handover", "Adopt("].iter().any(|it| shown.contains(it));
            assert!(has_forms || again[..] == bytes, "{shown}");
        }
    }
    check::<Question>("Question");
    check::<Answer>("Answer");
    check::<Append>("Append");
    check::<Appended>("Appended");
}

#[test]
fn the_bytes_of_the_groups_time_are_stable() {
    assert_eq!(encode(&Question::Time { saved_term: 3 })[..], [1, 7, 3]);
    let reading = Reading { term: 3, time_ms: 300, measured_ms: 5, source: Source::WallClock };
    assert_eq!(encode(&Answer::Time(Some(reading)))[..], [1, 7, 1, 3, 0xac, 2, 5, 1]);
}
