//! Connections to the other nodes.
//!
//! 1. Each address has three connections, so that nothing delays a heartbeat: one for small questions, heartbeats among
//!    them, one for large ones, and one for streams. They are made when they are first used, and again whenever they
//!    broke.
//! 2. A connection is made to the addresses that [`Names`] knows. Only a name that has never resolved is waited for,
//!    and a message that fails there was not sent.
//! 3. A peer that has answered nothing for [`SILENCE_MAX`], while questions were open, gets new connections: a network
//!    that swallows everything looks the same as a slow peer. A peer that refuses, or turns out to be another node,
//!    gets new connections as soon as its name leads elsewhere.
//! 4. Connections that nobody has used for [`IDLE_MAX`] are closed: their node was removed, or has another address.
//! 5. A stream whose answers nobody takes any more ends on the sending side too.

use std::{
    collections::HashMap,
    error::Error as _,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use consensus::transport::wire::{Frames, Route, WireError};
use futures_util::{FutureExt, Stream, StreamExt, future::BoxFuture, stream::BoxStream};
use host::tls::identity::Identity;
use hyper_util::client::legacy::connect::HttpConnector;
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};
use tonic::{
    ConnectError, Request, Status,
    transport::{Channel, Endpoint},
};

use super::{
    bounds::{MESSAGE_BYTES_MAX, WINDOW_BYTES},
    generated::{Payload, peer_client::PeerClient},
    head::{self, Head, REFUSED},
    message::{Ask, Told},
    names::{Names, Resolver},
    network::{PeerOptions, Way},
    tls::PeerTls,
};

/// How long a connection may take to come about, once its address is known.
const CONNECT_TIME_MAX: Duration = Duration::from_millis(500);
/// How often an open connection is probed, and how long the probe may stay unanswered.
const KEEP_ALIVE: Duration = Duration::from_secs(2);
/// How long all questions may stay unanswered before the peer gets new connections. Longer than a busy machine pauses:
/// a new connection costs a moment, and the answers that were on their way on the old one.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// How long connections are kept that nobody uses. Members talk to each other many times a second.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// Refusals that go on for so long are logged: while nodes start and stop, some are in order.
const REFUSED_MIN: Duration = Duration::from_secs(3);
/// What comes so long after the last refusal is not the same any more.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);
/// Refusals of one peer are logged once in so long.
const LOG_PAUSE: Duration = Duration::from_secs(60);
/// A question longer than this takes the connection for large ones.
const SMALL_BYTES_MAX: usize = 64 * 1024;

/// The way to the other nodes over gRPC.
#[derive(Debug)]
pub(super) struct Channels {
    options: PeerOptions,
    names: Names,
    lanes: Mutex<HashMap<String, Arc<Lanes>>>,
}

/// The connections to one address.
#[derive(Debug)]
struct Lanes {
    address: String,
    /// Where the address led when they were made.
    sockets: Vec<SocketAddr>,
    /// The certificates that they were made with.
    identity: Option<Weak<Identity>>,
    small: PeerClient<Channel>,
    large: PeerClient<Channel>,
    streams: PeerClient<Channel>,
    used: Mutex<Use>,
}

/// When the connections to one address were used.
#[derive(Debug)]
struct Use {
    last: Instant,
    /// Since when every question has stayed unanswered. None when the last one that ended was answered.
    silent_since: Option<Instant>,
    /// Whether another node may answer than the one that was meant.
    is_doubted: bool,
    refusals: Refusals,
}

/// How long a peer has refused this node. While processes and generations change, it refuses some messages and accepts
/// others.
#[derive(Debug, Default)]
struct Refusals {
    /// Since when, and when it last did.
    span: Option<(Instant, Instant)>,
    logged: Option<Instant>,
}

impl Refusals {
    /// Notes one; whether it is to be logged.
    fn note(&mut self, now: Instant) -> bool {
        let span = self.span.filter(|(_, last)| now.duration_since(*last) < REFUSED_PAUSE);
        let since = span.map_or(now, |(since, _)| since);
        self.span = Some((since, now));
        let due = now.duration_since(since) >= REFUSED_MIN
            && self.logged.is_none_or(|at| now.duration_since(at) >= LOG_PAUSE);
        if due {
            self.logged = Some(now);
        }
        due
    }
}

impl Channels {
    /// No connections yet.
    pub(super) fn new(options: PeerOptions, names: Names) -> Self {
        Self { options, names, lanes: Mutex::default() }
    }

    fn request<T>(&self, message: T, route: Option<Route>) -> Request<T> {
        let mut request = Request::new(message);
        let cluster_id = self.options.cluster_id.get().copied();
        let Self { options: PeerOptions { node, process, .. }, .. } = self;
        let head = Head { cluster_id, node: *node, route, process: *process };
        head::write(request.metadata_mut(), &self.options.token, &head);
        request
    }

