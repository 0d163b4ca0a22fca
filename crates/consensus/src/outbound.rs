//! Implements openraft's network traits over a [`Wire`](crate::transport::wire::Wire).
//!
//! 1. openraft asks [`Network`] for separate [`Link`]s to a member for entries, heartbeats and snapshots, so that none
//!    of them blocks another.
//! 2. Entries are pipelined over one stream for as long as the connection lasts, and each frame is answered in order
//!    (`append_answers.rs`). Heartbeats and votes are single requests.
//! 3. A stream is abandoned if it cannot be opened within [`SILENCE_MAX`], or if its responses time out
//!    (`answer_timeout.rs`). The peer or its disk is then paused, or the connection is dead.
//! 4. A single request uses openraft's own timeout.
//! 5. A leader without a quorum sends entries and snapshots only during its sending turns (`leader_silence.rs`).
//! 6. A late acknowledgement must not extend the leader's lease (`late_acks.rs`).

use std::{future::Future, marker::PhantomData, sync::Arc, time::Duration};

use bytes::Bytes;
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
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use storage::Engine;
use tokio::time::{Instant, timeout};

use self::{
    answer_timeout::{SILENCE_MAX, Unanswered},
    append_answers::{AppendResults, append_results},
    late_acks::LateAcks,
    rpc_error::{broken, rpc_error},
};
use crate::{
    apply::snapshot::{Snapshot, SnapshotData},
    checkpoint::slow_follower::CuttableStreams,
    election::leader_silence::{LeaderSilence, SendTurns},
    encoding::AppendResponse,
    env::Env,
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
mod late_acks;
mod rpc_error;
mod snapshot;

/// The delay before an unreachable peer is retried. It is short, so that a returning peer is found quickly.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Makes a [`Link`] for each member that openraft wants to reach.
pub(crate) struct Network<E> {
    pub(crate) group: GroupId,
    pub(crate) member: MemberId,
    pub(crate) streams: CuttableStreams,
    pub(crate) peers: PeerClient,
    pub(crate) contact: Arc<Contact>,
    pub(crate) lease_read: Arc<LeaseRead>,
    pub(crate) silence: LeaderSilence,
    pub(crate) env: Arc<dyn Env>,
    pub(crate) engine: PhantomData<fn() -> E>,
}

impl<E: Engine> Network<E> {
    fn link(&self, to: MemberId, peer: &Peer, is_for_heartbeats: bool) -> Link<E> {
        Link {
            route: Route { group: self.group, from: self.member, to },
            peer: peer.clone(),
            streams: self.streams.clone(),
            peers: self.peers.clone(),
            turns: SendTurns::new(self.contact.clone(), self.silence),
            contact: self.contact.clone(),
            lease_read: self.lease_read.clone(),
            env: self.env.clone(),
            is_for_heartbeats,
            engine: PhantomData,
        }
    }
}

impl<E: Engine> RaftNetworkFactory<TypeConfig> for Network<E> {
    type Network = Link<E>;

    async fn new_client(&mut self, to: MemberId, peer: &Peer) -> Link<E> {
        self.link(to, peer, false)
    }

    async fn new_heartbeat_client(&mut self, to: MemberId, peer: &Peer) -> Link<E> {
        self.link(to, peer, true)
    }
}

/// A connection to one member.
pub(crate) struct Link<E> {
    route: Route,
    peer: Peer,
    streams: CuttableStreams,
    peers: PeerClient,
    contact: Arc<Contact>,
    lease_read: Arc<LeaseRead>,
    turns: SendTurns,
    env: Arc<dyn Env>,
    is_for_heartbeats: bool,
    engine: PhantomData<fn() -> E>,
}

impl<E: Engine> Link<E> {
    /// Returns the member's address in the current membership, or else the address that it had when the link was
    /// created.
    fn peer(&self) -> Peer {
        self.contact.peer(self.route.to).unwrap_or_else(|| self.peer.clone())
    }

    async fn ask(&self, question: &Question, option: &RPCOption) -> Result<Answer, RPCError<TypeConfig>> {
        // Use `hard_ttl`, because any response within it is useful. `soft_ttl` would discard the last quarter.
        match self.peers.ask(self.route.to, &self.peer(), question, option.hard_ttl()).await {
            Ok(Answer::Stopped) => Err(broken("the peer's group has stopped").into()),
            Ok(answer) => Ok(answer),
            Err(error) => Err(rpc_error(error)),
        }
    }

    async fn pipeline<S>(&mut self, input: S) -> Result<AppendResults, RPCError<TypeConfig>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        self.turns.await_turn().await;
        let unanswered = Arc::new(Unanswered::new(Instant::now()));
        let (sent, contact) = (unanswered.clone(), self.contact.clone());
        let (turns, lease_read) = (self.turns.clone(), self.lease_read.clone());
        let late_acks = LateAcks::default();
        let appends = late_acks.clone().record(input).then(move |request| {
            let (sent, contact, turns, lease_read) = (sent.clone(), contact.clone(), turns.clone(), lease_read.clone());
            async move {
                turns.await_turn().await;
                lease_read.announces_committed(request.leader_commit.as_ref());
                let frame =
                    message::encode(&Append { request: request.into(), quorum_age_ms: contact.quorum_age_ms() });
                sent.sent(Instant::now(), frame.len());
                frame
            }
        });
        let opening = stream::once(async { message::encode(&Opening::Append) });
        let frames: BoxStream<'static, Bytes> = opening.chain(appends).boxed();
        let opened = self.streams.open(self.peer().address, self.route.clone(), frames);
        let error = match timeout(SILENCE_MAX, opened).await {
            Ok(Ok(answers)) => {
                let results = append_results(answers, unanswered, self.contact.clone(), self.route.to);
                return Ok(late_acks.filter(results, self.contact.clock()));
            }
            Ok(Err(error)) => rpc_error(error),
            Err(_) => broken("the peer does not take a stream").into(),
        };
        // openraft backs off only when it is polled for a request, which has not happened yet. Without this sleep it
        // would retry immediately.
        tokio::time::sleep(RETRY_PAUSE).await;
        Err(error)
    }
}

impl<E: Engine> RaftNetworkV2<TypeConfig> for Link<E> {
    type SnapshotData = SnapshotData<E>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        let before = request.prev_log_id;
        self.lease_read.announces_committed(request.leader_commit.as_ref());
        let append = Append { request: request.into(), quorum_age_ms: self.contact.quorum_age_ms() };
        match self.ask(&Question::Append(append), &option).await? {
            Answer::Appended(AppendResponse::Conflict)
                if before.is_some_and(|before| self.contact.has_regressed(self.route.to, before)) =>
            {
                Err(broken("the peer's log has gone back").into())
            }
            Answer::Appended(response) => Ok(response.into()),
            other => Err(unexpected(&other)),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>>, RPCError<TypeConfig>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.is_for_heartbeats {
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
            other => Err(unexpected(&other)),
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        match self.ask(&Question::PreVote(request.into()), &option).await? {
            Answer::Vote(response) => Ok(response.into()),
            other => Err(unexpected(&other)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.lease_read.hands_over(request.from_leader());
        match self.ask(&Question::Transfer(request.into()), &option).await? {
            Answer::Transfer(taken) => Ok(taken.map_err(Into::into)),
            other => Err(unexpected(&other)),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<E>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let peer = self.peer();
        let sending = async {
            self.turns.await_turn().await;
            snapshot::send(&self.streams, &peer, &self.route, vote, snapshot, &self.env).await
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

fn unexpected(_: &Answer) -> RPCError<TypeConfig> {
    broken("the peer answered another question than it was asked").into()
}
