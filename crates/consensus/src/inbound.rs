//! Handles the requests of peers.
//!
//! 1. A message addressed to another member or group is refused without being decoded.
//! 2. Raft's own messages go to openraft.
//! 3. Entries wait here until the log has disk space for them. Inside openraft they would delay the responses to
//!    heartbeats and votes, so a member with a full disk would appear dead. With two such members out of three, the
//!    group would lose its leader and serve no reads. Entries also wait while syncing, applying or checkpoints are far behind.
//! 4. A heartbeat is acknowledged even while openraft holds its responses back, as during the installation of a snapshot.
//!    It is not acknowledged once the log's disk has stalled for long.
//! 5. Forwarded commands and read index requests from followers go to the group itself.
//! 6. `snapshot` receives snapshots. `diverged_log` detects a leader whose log contradicts this member's committed
//!    entries.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use openraft::{
    EntryPayload, LogIdOptionExt as _, RaftMetrics, async_runtime::watch::WatchReceiver as _,
    raft::AppendEntriesRequest,
};
use state::command::Command;
use storage::Engine;
use timing::SLOW_DISK_WAIT_MAX;
use tokio::{
    sync::{Semaphore, mpsc},
    time::sleep,
};

use crate::{
    disk_space,
    encoding::{AppendResponse, VoteRequest},
    group::Group,
    log::entry_size::entry_bytes,
    transport::{
        message::{self, Answer, Append, Appended, Opening, Question},
        wire::{Frames, Refusal, Route},
    },
    types::{Entry, TypeConfig, Vote, batch},
};

mod diverged_log;
mod snapshot;

/// How often to check whether the log has disk space.
const DISK_SPACE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a heartbeat waits for openraft's own response.
const HEARTBEAT_SYNC_WAIT_MAX: Duration = Duration::from_millis(10);
/// How often to check whether a checkpoint has freed memory.
const CHECKPOINT_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How much a member accepts while it has committed entries to apply, and how much while it has entries to sync. openraft counts
/// only entries, whatever their size.
const BYTES_WHILE_BEHIND_MAX: u64 = 8 << 20;
/// The most bytes of accepted appends that the log may not have got yet when it is asked for its space. If it took more than it has space
/// for, the purge that would free some would wait behind those entries for ever.
const UNLOGGED_BYTES_MAX: u32 = 16 << 10;

/// Whether the entry is needed to elect a leader or to start a node. Such entries are few and small, and may use
/// reserved disk space.
fn is_vital(entry: &Entry) -> bool {
    match &entry.payload {
        EntryPayload::Blank | EntryPayload::Membership(_) => true,
        EntryPayload::Normal(proposal) => proposal.0.commands.iter().all(disk_space::is_vital),
    }
}

fn frees_space(entry: &Entry) -> bool {
    batch(entry).is_none_or(|batch| batch.commands.iter().all(Command::frees_space))
}

/// Checks an append, and returns its request and the age of its leader's quorum.
///
/// A leader of release d26d81f or earlier (openraft 0.10.0-alpha.37) can still build a request after its stream was closed. It may then
/// read a log that was purged meanwhile, or the commit of a later term. The first would leave a gap in this member's
/// log, and the second would commit entries that a later leader has replaced.
fn checked(append: Append) -> Result<(AppendEntriesRequest<TypeConfig>, Option<u64>), Refusal> {
    let request = AppendEntriesRequest::from(append.request);
    let mut previous = request.prev_log_id.map(|previous| previous.index);
    for entry in &request.entries {
        let index = entry.log_id.index;
        if previous.replace(index) != index.checked_sub(1) {
            return Err(Refusal(format!("an append has a gap before entry {index}")));
        }
    }
    let term = request.vote.leader_id.term;
    if request.leader_commit.is_some_and(|committed| committed.leader_id.term > term) {
        return Err(Refusal(format!("an append of term {term} announces a commit of a later term")));
    }
    Ok((request, append.quorum_age_ms))
}