    /// The connections to an address. The first ones are made when its name has resolved.
    async fn lanes(&self, address: &str) -> Result<Arc<Lanes>, WireError> {
        if let Some(lanes) = self.open_lanes(address) {
            return Ok(lanes);
        }
        let identity = self.options.tls.as_ref().map(PeerTls::present);
        let endpoint = self.endpoint(address)?;
        let sockets = self.names.resolve(address).await.map_err(|error| WireError::Unreachable(error.to_string()))?;
        let now = Instant::now();
        let mut all = self.all();
        all.retain(|_, lanes| now.duration_since(lanes.used().last) < IDLE_MAX);
        let lanes = all.entry(address.to_owned()).or_insert_with(|| {
            let client = || self.client(&endpoint, address);
            let used = Use { last: now, silent_since: None, is_doubted: false, refusals: Refusals::default() };
            let (small, large, streams) = (client(), client(), client());
            Arc::new(Lanes {
                address: address.to_owned(),
                sockets,
                identity,
                small,
                large,
                streams,
                used: Mutex::new(used),
            })
        });
        Ok(lanes.clone())
    }

    /// As [`Self::lanes`], for a question that is to be answered by then.
    async fn lanes_until(&self, until: Instant, address: &str) -> Result<Arc<Lanes>, WireError> {
        let unresolved = |_| WireError::Unreachable(format!("the name in {address} is still being looked up"));
        timeout_at(until, self.lanes(address)).await.map_err(unresolved)?
    }

    /// The existing connections to an address, unless they are doubted and its name leads elsewhere now.
    fn open_lanes(&self, address: &str) -> Option<Arc<Lanes>> {
        let mut all = self.all();
        let lanes = all.get(address)?.clone();
        if lanes.identity.as_ref().is_some_and(|identity| identity.strong_count() == 0) {
            // They would reconnect with the replaced certificates. What is under way on them goes on.
            all.remove(address);
            return None;
        }
        if lanes.used().is_doubted && self.names.leads_elsewhere(address, &lanes.sockets) {
            tracing::info!(address, "the peer's name leads elsewhere: connecting anew");
            all.remove(address);
            return None;
        }
        lanes.used().last = Instant::now();
        Some(lanes)
    }

    fn all(&self) -> MutexGuard<'_, HashMap<String, Arc<Lanes>>> {
        self.lanes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The answer to a question, if it comes by then.
    async fn answered<T>(
        &self,
        lanes: &Arc<Lanes>,
        until: Instant,
        answer: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, WireError> {
        let asked_at = Instant::now();
        match timeout_at(until, answer).await {
            Ok(answer) => {
                lanes.used().silent_since = None;
                self.note(lanes, answer.map_err(|status| wire_error(&status)))
            }
            Err(_) => {
                self.note_silence(lanes, asked_at);
                Err(WireError::Broken("no answer in time".to_owned()))
            }
        }
    }

    /// A question that was asked then has had no answer. Whoever asks next may get new connections.
    fn note_silence(&self, lanes: &Arc<Lanes>, asked_at: Instant) {
        let silent_since = *lanes.used().silent_since.get_or_insert(asked_at);
        if silent_since.elapsed() < SILENCE_MAX {
            return;
        }
        let mut all = self.all();
        if all.get(&lanes.address).is_some_and(|current| Arc::ptr_eq(current, lanes)) {
            tracing::info!(address = lanes.address, "the peer does not answer: connecting anew");
            all.remove(&lanes.address);
        }
    }

    /// Takes note of a refusal, and logs when a peer goes on refusing this node.
    fn note<T>(&self, lanes: &Lanes, result: Result<T, WireError>) -> Result<T, WireError> {
        if let Err(WireError::Refused(reason)) = &result {
            self.doubt(&lanes.address);
            if lanes.used().refusals.note(Instant::now()) {
                tracing::warn!(address = lanes.address, reason, "the peer refuses this node's messages");
            }
        }
        result
    }

    fn endpoint(&self, address: &str) -> Result<Endpoint, WireError> {
        let unusable = |error: tonic::transport::Error| {
            WireError::Unreachable(format!("{address} cannot be used as a peer's address: {error}"))
        };
        let scheme = if self.options.tls.is_some() { "https" } else { "http" };
        let endpoint = Endpoint::from_shared(format!("{scheme}://{address}"))
            .map_err(unusable)?
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(16 * WINDOW_BYTES)
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE);
        match &self.options.tls {
            Some(tls) => endpoint.tls_config(tls.client()).map_err(unusable),
            None => Ok(endpoint),
        }
    }

