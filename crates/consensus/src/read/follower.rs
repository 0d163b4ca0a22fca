//! Linearizable reads on a follower.

use std::{sync::Arc, time::Duration};

use openraft::{Raft, async_runtime::watch::WatchReceiver as _, metrics::WaitError};
use state::ids::{Position, ScopeId};
use storage::Engine;
use timing::FOLLOWER_IDLE_MAX;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    time::sleep,
};

use crate::{
    Error,
    apply::state_machine::Machine,
    backpressure::Backpressure,
    group_time::GroupTime,
    leadership::Leadership,
    long_entry::LongEntry,
    transport::{
        contact::Contact,
        message::{Answer, Question},
        peer_client::PeerClient,
    },
    types::{MemberId, Peer, TypeConfig, log_id},
};

/// The timeout for a read index request to the leader.
const INDEX_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long a read waits for a member with a full disk to apply the read index. A member that keeps up with its leader
/// needs less.
const FULL_DISK_WAIT_MAX: Duration = Duration::from_millis(100);
/// The most read indexes that may wait to be applied here. The leader is not asked again until one of them is.
const ANSWERS_MAX: usize = 16;

/// The entry that a member must have applied to serve a read, or `None` if nothing was ever committed.
pub(crate) type ReadIndex = Result<Option<Position>, Error>;

/// A read that waits for its member to apply the read index, and its scope if it reads only one.
type PendingRead = (oneshot::Sender<Result<(), Error>>, Option<ScopeId>);

/// The queue of reads that wait for the leader.
#[derive(Clone)]
pub(crate) struct FollowerReads(mpsc::UnboundedSender<PendingRead>);

impl FollowerReads {
    /// Starts the task that requests read indexes, on the current runtime. It ends when all handles are dropped.
    pub(crate) fn start<E: Engine>(
        raft: Raft<TypeConfig, Machine<E>>,
        peers: PeerClient,
        backpressure: Arc<Backpressure>,
        time: Arc<GroupTime>,
        contact: Arc<Contact>,
        long_entry: LongEntry,
        leadership: Leadership,
    ) -> Self {
        let (reads, arriving) = mpsc::unbounded_channel();
        tokio::spawn(Follower { raft, peers, backpressure, time, contact, long_entry, leadership }.run(arriving));
        Self(reads)
    }

    /// Queues a read. The receiver completes once this member's state is fresh enough for it.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub(crate) fn enqueue(&self, scope: Option<ScopeId>) -> Result<oneshot::Receiver<Result<(), Error>>, Error> {
        let (read, done) = oneshot::channel();
        self.0.send((read, scope)).map_err(|_| Error::Stopped)?;
        Ok(done)
    }
}

/// Requests read indexes from the leader for all reads of this member, one request at a time.
///
/// One task wakes all the reads that share a response. If each read woke the next instead, the last of a thousand would
/// wait for a thousand wake-ups on a busy machine.
struct Follower<E: Engine> {
    raft: Raft<TypeConfig, Machine<E>>,
    peers: PeerClient,
    backpressure: Arc<Backpressure>,
    time: Arc<GroupTime>,
    contact: Arc<Contact>,
    long_entry: LongEntry,
    leadership: Leadership,
}

impl<E: Engine> Follower<E> {
    async fn run(mut self, mut arriving: mpsc::UnboundedReceiver<PendingRead>) {
        let answers = Arc::new(Semaphore::new(ANSWERS_MAX));
        loop {
            let permit = answers.clone().acquire_owned().await.expect("the semaphore is never closed");
            let mut reads = Vec::new();
            let idle = async {
                self.leadership.until(|(_, leader)| leader != Some(*self.raft.node_id())).await;
                sleep(FOLLOWER_IDLE_MAX).await;
            };
            tokio::select! {
                biased;
                count = arriving.recv_many(&mut reads, usize::MAX) => if count == 0 { return },
                () = idle => {}
            }
            // A read that arrives from now on may begin after the leader has responded, so it must wait for the next
            // request.
            match self.ask().await {
                Ok(index) => {
                    // A member that lacks only the long entry which it is applying is up to date.
                    self.contact.answered(index.filter(|_| !self.long_entry.is_at(index)).map(log_id));
                    let (backpressure, long_entry) = (self.backpressure.clone(), self.long_entry.clone());
                    drop(tokio::spawn(tell(self.raft.clone(), backpressure, long_entry, index, reads, permit)));
                }
                Err(error) => tell_all(reads, Err(error)),
            }
        }
    }

