//! The reads of one member while another leads.

use std::{sync::Arc, time::Duration};

use openraft::{Raft, async_runtime::watch::WatchReceiver as _, metrics::WaitError};
use state::ids::Position;
use storage::Engine;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::{
    Error,
    apply::state_machine::Machine,
    group_time::GroupTime,
    propose::backpressure::Backpressure,
    transport::{
        message::{self, Answer, Question},
        peer_client::PeerClient,
        wire::WireError,
    },
    types::{MemberId, Peer, TypeConfig, log_id},
};

/// How long the leader may take to name an index before it is asked again.
const INDEX_WAIT_MAX: Duration = Duration::from_secs(1);
/// A member that keeps up with its leader has applied the index by then. One with a full disk is not waited for longer.
const FULL_DISK_PATIENCE: Duration = Duration::from_millis(100);
/// Answers of the leader that may wait until they are applied here, before it is asked again.
const ANSWERS_MAX: usize = 16;

/// The entry up to which a read must have applied; none when nothing was ever committed.
pub(crate) type ReadIndex = Result<Option<Position>, Error>;

/// A read that waits until its member's state is fit for it.
type PendingRead = oneshot::Sender<Result<(), Error>>;

/// The queue of reads that wait for the leader.
#[derive(Clone)]
pub(crate) struct FollowerReads(mpsc::UnboundedSender<PendingRead>);

impl FollowerReads {
    /// Starts the task that asks the leader, on the current runtime. It ends when nobody can read any more.
    pub(crate) fn start<E: Engine>(
        raft: Raft<TypeConfig, Machine<E>>,
        peers: PeerClient,
        backpressure: Arc<Backpressure>,
        time: Arc<GroupTime>,
    ) -> Self {
        let (reads, arriving) = mpsc::unbounded_channel();
        tokio::spawn(Follower { raft, peers, backpressure, time, of_earlier_release: None }.run(arriving));
        Self(reads)
    }

    /// Queues a read. The receiver is told when the state is fit for it.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub(crate) fn enqueue(&self) -> Result<oneshot::Receiver<Result<(), Error>>, Error> {
        let (read, done) = oneshot::channel();
        self.0.send(read).map_err(|_| Error::Stopped)?;
        Ok(done)
    }
}

/// Asks the leader for all reads of this member, one question at a time.
///
/// Whoever gets the answer tells all reads that wait for it. If they took turns instead, each woken by the one before,
/// the last of a thousand on a busy machine would have waited for a thousand wake-ups.
struct Follower<E: Engine> {
    raft: Raft<TypeConfig, Machine<E>>,
    peers: PeerClient,
    backpressure: Arc<Backpressure>,
    time: Arc<GroupTime>,
    /// The leader that does not know the question for the time.
    of_earlier_release: Option<MemberId>,
}

impl<E: Engine> Follower<E> {
    async fn run(mut self, mut arriving: mpsc::UnboundedReceiver<PendingRead>) {
        let answers = Arc::new(Semaphore::new(ANSWERS_MAX));
        loop {
            let place = answers.clone().acquire_owned().await.expect("the semaphore is never closed");
            let mut reads = Vec::new();
            if arriving.recv_many(&mut reads, usize::MAX).await == 0 {
                return;
            }
            // A read that arrives from here on may have begun after the leader answers. It waits for the next question.
            match self.ask().await {
                Ok(index) => {
                    drop(tokio::spawn(tell(self.raft.clone(), self.backpressure.clone(), index, reads, place)));
                }
                Err(error) => tell_all(reads, Err(error)),
            }
        }
    }

    /// The leader with its address; none when it is not known, or is this member.
    fn leader(&self) -> Option<(MemberId, Peer)> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader.filter(|leader| *leader != metrics.id)?;
        let peer = metrics.membership_config.membership().get_node(&leader)?;
        Some((leader, peer.clone()))
    }

    /// Asks the leader up to where the reads that have begun must have applied.
    async fn ask(&mut self) -> ReadIndex {
        let (leader, peer) = self.leader().ok_or(Error::NoLeader)?;
        loop {
            let asks_time = self.of_earlier_release != Some(leader);
            let question = if asks_time { Question::ReadIndexAndTime } else { Question::ReadIndex };
            let asked_at = self.time.clock();
            let answer = tokio::select! {
                answer = self.peers.ask(leader, &peer, &question, INDEX_WAIT_MAX) => answer,
                () = deposed(&self.raft, leader) => return Err(Error::NoLeader),
            };
            return match answer {
                // The leader has stopped, not this member.
                Ok(Answer::ReadIndex(Err(Error::Stopped)) | Answer::ReadIndexAndTime(Err(Error::Stopped))) => {
                    Err(Error::NoLeader)
                }
                Ok(Answer::ReadIndex(index)) => index,
                Ok(Answer::ReadIndexAndTime(answer)) => answer.map(|(index, time_ms)| {
                    // A leader's read index is always of its own term.
                    self.time.measure(index.map_or(0, |index| index.term), time_ms, asked_at);
                    index
                }),
                Err(WireError::Refused(reason)) if asks_time && reason.contains(message::UNDECODABLE) => {
                    self.of_earlier_release = Some(leader);
                    continue;
                }
                Ok(_) | Err(_) => Err(Error::NoLeader),
            };
        }
    }
}

/// Tells all reads once this member has applied the index, or cannot.
async fn tell<E: Engine>(
    raft: Raft<TypeConfig, Machine<E>>,
    backpressure: Arc<Backpressure>,
    index: Option<Position>,
    reads: Vec<PendingRead>,
    _place: OwnedSemaphorePermit,
) {
    let cannot = || {
        let is_needless = reads.iter().all(PendingRead::is_closed);
        if backpressure.disk_space().is_full() {
            Some(Error::DiskFull)
        } else {
            is_needless.then_some(Error::Overloaded)
        }
    };
    let done = await_applied(&raft, index, cannot).await;
    tell_all(reads, done);
}

fn tell_all(reads: Vec<PendingRead>, done: Result<(), Error>) {
    for read in reads {
        // A receiver that is gone gave up waiting.
        let _ = read.send(done);
    }
}

/// Returns once this member no longer takes `leader` for the leader.
async fn deposed<E: Engine>(raft: &Raft<TypeConfig, Machine<E>>, leader: MemberId) {
    let mut metrics = raft.server_metrics();
    while metrics.borrow_watched().current_leader == Some(leader) {
        if metrics.changed().await.is_err() {
            // The group has stopped; the answer may still come.
            return std::future::pending().await;
        }
    }
}

/// Returns once this member has applied the index, or when `cannot`, which is asked now and then, says why nobody waits
/// for it.
pub(super) async fn await_applied<E: Engine>(
    raft: &Raft<TypeConfig, Machine<E>>,
    index: Option<Position>,
    cannot: impl Fn() -> Option<Error>,
) -> Result<(), Error> {
    let index = index.map(log_id);
    if raft.metrics().borrow_watched().last_applied >= index {
        return Ok(());
    }
    loop {
        let wait = raft.wait(Some(FULL_DISK_PATIENCE));
        match wait.metrics(|metrics| metrics.last_applied >= index, "the read index to be applied").await {
            Ok(_) => return Ok(()),
            Err(WaitError::ShuttingDown) => return Err(Error::Stopped),
            Err(WaitError::Timeout(..)) => cannot().map_or(Ok(()), Err)?,
        }
    }
}
