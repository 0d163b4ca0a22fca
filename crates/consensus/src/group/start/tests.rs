//! Which members hold their votes after a start.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use openraft::{
    EntryPayload,
    storage::{IOFlushed, RaftLogStorage},
    vote::leader_id_std::LeaderId,
};
use state::{
    apply::StateMachine,
    ids::{Position, Store},
};
use storage::memory::MemoryEngine;

use crate::{
    Group, Options,
    env::System,
    log::memory::MemoryLog,
    transport::wire::Solitary,
    types::{Entry, MemberId, Membership, Peer, Vote, log_id},
};

fn membership(voters: &[u64], index: u64) -> Entry {
    let voters: BTreeSet<MemberId> = voters.iter().copied().map(MemberId::from).collect();
    let peers: BTreeMap<_, _> = voters.iter().map(|voter| (*voter, Peer::default())).collect();
    let payload = EntryPayload::Membership(Membership::new(vec![voters], peers).unwrap());
    Entry { log_id: log_id(Position { term: 1, index }), payload }
}

/// Whether member 1 holds its votes if its log has these memberships, in order, and this vote.
async fn waits(memberships: &[&[u64]], voted_for: Option<u64>) -> bool {
    let mut log = MemoryLog::default();
    if let Some(voted_for) = voted_for {
        let leader_id = LeaderId { term: 1, voted_for: MemberId::from(voted_for) };
        log.save_vote(&Vote { leader_id, committed: false }).await.unwrap();
    }
    let entries = memberships.iter().zip(0..).map(|(voters, index)| membership(voters, index));
    log.append(entries.collect::<Vec<_>>(), IOFlushed::noop()).await.unwrap();
    let machine = StateMachine::open(Arc::new(MemoryEngine::new()), Store::Values).unwrap();
    let group = Group::start(Options::for_tests(1), log, Solitary, machine, Arc::new(System::new())).await.unwrap();
    let waits = group.vote_hold().until().is_some();
    group.shutdown().await;
    waits
}

#[tokio::test]
async fn only_a_sole_voter_with_a_vote_of_its_own_does_not_wait() {
    assert!(!waits(&[], None).await, "a member that never voted has promised nothing");
    assert!(!waits(&[&[1]], Some(1)).await);
    assert!(!waits(&[&[1, 2], &[1]], Some(1)).await, "the newest membership counts");
    assert!(waits(&[&[1]], Some(2)).await, "a vote for another may be a promise");
    assert!(waits(&[&[1], &[1, 2]], Some(1)).await);
    assert!(waits(&[&[1, 2, 3]], Some(1)).await);
    assert!(waits(&[&[2]], Some(1)).await, "the sole voter is another");
    assert!(waits(&[], Some(1)).await, "a membership that is not known may have others");
}

/// Repeats the start, because openraft's metrics of a new group depend on timing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_of_one_never_waits() {
    for round in 0..50 {
        assert!(!waits(&[&[1]], Some(1)).await, "round {round}");
    }
}
