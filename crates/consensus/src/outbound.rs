//! Implements openraft's network traits over a [`Wire`](crate::transport::wire::Wire).
//!
//! 1. openraft asks [`Network`] for separate [`Link`]s to a member for entries, heartbeats and snapshots, so that none
//!    of them blocks another.
//! 2. Entries are pipelined over one stream for as long as the connection lasts, and each frame is answered in order
//!    (`append_answers.rs`). Heartbeats and votes are single requests.
//! 3. A stream is abandoned if it cannot be opened within [`SILENCE_MAX`], or if its responses time out
//!    (`answer_timeout.rs`). The peer or its disk is then paused, or the connection is dead.
//! 4. A heartbeat's response may take longer than the heartbeat interval. Other single requests use openraft's timeout.

use std::{future::Future, marker::PhantomData, sync::Arc, task::Poll, time::Duration};

use futures_util::{
    Stream, StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    errors::{RPCError, ReplicationClosed, StreamingError},
    network::{Backoff, RPCOption, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use parking_lot::Mutex;
use storage::{Engine, volume::Volume};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use self::{
    answer_timeout::{SILENCE_MAX, Unanswered},
    append_answers::{AppendResults, append_results, refuse_lost_entries},
    rpc_error::{broken, rpc_error},
};
use crate::{
    apply::snapshot::{Snapshot, SnapshotData},
    checkpoint::slow_follower::CuttableStreams,
    claim::make_headroom,
    encoding::AppendResponse,
    env::Env,
    log::entry_size::entry_bytes,
    long_entry::beside_heartbeats,
    read::lease_read::LeaseRead,
    transport::{
        contact::Contact,
        message::{self, Answer, Append, Opening, Question},
        peer_client::PeerClient,
        wire::{GroupId, Route},
    },
    types::{MemberId, Peer, TypeConfig, Vote},
};

mod answer_timeout;
mod append_answers;
mod rpc_error;
mod snapshot;

/// The delay before an unreachable peer is retried. It is short, so that a returning peer is found quickly.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How long a snapshot waits for headroom.
const HEADROOM_WAIT_MAX: Duration = Duration::from_secs(120);

/// Makes a [`Link`] for each member that openraft wants to reach.
pub(crate) struct Network<E> {
    pub(crate) group: GroupId,
    pub(crate) member: MemberId,
    pub(crate) streams: CuttableStreams,
    pub(crate) peers: PeerClient,
    pub(crate) contact: Arc<Contact>,
    pub(crate) lease_read: Arc<LeaseRead>,
    pub(crate) heartbeat_wait_max: Duration,
    pub(crate) env: Arc<dyn Env>,
    pub(crate) volume: Option<Arc<Volume>>,
    pub(crate) engine: PhantomData<fn() -> E>,
}

impl<E: Engine> RaftNetworkFactory<TypeConfig> for Arc<Network<E>> {
    type Network = Link<E>;

    async fn new_client(&mut self, to: MemberId, peer: &Peer) -> Link<E> {
        let route = Route { group: self.group, from: self.member, to };
        Link { network: self.clone(), route, peer: peer.clone(), is_for_heartbeats: false, has_made_headroom: false }
    }

    async fn new_heartbeat_client(&mut self, to: MemberId, peer: &Peer) -> Link<E> {
        Link { is_for_heartbeats: true, ..self.new_client(to, peer).await }
    }
}

/// A connection to one member. openraft replaces it when the member's address changes.
pub(crate) struct Link<E> {
    network: Arc<Network<E>>,
    route: Route,
    peer: Peer,
    is_for_heartbeats: bool,
    /// Whether the last snapshot was put off to free disk space. The next one is sent in any case.
    has_made_headroom: bool,
}

impl<E: Engine> Network<E> {
    /// Prepares an append that is about to be sent.
    fn append(&self, request: AppendEntriesRequest<TypeConfig>) -> Append {
        self.lease_read.announces_committed(request.leader_commit.as_ref());
        Append { request: request.into(), quorum_age_ms: self.contact.quorum_age_ms() }
    }
}

impl<E: Engine> Link<E> {
    async fn ask(&self, question: &Question, option: &RPCOption) -> Result<Answer, RPCError<TypeConfig>> {
        // Use `hard_ttl`, because any response within it is useful. `soft_ttl` would discard the last quarter.
        match self.network.peers.ask(self.route.to, &self.peer, question, option.hard_ttl()).await {
            Ok(Answer::Stopped) => Err(broken("the peer's group has stopped").into()),
            Ok(answer) => Ok(answer),
            Err(error) => Err(rpc_error(error)),
        }
    }

    async fn pipeline<S>(&mut self, input: S) -> Result<AppendResults, RPCError<TypeConfig>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let unanswered = Arc::new(Unanswered::new(Instant::now()));
        let (sent, network) = (unanswered.clone(), self.network.clone());
        let (input, owner) = lend(input);
        let appends = input.map(move |request| {
            let bytes = request.entries.iter().map(entry_bytes).sum();
            Some(beside_heartbeats(bytes, || message::encode(&network.append(request))))
        });
        // The peer must answer the stream's end in time too, because openraft waits for that.
        let appends = appends.chain(stream::iter([None])).filter_map(move |frame| {
            sent.sent(Instant::now(), frame.as_ref().map_or(0, |frame| frame.len()));
            std::future::ready(frame)
        });
        let frames = stream::iter([message::encode(&Opening::Append)]).chain(appends).boxed();
        let opened = self.network.streams.open(self.peer.address.clone(), self.route.clone(), frames);
        let opened = timeout(SILENCE_MAX, opened).await.map_err(|_| broken("the peer does not take a stream"))?;
        let answers = opened.map_err(rpc_error)?.inspect(move |_| _ = &owner).boxed();
        Ok(append_results(answers, unanswered, self.network.contact.clone(), self.route.to))
    }
}

/// Lends `appends` to the wire. They are dropped with the returned owner, even if the wire no longer polls them. Otherwise a peer
/// that does not read could hold up a read of the log, for which openraft waits before it purges the log.
fn lend<S: Stream + Send + Unpin>(appends: S) -> (impl Stream<Item = S::Item> + Send, impl Send) {
    let (owned, (alive, dropped)) = (Arc::new(Mutex::new(appends)), oneshot::channel::<()>());
    let lent = Arc::downgrade(&owned);
    let polled =
        stream::poll_fn(move |cx| lent.upgrade().map_or(Poll::Ready(None), |it| it.lock().poll_next_unpin(cx)));
    (polled.take_until(dropped), (owned, alive))
}

impl<E: Engine> RaftNetworkV2<TypeConfig> for Link<E> {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let (previous, last) = (request.prev_log_id, request.last_log_id());
        match (self.ask(&Question::Append(self.network.append(request)), &option).await?, previous) {
            (Answer::Appended(AppendResponse::Success), _) => Ok(Ok(last)),
            (Answer::Appended(AppendResponse::HigherVote(vote)), _) => Ok(Err(AppendError::HigherVote(vote.into()))),
            (Answer::Appended(AppendResponse::Conflict), Some(log_id)) => {
                let conflict = AppendError::Conflict { log_id, hint: None };
                refuse_lost_entries(&self.network.contact, self.route.to, Ok(Err(conflict)))
            }
            _ => Err(unexpected()),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>, RPCError<TypeConfig>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.is_for_heartbeats {
            let option = RPCOption::new(self.network.heartbeat_wait_max);
            return stream_append_sequential(self, input, option);
        }
        let results = self.pipeline(input);
        Box::pin(async move {
            let results: BoxStream<'s, _> = results.await?;
            Ok(results)
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        match self.ask(&Question::Vote(request.into()), &option).await? {
            Answer::Vote(response) => Ok(response.into()),
            _ => Err(unexpected()),
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        match self.ask(&Question::PreVote(request.into()), &option).await? {
            Answer::Vote(response) => Ok(response.into()),
            _ => Err(unexpected()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.network.lease_read.hands_over(request.from_leader());
        match self.ask(&Question::Transfer(request.into()), &option).await? {
            Answer::Transfer(taken) => Ok(taken.map_err(Into::into)),
            _ => Err(unexpected()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let (network, may_wait) = (&self.network, !self.has_made_headroom);
        let short = network.volume.as_ref().filter(|it| may_wait && it.balance().headroom_for_reader().is_some());
        self.has_made_headroom = short.is_some();
        let sending = async {
            // The writes during the transfer need their space beforehand. This snapshot would keep it.
            let Some(volume) = short else {
                return snapshot::send(&network.streams, &self.peer, &self.route, vote, snapshot, &network.env).await;
            };
            drop(snapshot);
            make_headroom(volume, HEADROOM_WAIT_MAX).await;
            Err(StreamingError::Network(broken("the snapshot has waited for disk space")))
        };
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = sending => sent,
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_PAUSE)))
    }
}

fn unexpected() -> RPCError<TypeConfig> {
    broken("the peer answered another question than it was asked").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn appends_end_with_their_owner_while_the_wire_holds_them() {
        let (reading, appends) = oneshot::channel::<()>();
        let (lent, owner) = lend(stream::once(appends));
        let wire = tokio::spawn(lent.count());
        tokio::task::yield_now().await;
        drop(owner);
        assert!(reading.is_closed());
        assert_eq!(wire.await.unwrap(), 0);
    }
}
