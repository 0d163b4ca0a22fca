//! Votes and appends that a member must not accept.

use std::sync::Arc;

use openraft::{raft, storage::RaftLogStorage as _, vote::leader_id_std::LeaderId};
use state::{
    apply::StateMachine,
    ids::{Position, Store},
};
use storage::memory::MemoryEngine;

use super::*;
use crate::{
    Options,
    apply::state_machine::tests::Watched,
    env::System,
    log::memory::MemoryLog,
    transport::wire::Solitary,
    types::{LogId, MemberId, Vote, log_id},
};

type Member = Group<MemoryEngine>;

/// The member under test follows member 2 in this term. Member 3 is the candidate.
const TERM: u64 = 5;

fn vote(term: u64, member: u64, committed: bool) -> Vote {
    Vote { leader_id: LeaderId { term, voted_for: MemberId::from(member) }, committed }
}

/// Starts member 1 with this vote in its log. Its lease outlasts every test.
async fn start(stored: Option<Vote>) -> Member {
    let options = Options { election_timeout: Duration::from_secs(3_600), ..Options::for_tests(1) };
    let mut log = MemoryLog::default();
    if let Some(vote) = stored {
        log.save_vote(&vote).await.unwrap();
    }
    let machine = StateMachine::open(Arc::new(MemoryEngine::new()), Store::Values).unwrap();
    Group::start(options, log, Solitary, machine, Arc::new(System::new())).await.unwrap()
}

fn route(member: &Member) -> Route {
    Route { group: member.id(), from: MemberId::from(2), to: member.member() }
}

async fn ask(member: &Member, question: Question) -> Result<Answer, Refusal> {
    message::decode(&member.receive(&route(member), message::encode(&question)).await?)
}

fn at(term: u64, index: u64) -> LogId {
    log_id(Position { term, index })
}

fn append(previous: Option<LogId>, indexes: &[u64], committed: Option<LogId>) -> Append {
    let entries = indexes.iter().map(|index| Entry { log_id: at(TERM, *index), payload: EntryPayload::Blank });
    let request = AppendEntriesRequest {
        vote: vote(TERM, 2, true),
        prev_log_id: previous,
        entries: entries.collect(),
        leader_commit: committed,
    };
    Append { request: request.into(), quorum_age_ms: None }
}

async fn grants(member: &Member, term: u64, is_transfer: bool) -> bool {
    let leadership_transfer_from = is_transfer.then(|| vote(term - 1, 2, true));
    let request = raft::VoteRequest { vote: vote(term, 3, false), last_log_id: None, leadership_transfer_from };
    matches!(ask(member, Question::Vote(request.into())).await, Ok(Answer::Vote(response)) if response.is_granted)
}

async fn assert_only_the_leaders_transfer_is_granted(member: &Member) {
    assert!(!grants(member, TERM + 1, false).await, "an ordinary election");
    assert!(!grants(member, TERM - 1, true).await, "a delayed transfer, two leaders ago");
    assert!(!grants(member, TERM, true).await, "a delayed transfer of the previous leader");
    assert!(!grants(member, TERM + 2, true).await, "the transfer of a leader that the member does not follow");
    assert!(grants(member, TERM + 1, true).await);
}

#[tokio::test]
async fn only_the_leaders_own_transfer_overrides_its_lease() {
    let member = start(None).await;
    let heartbeat = ask(&member, Question::Append(append(None, &[], None))).await;
    assert!(matches!(heartbeat, Ok(Answer::Appended(AppendResponse::Success))), "{heartbeat:?}");
    assert_only_the_leaders_transfer_is_granted(&member).await;
}

#[tokio::test]
async fn only_the_leaders_own_transfer_overrides_the_promise_from_before_a_start() {
    assert_only_the_leaders_transfer_is_granted(&start(Some(vote(TERM, 2, true))).await).await;
    let follows_nobody = start(Some(vote(TERM, 2, false))).await;
    assert_eq!(follows_nobody.leader_before(vote(TERM + 1, 3, false)).await, None);
}

#[tokio::test]
async fn an_append_with_a_gap_or_with_a_later_leaders_commit_is_refused() {
    let member = start(None).await;
    let first = Some(at(TERM, 0));
    ask(&member, Question::Append(append(None, &[0], None))).await.unwrap();
    for (indexes, committed) in [(&[2][..], None), (&[1, 3], None), (&[1], Some(at(TERM + 1, 1)))] {
        let alone = ask(&member, Question::Append(append(first, indexes, committed))).await;
        assert!(alone.is_err(), "{indexes:?}, {committed:?}: {alone:?}");
        let frames = [message::encode(&Opening::Append), message::encode(&append(first, indexes, committed))];
        let answers = member.receive_stream(&route(&member), stream::iter(frames).map(Ok).boxed()).await.unwrap();
        assert_eq!(answers.count().await, 0, "{indexes:?}, {committed:?}");
    }
    let whole = ask(&member, Question::Append(append(first, &[1, 2], Some(at(TERM, 1))))).await;
    assert!(matches!(whole, Ok(Answer::Appended(AppendResponse::Success))), "{whole:?}");
}

#[tokio::test(start_paused = true)]
async fn entries_wait_while_applying_is_far_behind() {
    let member = start(None).await;
    let (raft, stall) = (member.raft().clone(), Duration::from_secs(60));
    tokio::spawn(async move { raft.with_state_machine(move |_| Box::pin(sleep(stall))).await });
    sleep(stall / 4).await;
    let last = Some(at(TERM, 0));
    ask(&member, Question::Append(append(None, &[0], last))).await.unwrap();
    member.await_applying(BYTES_WHILE_BEHIND_MAX).await.unwrap();
    assert!(!member.has_applied(last), "so much is accepted at once");
    let frames = [message::encode(&Opening::Append), message::encode(&append(last, &[1], last))];
    let mut answers = member.receive_stream(&route(&member), stream::iter(frames).map(Ok).boxed()).await.unwrap();
    assert!(matches!(message::decode(&answers.next().await.unwrap()), Ok(Appended::Matching(_))));
    assert!(member.has_applied(last));
}

#[tokio::test(start_paused = true)]
async fn writes_wait_while_checkpoints_are_far_behind() {
    use state::command::{Batch, Command, Mode, Write, Writes};

    let engine = Watched { memory: MemoryEngine::new(), begins: Box::new(|| ()), dirty_bytes: 2_000.into() };
    let (machine, mut options) = (StateMachine::open(Arc::new(engine), Store::Values).unwrap(), Options::for_tests(1));
    (options.checkpoints.applied_bytes, options.checkpoints.dirty_bytes_max) = (500, 1_000);
    let member = Group::start(options, MemoryLog::default(), Solitary, machine, Arc::new(System::new())).await.unwrap();
    let write = Command::Writes(Writes::of_root([Write::bump(state::kv::Key::new("n", 1).unwrap(), 1)], Mode::Plain));
    let (mut request, _) = checked(append(None, &[0], None)).unwrap();
    request.entries[0].payload =
        EntryPayload::Normal(crate::types::Proposal(Batch { time_unix_ms: 0, commands: vec![write] }.into()));

    let mut accepted =
        Box::pin(member.accept_append(message::encode(&Append { request: request.into(), quorum_age_ms: None })));
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut accepted).await.is_err());
    assert!(
        member.accept_append(message::encode(&append(None, &[0], None))).await.is_some(),
        "a new leader's entry passes"
    );
    member.engine().dirty_bytes.store(0, Ordering::Relaxed);
    assert!(accepted.await.is_some());
}
