//! Makes a leader step down if its followers cannot reach it.
//!
//! Raft's own messages all use connections that the leader opens. So a leader whose peer port is closed keeps its quorum,
//! while no follower can forward a write, ask for a read index or renew its lease.
//!
//! 1. Each follower asks its leader for a read index about once a second, even when idle (`read/follower.rs`). The leader
//!    records when it last got such a request from each member.
//! 2. The leader transfers leadership if it and the voters that reach it are no quorum. The other voters that answer its
//!    heartbeats must be a quorum, because the election may have to succeed without this member.
//! 3. No message of the next leader can reach this member. So it asks its successor for the new term, and follows.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use openraft::{
    Instant as _, Raft, RaftMetrics,
    async_runtime::watch::WatchReceiver as _,
    raft::{AppendEntriesRequest, VoteRequest, VoteResponse},
};
use parking_lot::Mutex;
use storage::Engine;
use timing::REQUEST_AGE_MAX;
use tokio::time::{Instant, sleep};

use crate::{
    apply::state_machine::Machine,
    leadership::Leadership,
    scheduler::{Rest, Scheduler},
    transport::{
        message::{Answer, Question},
        peer_client::PeerClient,
    },
    types::{MemberId, Peer, TypeConfig, is_quorum},
};

/// A voter that has not answered a heartbeat for this long is down, or cut off.
const CONTACT_AGE_MAX: Duration = Duration::from_secs(1);
/// How often the leader checks, and how many checks in a row must fail. The first requests for a new leader, or for one
/// that was paused, arrive within that time.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const FAILED_CHECKS_MAX: u32 = 6;
/// The pause after a transfer. If all members are unreachable, each transfer costs an election and gains nothing.
const TRANSFER_PAUSE: Duration = Duration::from_secs(10);

/// When each member last sent a request to this one.
#[derive(Default)]
pub(crate) struct LastRequests(Mutex<BTreeMap<MemberId, Instant>>);

impl LastRequests {
    pub(crate) fn note(&self, from: MemberId) {
        self.0.lock().insert(from, Instant::now());
    }

    /// Returns the members that reach this one, and forgets the others.
    fn recent(&self) -> BTreeSet<MemberId> {
        let mut requests = self.0.lock();
        requests.retain(|_, at| at.elapsed() < REQUEST_AGE_MAX);
        requests.keys().copied().collect()
    }
}

/// The task that checks whether this member is reachable, whenever it leads.
pub(crate) struct ReachabilityCheck<E: Engine> {
    pub(crate) raft: Raft<TypeConfig, Machine<E>>,
    pub(crate) peers: PeerClient,
    pub(crate) requests: Arc<LastRequests>,
    pub(crate) group: &'static str,
}

impl<E: Engine> ReachabilityCheck<E> {
    /// Runs until the task is aborted.
    pub(crate) async fn run(self, scheduler: Scheduler, mut leadership: Leadership) {
        let (mut timer, mut failed_checks) = (scheduler.timer(POLL_INTERVAL), 0);
        loop {
            let has_followers = leadership.current().1 == Some(*self.raft.node_id()) && !leadership.is_solitary();
            timer.wait(Rest::UntilEvent.only_if(!has_followers)).await;
            let successor = successor(&self.raft.metrics().borrow_watched(), self.requests.recent());
            failed_checks = if successor.is_some() { failed_checks + 1 } else { 0 };
            if let Some((id, peer)) = successor.filter(|_| failed_checks >= FAILED_CHECKS_MAX) {
                tracing::warn!(group = self.group, to = %id, "the other nodes cannot reach this node's peer port: it steps down");
                tokio::join!(self.step_down(id, &peer), sleep(TRANSFER_PAUSE));
                failed_checks = 0;
            }
        }
    }

    /// Transfers leadership, and returns once this member knows the next leader.
    async fn step_down(&self, successor: MemberId, peer: &Peer) {
        let current_vote = || self.raft.metrics().borrow_watched().vote;
        let own = current_vote();
        if self.raft.trigger().transfer_leader(successor).await.is_err() {
            return;
        }
        while current_vote() == own || !current_vote().committed {
            sleep(POLL_INTERVAL).await;
            // A pre-vote changes nothing, and its response has the voter's own vote.
            let question = Question::PreVote(VoteRequest::new(own, None).into());
            if let Ok(Answer::Vote(response)) = self.peers.ask(successor, peer, &question, CONTACT_AGE_MAX).await
                && let VoteResponse { vote, .. } = VoteResponse::<TypeConfig>::from(response)
                && vote.committed
                && vote > own
            {
                // This is the heartbeat that the new leader cannot deliver. It fails only if the group has stopped.
                let heartbeat =
                    AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
                drop(self.raft.append_entries(heartbeat).await);
            }
        }
    }
}

/// Returns the voter that should take over, if this member leads and too few voters reach it.
fn successor(metrics: &RaftMetrics<TypeConfig>, mut reaching: BTreeSet<MemberId>) -> Option<(MemberId, Peer)> {
    let (matched, heard) = (metrics.replication.as_ref()?, metrics.heartbeat.as_ref()?);
    let membership = metrics.membership_config.membership();
    let answers =
        |id: &MemberId| heard.get(id).and_then(Option::as_ref).is_some_and(|at| at.elapsed() < CONTACT_AGE_MAX);
    let others: BTreeSet<MemberId> = membership.voter_ids().filter(|id| *id != metrics.id && answers(id)).collect();
    reaching.insert(metrics.id);
    if is_quorum(membership, &reaching) || !is_quorum(membership, &others) {
        return None;
    }
    let furthest = others.into_iter().max_by_key(|id| matched.get(id).copied().flatten())?;
    Some((furthest, membership.get_node(&furthest)?.clone()))
}
