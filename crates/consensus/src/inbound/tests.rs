//! Votes and appends that a member must not accept.

use std::sync::Arc;

use openraft::{raft, storage::RaftLogStorage as _, vote::leader_id_std::LeaderId};
use state::{
    apply::StateMachine,
    command::{Batch, Condition, Mode, Write, Writes},
    ids::{Position, Store},
    kv::{Key, Value},
};
use storage::{fs::faulty::FaultyDisk, memory::MemoryEngine};

use super::*;
use crate::{
    Options,
    apply::state_machine::tests::Watched,
    env::System,
    log::{
        LocalLog as _,
        disk::{DiskLog, Identity, Setup},
        memory::MemoryLog,
    },
    transport::wire::Solitary,
    types::{LogId, MemberId, Proposal, Vote, log_id},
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

/// An append of the entry at `index`, which holds one write.
fn append_of(index: u64, write: Write) -> Append {
    let (mut request, _) = checked(append(index.checked_sub(1).map(|it| at(TERM, it)), &[index], None)).unwrap();
    let commands = vec![Command::Writes(Writes::of_root([write], Mode::Plain))];
    request.entries[0].payload = EntryPayload::Normal(Proposal(Batch { time_unix_ms: 0, commands }.into()));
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
    let engine = Watched { memory: MemoryEngine::new(), begins: Box::new(|| ()), dirty_bytes: 2_000.into() };
    let (machine, mut options) = (StateMachine::open(Arc::new(engine), Store::Values).unwrap(), Options::for_tests(1));
    (options.checkpoints.applied_bytes, options.checkpoints.dirty_bytes_max) = (500, 1_000);
    let member = Group::start(options, MemoryLog::default(), Solitary, machine, Arc::new(System::new())).await.unwrap();
    let bump = append_of(0, Write::bump(Key::new("n", 1).unwrap(), 1));
    let mut accepted = Box::pin(member.accept_append(message::encode(&bump)));
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut accepted).await.is_err());
    assert!(
        member.accept_append(message::encode(&append(None, &[0], None))).await.is_some(),
        "a new leader's entry passes"
    );
    member.engine().dirty_bytes.store(0, Ordering::Relaxed);
    assert!(accepted.await.is_some());
}

/// All frames are there at once, as in the buffer of a socket. On one thread, openraft gets none of them while more are accepted.
#[tokio::test]
async fn a_stream_takes_no_more_entries_than_the_log_has_space_for() {
    const ENTRY_BYTES: usize = 100_000;
    let (disk, env) = (FaultyDisk::new(), Arc::new(System::new()));
    disk.set_capacity(Some(5 << 19));
    let log = DiskLog::open(Setup {
        disk: Arc::new(disk),
        env: env.clone(),
        observer: Arc::new(()),
        dir: "/log".into(),
        identity: Identity::new("a log").unwrap(),
        segment_bytes: 1 << 20,
        cache_bytes_max: 0,
        tail_bytes: 0,
    })
    .unwrap();
    let machine = StateMachine::open(Arc::new(MemoryEngine::new()), Store::Values).unwrap();
    let member = Group::start(Options::for_tests(1), log.clone(), Solitary, machine, env).await.unwrap();
    let value = Value::new(vec![0; ENTRY_BYTES], ENTRY_BYTES).unwrap();
    let put = Write::put(Key::new("k", 1).unwrap(), value, Condition::Always);
    let appends = (0..40).map(|index| message::encode(&append_of(index, put.clone())));
    let frames = Vec::from_iter([message::encode(&Opening::Append)].into_iter().chain(appends));
    let _answers = member.receive_stream(&route(&member), stream::iter(frames).map(Ok).boxed()).await.unwrap();

    let checkpoint_is_noted = async {
        while !log.disk_full() || log.has_space_for(ENTRY_BYTES as u64, false) {
            tokio::task::yield_now().await;
        }
        log.note_committed(Position { term: TERM, index: 0 }).await
    };
    let noted = tokio::time::timeout(Duration::from_secs(30), checkpoint_is_noted).await;
    noted.expect("the log waits for a segment that only a purge can free").unwrap().unwrap();
}