impl<E: Engine> Group<E> {
    /// Handles one request of a peer, and returns the response.
    ///
    /// # Errors
    /// If the message is addressed to another member, cannot be decoded, or is an invalid append. The request then had no effect.
    pub async fn receive(&self, route: &Route, message: Bytes) -> Result<Bytes, Refusal> {
        self.check_route(route)?;
        let answer = match message::decode(&message)? {
            Question::Vote(request) => self.vote(request).await,
            Question::PreVote(request) => {
                self.raft().pre_vote(request.into()).await.map_or(Answer::Stopped, |it| Answer::Vote(it.into()))
            }
            Question::Append(append) => self.append(checked(append)?).await,
            Question::Transfer(request) => {
                let response = self.raft().handle_transfer_leader(request.into()).await;
                response.map_or(Answer::Stopped, |taken| Answer::Transfer(taken.map_err(Into::into)))
            }
            Question::Propose(forwarded) => self.propose_forwarded(forwarded).await,
            Question::ReadIndex => return Err(Refusal("this question is retired".to_owned())),
            Question::ReadIndexAndTime => {
                self.last_requests().note(route.from);
                Answer::ReadIndexAndTime(self.read_index().await.map(|index| (index, self.now_ms())))
            }
            Question::Time { saved_term } => Answer::Time(self.time().reading_after(saved_term).await),
            Question::SettleTime => Answer::SettledTime(self.settle_time_for_follower().await),
            Question::SaveTime(time_ms) => Answer::Time(self.time().save_from(time_ms).await),
        };
        Ok(message::encode(&answer))
    }