    fn client(&self, endpoint: &Endpoint, address: &str) -> PeerClient<Channel> {
        let resolver = Resolver { names: self.names.clone(), address: address.to_owned() };
        let mut connector = HttpConnector::new_with_resolver(resolver);
        connector.enforce_http(false);
        connector.set_nodelay(true);
        // The endpoint's own time-out would count the lookup too, and would not prove that nothing was sent.
        connector.set_connect_timeout(Some(CONNECT_TIME_MAX));
        PeerClient::new(endpoint.connect_with_connector_lazy(connector))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }
}

/// What a status proves. A refusal carries a mark that only a peer of ours sets.
fn wire_error(status: &Status) -> WireError {
    if status.metadata().contains_key(REFUSED) {
        return WireError::Refused(status.message().to_owned());
    }
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<ConnectError>() {
            return WireError::Unreachable(format!("cannot connect: {error}"));
        }
        cause = error.source();
    }
    WireError::Broken(status.message().to_owned())
}

impl Lanes {
    fn used(&self) -> MutexGuard<'_, Use> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Frames as payloads, for as long as anybody takes the answers. This has a type of its own because with the stream's
/// own type the compiler cannot prove that the call may be sent between threads.
struct Outgoing {
    frames: BoxStream<'static, Bytes>,
    /// Ready when the answers were dropped.
    abandoned: oneshot::Receiver<()>,
}

impl Stream for Outgoing {
    type Item = Payload;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Payload>> {
        if self.abandoned.poll_unpin(cx).is_ready() {
            return Poll::Ready(None);
        }
        self.frames.poll_next_unpin(cx).map(|frame| frame.map(|body| Payload { body }))
    }
}

impl Way for Channels {
    fn call<'a>(
        &'a self,
        address: &'a str,
        route: Route,
        message: Bytes,
        wait_max: Duration,
    ) -> BoxFuture<'a, Result<Bytes, WireError>> {
        async move {
            let until = Instant::now() + wait_max;
            let lanes = self.lanes_until(until, address).await?;
            let lane = if message.len() <= SMALL_BYTES_MAX { &lanes.small } else { &lanes.large };
            let mut client = lane.clone();
            let request = self.request(Payload { body: message }, Some(route));
            let answer = self.answered(&lanes, until, client.group(request)).await?;
            Ok(answer.into_inner().body)
        }
        .boxed()
    }

    fn stream<'a>(
        &'a self,
        address: &'a str,
        route: Route,
        frames: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'a, Result<Frames, WireError>> {
        async move {
            let lanes = self.lanes(address).await?;
            let (taken, abandoned) = oneshot::channel::<()>();
            let request = self.request(Outgoing { frames, abandoned }, Some(route));
            let mut client = lanes.streams.clone();
            let opened = client.group_stream(request).await.map_err(|status| wire_error(&status));
            let answers = self.note(&lanes, opened)?.into_inner();
            Ok(answers
                .map(move |answer| {
                    // Lives and dies with the answers.
                    let _ = &taken;
                    answer.map(|Payload { body }| body).map_err(|status| wire_error(&status))
                })
                .boxed())
        }
        .boxed()
    }

    fn ask<'a>(&'a self, address: &'a str, ask: &'a Ask, wait_max: Duration) -> BoxFuture<'a, Result<Told, WireError>> {
        async move {
            let until = Instant::now() + wait_max;
            let lanes = self.lanes_until(until, address).await?;
            let body = postcard::to_stdvec(ask).expect("a question is plain data: encoding cannot fail");
            let request = self.request(Payload { body: body.into() }, None);
            let mut client = lanes.small.clone();
            let answer = self.answered(&lanes, until, client.node(request)).await?;
            postcard::from_bytes(&answer.into_inner().body)
                .map_err(|error| WireError::Broken(format!("the answer of {address} cannot be decoded: {error}")))
        }
        .boxed()
    }

    fn doubt(&self, address: &str) {
        if let Some(lanes) = self.all().get(address) {
            lanes.used().is_doubted = true;
        }
        self.names.refresh(address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_logged_once_they_go_on_and_not_again_soon() {
        let mut refusals = Refusals::default();
        let start = Instant::now();
        let mut logged_at = Vec::new();
        // While a node starts; then of one that stays refused.
        for second in [0, 1, 2, 15, 16, 17, 18, 19, 28, 37, 46, 55, 64, 73, 78, 79] {
            if refusals.note(start + Duration::from_secs(second)) {
                logged_at.push(second);
            }
        }
        assert_eq!(logged_at, [18, 78]);
    }
}