    /// Returns the leader and its address, or `None` if the leader is unknown or is this member.
    fn leader(&self) -> Option<(MemberId, Peer)> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader.filter(|leader| *leader != metrics.id)?;
        let peer = metrics.membership_config.membership().get_node(&leader)?;
        Some((leader, peer.clone()))
    }

    /// Asks the leader for a read index, which is valid for all reads that have already begun.
    async fn ask(&mut self) -> ReadIndex {
        let (leader, peer) = self.leader().ok_or(Error::NoLeader)?;
        let asked_at = self.time.clock();
        let answer = tokio::select! {
            answer = self.peers.ask(leader, &peer, &Question::ReadIndexAndTime, INDEX_WAIT_MAX) => answer,
            true = self.leadership.until(|(_, current)| current != Some(leader)) => return Err(Error::NoLeader),
        };
        match answer {
            // The leader has stopped, not this member.
            Ok(Answer::ReadIndexAndTime(Err(Error::Stopped))) => Err(Error::NoLeader),
            Ok(Answer::ReadIndexAndTime(answer)) => answer.map(|(index, time_ms)| {
                // A leader's read index is always of its own term.
                self.time.measure(index.map_or(0, |index| index.term), time_ms, asked_at);
                index
            }),
            Ok(_) | Err(_) => Err(Error::NoLeader),
        }
    }
}

/// Wakes all `reads` once this member has applied `index`, or fails them if it cannot.
async fn tell<E: Engine>(
    raft: Raft<TypeConfig, Machine<E>>,
    backpressure: Arc<Backpressure>,
    long_entry: LongEntry,
    index: Option<Position>,
    reads: Vec<PendingRead>,
    permit: OwnedSemaphorePermit,
) {
    let cannot = |reads: &[PendingRead]| {
        let is_needless = reads.iter().all(|(read, _)| read.is_closed());
        if backpressure.disk_space().is_full() {
            Some(Error::DiskFull)
        } else {
            is_needless.then_some(Error::Overloaded)
        }
    };
    let passes = tokio::select! {
        biased;
        done = await_applied(&raft, index, || cannot(&reads)) => return tell_all(reads, done),
        passes = long_entry.at(index) => passes,
    };
    let (passing, reads): (Vec<_>, Vec<_>) = reads.into_iter().partition(|(_, scope)| passes(*scope));
    tell_all(passing, Ok(()));
    // The other reads must not keep later ones from passing.
    drop(permit);
    let done = await_applied(&raft, index, || cannot(&reads)).await;
    tell_all(reads, done);
}

fn tell_all(reads: Vec<PendingRead>, done: Result<(), Error>) {
    for (read, _) in reads {
        // A receiver that is gone gave up waiting.
        let _ = read.send(done);
    }
}

/// Waits until this member has applied `index`. `cannot` is polled periodically, and ends the wait by returning an
/// error.
pub(crate) async fn await_applied<E: Engine>(
    raft: &Raft<TypeConfig, Machine<E>>,
    index: Option<Position>,
    cannot: impl Fn() -> Option<Error>,
) -> Result<(), Error> {
    let index = index.map(log_id);
    if raft.metrics().borrow_watched().last_applied >= index {
        return Ok(());
    }
    loop {
        let wait = raft.wait(Some(FULL_DISK_WAIT_MAX));
        match wait.metrics(|metrics| metrics.last_applied >= index, "the read index to be applied").await {
            Ok(_) => return Ok(()),
            Err(WaitError::ShuttingDown) => return Err(Error::Stopped),
            Err(WaitError::Timeout(..)) => cannot().map_or(Ok(()), Err)?,
        }
    }
}