    /// Handles a peer's stream, and returns the stream of responses.
    ///
    /// # Errors
    /// If the stream is addressed to another member, or its first frame is missing or cannot be decoded.
    pub async fn receive_stream(
        &self,
        route: &Route,
        mut frames: Frames,
    ) -> Result<BoxStream<'static, Bytes>, Refusal> {
        self.check_route(route)?;
        let Some(Ok(first)) = frames.next().await else { return Err(Refusal("the stream has no opening".to_owned())) };
        match message::decode(&first)? {
            Opening::Append => Ok(self.append_stream(frames)),
            Opening::Snapshot(opening) => Ok(self.receive_snapshot(opening, frames)),
        }
    }

    async fn vote(&self, request: VoteRequest) -> Answer {
        // A transferring leader has given up only its own lease. A promise to any other leader still holds.
        let from = if request.is_transfer { self.leader_before(request.vote.into()).await } else { None };
        let request = openraft::raft::VoteRequest { leadership_transfer_from: from, ..request.into() };
        self.raft().vote(request).await.map_or(Answer::Stopped, |response| Answer::Vote(response.into()))
    }

    async fn append(&self, (request, quorum_age_ms): (AppendEntriesRequest<TypeConfig>, Option<u64>)) -> Answer {
        if self.has_diverged(&request).await || self.refuses(request.prev_log_id, &request.entries) {
            return Answer::Stopped;
        }
        self.await_disk_space(&request).await;
        let (vote, is_heartbeat) = (request.vote, request.entries.is_empty());
        let response = tokio::select! {
            biased;
            response = self.raft().append_entries(request) => response.map(AppendResponse::from),
            true = self.has_accepted_heartbeat(vote), if is_heartbeat => Ok(AppendResponse::Success),
        };
        match response {
            Ok(AppendResponse::Success) if self.log().stalled_for() >= SLOW_DISK_WAIT_MAX => Answer::Stopped,
            Ok(response) => {
                if !matches!(response, AppendResponse::HigherVote(_)) {
                    self.contact().heard(quorum_age_ms);
                }
                Answer::Appended(response)
            }
            Err(_) => Answer::Stopped,
        }
    }

    /// Whether openraft has renewed its promise to the leader with `vote`, by a heartbeat whose response is late. The acknowledgement of a
    /// heartbeat says nothing about the log, so only the vote must be durable.
    async fn has_accepted_heartbeat(&self, vote: Vote) -> bool {
        sleep(HEARTBEAT_SYNC_WAIT_MAX).await;
        // openraft handles this request after the heartbeat, and its vote never goes back.
        let is_current = self.raft().with_raft_state(move |state| *state.vote_ref() == vote).await;
        is_current.unwrap_or(false) && self.raft().metrics().borrow_watched().vote == vote
    }

    /// Handles a stream of appends, and responds in order. Appends are pipelined: openraft accepts the next one while
    /// earlier ones are still being synced.
    fn append_stream(&self, frames: Frames) -> BoxStream<'static, Bytes> {
        let group = self.clone();
        let (unsynced, (accepted, mut answered)) =
            (Arc::new(Semaphore::new(BYTES_WHILE_BEHIND_MAX as usize)), mpsc::unbounded_channel());
        let requests = stream::unfold((frames, 0), move |(mut frames, mut unlogged_bytes)| {
            let (group, unsynced, accepted) = (group.clone(), unsynced.clone(), accepted.clone());
            async move {
                let frame = frames.next().await?.ok()?;
                let bytes = (frame.len() as u64).min(BYTES_WHILE_BEHIND_MAX) as u32;
                accepted.send(unsynced.acquire_many_owned(bytes).await.ok()?).ok()?;
                if unlogged_bytes > UNLOGGED_BYTES_MAX {
                    group.log_end().await?;
                    unlogged_bytes = 0;
                }
                Some((group.accept_append(frame).await?, (frames, unlogged_bytes + bytes)))
            }
        });
        let results = self.raft().stream_append(requests.boxed());
        results
            .map(move |result| {
                drop(answered.try_recv());
                message::encode(&match result {
                    Ok(result) => Appended::from(result),
                    Err(_) => Appended::Stopped,
                })
            })
            .boxed()
    }

    /// Returns an append of a stream, or `None` if it is invalid. The sender then opens a new stream.
    async fn accept_append(&self, frame: Bytes) -> Option<AppendEntriesRequest<TypeConfig>> {
        self.snapshot_streams().forget_if(|left| self.has_applied(left.log_id));
        self.await_applying(frame.len() as u64).await?;
        match message::decode(&frame).and_then(checked) {
            Ok((request, quorum_age_ms)) => {
                if self.has_diverged(&request).await {
                    return None;
                }
                // An append of a deposed leader says nothing about the present one.
                if self.knows_as_leader(&request.vote) {
                    self.contact().heard(quorum_age_ms);
                }
                self.await_checkpoint(&request.entries).await;
                self.await_disk_space(&request).await;
                (!self.refuses(request.prev_log_id, &request.entries)).then_some(request)
            }
            Err(refusal) => {
                tracing::warn!(%refusal, "a stream of entries is given up");
                None
            }
        }
    }

    /// Waits until applying is far enough to accept `bytes` of entries. Returns `None` if the group stops first.
    async fn await_applying(&self, bytes: u64) -> Option<()> {
        let lags = |it: &RaftMetrics<TypeConfig>| it.local_committed.next_index() > it.last_applied.next_index();
        let mut metrics = self.raft().metrics();
        let accepted = self.bytes_while_behind().fetch_add(bytes, Ordering::Relaxed) + bytes;
        while lags(&metrics.borrow_and_update()) {
            if accepted <= BYTES_WHILE_BEHIND_MAX {
                return Some(());
            }
            metrics.changed().await.ok()?;
        }
        self.bytes_while_behind().store(0, Ordering::Relaxed);
        Some(())
    }

    /// Waits until the engine has memory for the rows of `entries`.
    async fn await_checkpoint(&self, entries: &[Entry]) {
        while !entries.iter().all(is_vital) && self.backpressure().is_over_limit_with(&self.engine().backlog()) {
            sleep(CHECKPOINT_POLL_INTERVAL).await;
        }
    }

    /// Waits until the log has disk space for an append, unless that begins after the log's end. Its refusal takes no space, and without
    /// it the leader would never learn that this member needs a snapshot.
    async fn await_disk_space(&self, request: &AppendEntriesRequest<TypeConfig>) {
        tokio::select! {
            biased;
            () = self.await_space_for(&request.entries) => {}
            true = async { Box::pin(self.ends_before(request.prev_log_id.next_index())).await } => {}
        }
    }

    /// Whether the log ends before this index.
    async fn ends_before(&self, index: u64) -> bool {
        sleep(DISK_SPACE_POLL_INTERVAL).await;
        self.log_end().await.is_some_and(|end| end < index)
    }

    /// Returns the index after the log's last entry, once openraft has passed the earlier appends to the log. `None` if the group stops first.
    async fn log_end(&self) -> Option<u64> {
        self.raft().with_raft_state(|state| state.log_ids.last().next_index()).await.ok()
    }

    async fn await_space_for(&self, entries: &[Entry]) {
        let bytes = entries.iter().map(|entry| entry_bytes(entry) as u64).sum();
        let vital = entries.iter().all(is_vital);
        if !vital {
            self.disk_space().admit_entries(bytes, || entries.iter().all(frees_space)).await;
        }
        while !entries.is_empty() && !self.log().has_space_for(bytes, vital) {
            sleep(DISK_SPACE_POLL_INTERVAL).await;
        }
    }

    async fn has_diverged(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let sent = request.prev_log_id.iter().chain(request.entries.iter().map(|entry| &entry.log_id));
        self.contradicts_committed(&request.vote, sent.copied()).await
    }

    fn check_route(&self, route: &Route) -> Result<(), Refusal> {
        if route.group != self.id() {
            return Err(Refusal(format!("the message is for {:?}, this member is of {:?}", route.group, self.id())));
        }
        if route.to != self.member() {
            return Err(Refusal(format!("the message is for member {}, this is {}", route.to, self.member())));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
