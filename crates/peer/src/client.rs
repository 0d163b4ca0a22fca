//! Connections to the other nodes.
//!
//! 1. Each address has three connections, so that bulk replication does not delay heartbeats: one for large
//!    messages, one for streams, and one for everything else. They connect on first use and reconnect after a failure.
//! 2. Connections use the addresses that [`Names`] has cached. A request waits for DNS only if this process has no
//!    address for the name yet. A request that fails at that stage is known not to have been sent.
//! 3. If all requests to a peer time out for [`SILENCE_MAX`], its connections are replaced, because a network that
//!    drops all packets looks the same as a slow peer. If a peer refuses requests or turns out to be a different node,
//!    its connections are replaced as soon as its name resolves to a new address.
//! 4. Connections that stay unused for [`IDLE_MAX`] are closed the next time that connections to any address are
//!    created. Their node was removed or has moved.
//! 5. When the caller drops the response side of a stream, the request side ends too.

use std::{
    collections::HashMap,
    error::Error as _,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use consensus::transport::wire::{Frames, Route, WireError};
use futures_util::{FutureExt, Stream, StreamExt, future::BoxFuture, stream::BoxStream};
use host::tls::identity::Identity;
use hyper_util::client::legacy::connect::HttpConnector;
use parking_lot::Mutex;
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
    chunks,
    connector::{Connector, Mismatch},
    generated::{Payload, peer_client::PeerClient},
    head::{self, Head, REFUSED},
    message::{Ask, Told},
    names::{Names, Resolver},
    network::{PeerOptions, Way},
    tls::{self, PeerTls},
};

/// The timeout for connecting to a resolved address.
const CONNECT_TIME_MAX: Duration = Duration::from_millis(500);
/// The interval between HTTP/2 pings, and also their timeout.
const KEEP_ALIVE: Duration = Duration::from_secs(2);
/// How long all requests may go unanswered before the connections are replaced. It is longer than the pauses of a busy
/// machine, because reconnecting takes time and loses the replies in flight.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// How long unused connections are kept. Members contact each other much more often.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// Refusals are logged only once they have lasted this long. Brief ones are normal while nodes start and stop.
const REFUSED_MIN: Duration = Duration::from_secs(3);
/// A refusal that comes this long after the previous one starts a new series.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);
/// The minimum interval between two log messages about one peer's refusals.
const LOG_PAUSE: Duration = Duration::from_secs(60);
/// A Raft message larger than this uses the connection for large messages. So does every [`Ask::Execute`], whose
/// reply may be large.
const SMALL_BYTES_MAX: usize = 64 * 1024;

/// The gRPC client for all other nodes.
#[derive(Debug)]
pub(super) struct Channels {
    options: PeerOptions,
    names: Names,
    connections: Mutex<HashMap<String, Arc<Connections>>>,
}

/// The connections to one address.
#[derive(Debug)]
struct Connections {
    address: String,
    /// The socket addresses that the name resolved to when the connections were created.
    sockets: Vec<SocketAddr>,
    /// The operator's certificates with which the connections were created.
    identity: Option<Weak<Identity>>,
    small: PeerClient<Channel>,
    large: PeerClient<Channel>,
    streams: PeerClient<Channel>,
    activity: Mutex<Activity>,
}

/// The recent activity on the connections to one address.
#[derive(Debug)]
struct Activity {
    last: Instant,
    /// Since when every request has timed out. `None` if the most recently finished request did not time out.
    silent_since: Option<Instant>,
    /// Whether a different node than the intended one may be answering at this address.
    is_doubted: bool,
    refusals: Refusals,
}

/// Rate-limits the log messages about one peer's refusals. While processes or cache generations change, a peer refuses
/// some messages and accepts others.
#[derive(Debug, Default)]
struct Refusals {
    /// The times of the first and the latest refusal in the current series.
    span: Option<(Instant, Instant)>,
    logged: Option<Instant>,
}

impl Refusals {
    /// Records a refusal, and returns whether to log it.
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
    /// Creates the client without connecting.
    pub(super) fn new(options: PeerOptions, names: Names) -> Self {
        Self { options, names, connections: Mutex::default() }
    }

    fn request<T>(&self, message: T, route: Option<Route>) -> Request<T> {
        let mut request = Request::new(message);
        let cluster_id = self.options.cluster_id.get().copied();
        let Self { options: PeerOptions { node, process, .. }, .. } = self;
        let head = Head { cluster_id, node: *node, route, process: *process };
        head::write(request.metadata_mut(), &self.options.token, &head);
        request
    }

    /// Returns the connections to an address. If there are none, resolves the name and creates them.
    async fn connections(&self, address: &str) -> Result<Arc<Connections>, WireError> {
        if let Some(connections) = self.cached_connections(address) {
            return Ok(connections);
        }
        let identity = self.options.tls.present();
        let endpoint = self.endpoint(address)?;
        let sockets = self.names.resolve(address).await.map_err(|error| WireError::Unreachable(error.to_string()))?;
        let now = Instant::now();
        let mut all = self.connections.lock();
        all.retain(|_, connections| now.duration_since(connections.activity.lock().last) < IDLE_MAX);
        let connections = all.entry(address.to_owned()).or_insert_with(|| {
            let client = || self.client(&endpoint, address);
            let activity = Activity { last: now, silent_since: None, is_doubted: false, refusals: Refusals::default() };
            let (small, large, streams) = (client(), client(), client());
            Arc::new(Connections {
                address: address.to_owned(),
                sockets,
                identity,
                small,
                large,
                streams,
                activity: Mutex::new(activity),
            })
        });
        Ok(connections.clone())
    }

    /// Like [`Self::connections`], with a deadline.
    async fn connections_until(&self, until: Instant, address: &str) -> Result<Arc<Connections>, WireError> {
        let unresolved = |_| WireError::Unreachable(format!("the name in {address} is still being looked up"));
        timeout_at(until, self.connections(address)).await.map_err(unresolved)?
    }

    /// Returns the cached connections to an address. Discards them if the certificates were reloaded, or if the peer is
    /// in doubt and its name now resolves to other addresses.
    fn cached_connections(&self, address: &str) -> Option<Arc<Connections>> {
        let mut all = self.connections.lock();
        let connections = all.get(address)?.clone();
        if connections.identity.as_ref().is_some_and(|identity| identity.strong_count() == 0) {
            // These connections would reconnect with the old certificates. Requests in flight on them still complete.
            all.remove(address);
            return None;
        }
        if connections.activity.lock().is_doubted && self.names.leads_elsewhere(address, &connections.sockets) {
            tracing::info!(address, "the peer's name leads elsewhere: connecting anew");
            all.remove(address);
            return None;
        }
        connections.activity.lock().last = Instant::now();
        Some(connections)
    }

    /// Awaits a reply until the deadline, and records whether the peer responded.
    async fn answered<T>(
        &self,
        connections: &Arc<Connections>,
        until: Instant,
        answer: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, WireError> {
        let asked_at = Instant::now();
        match timeout_at(until, answer).await {
            Ok(answer) => {
                connections.activity.lock().silent_since = None;
                self.note(connections, answer.map_err(|status| wire_error(&status)))
            }
            Err(_) => {
                self.note_silence(connections, asked_at);
                Err(WireError::Broken("no answer in time".to_owned()))
            }
        }
    }

    /// Records that a request sent at `asked_at` has timed out. After [`SILENCE_MAX`], discards the connections.
    fn note_silence(&self, connections: &Arc<Connections>, asked_at: Instant) {
        let silent_since = *connections.activity.lock().silent_since.get_or_insert(asked_at);
        if silent_since.elapsed() < SILENCE_MAX {
            return;
        }
        let mut all = self.connections.lock();
        if all.get(&connections.address).is_some_and(|current| Arc::ptr_eq(current, connections)) {
            tracing::info!(address = connections.address, "the peer does not answer: connecting anew");
            all.remove(&connections.address);
        }
    }

    /// If the result is a refusal, looks the peer's name up again, and logs refusals that persist.
    fn note<T>(&self, connections: &Connections, result: Result<T, WireError>) -> Result<T, WireError> {
        if let Err(WireError::Refused(reason)) = &result {
            self.doubt(&connections.address);
            if connections.activity.lock().refusals.note(Instant::now()) {
                tracing::warn!(address = connections.address, reason, "the peer refuses this node's messages");
            }
        }
        result
    }

    fn endpoint(&self, address: &str) -> Result<Endpoint, WireError> {
        let unusable = |error: tonic::transport::Error| {
            WireError::Unreachable(format!("{address} cannot be used as a peer's address: {error}"))
        };
        let scheme = if matches!(self.options.tls, PeerTls::Given(_)) { "https" } else { "http" };
        let endpoint = Endpoint::from_shared(format!("{scheme}://{address}"))
            .map_err(unusable)?
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(16 * WINDOW_BYTES)
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE);
        match &self.options.tls {
            PeerTls::Given(given) => endpoint.tls_config(tls::client_config(&given.identity())).map_err(unusable),
            // The connector performs the handshake.
            PeerTls::Derived(_) => Ok(endpoint),
        }
    }

    fn client(&self, endpoint: &Endpoint, address: &str) -> PeerClient<Channel> {
        let resolver = Resolver { names: self.names.clone(), address: address.to_owned() };
        let mut connector = HttpConnector::new_with_resolver(resolver);
        connector.enforce_http(false);
        connector.set_nodelay(true);
        // Set the timeout on the connector. The endpoint's timeout would include the DNS lookup, and its error would
        // not prove that nothing was sent.
        connector.set_connect_timeout(Some(CONNECT_TIME_MAX));
        let channel = match &self.options.tls {
            PeerTls::Given(_) => endpoint.connect_with_connector_lazy(connector),
            PeerTls::Derived(tls) => {
                endpoint.connect_with_connector_lazy(Connector { tcp: connector, tls: tls.clone() })
            }
        };
        PeerClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }
}

/// Classifies a gRPC error by whether the request may have had an effect. Only an InsiDB peer sets the [`REFUSED`] key.
fn wire_error(status: &Status) -> WireError {
    if status.metadata().contains_key(REFUSED) {
        return WireError::Refused(status.message().to_owned());
    }
    let mut cause = status.source();
    while let Some(error) = cause {
        match error.downcast_ref() {
            Some(ConnectError(why)) if why.is::<Mismatch>() => return WireError::Refused(why.to_string()),
            Some(_) => return WireError::Unreachable(format!("cannot connect: {error}")),
            None => cause = error.source(),
        }
    }
    WireError::Broken(status.message().to_owned())
}

/// The request side of a stream. It ends when the caller drops the response side. It is a named type because the
/// compiler cannot prove that the call is `Send` with an anonymous stream type.
struct Outgoing {
    frames: BoxStream<'static, Bytes>,
    /// What is left of the current frame.
    rest: Bytes,
    /// Resolves when the response stream is dropped.
    abandoned: oneshot::Receiver<()>,
}

impl Stream for Outgoing {
    type Item = Payload;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Payload>> {
        if self.abandoned.poll_unpin(cx).is_ready() {
            return Poll::Ready(None);
        }
        if self.rest.is_empty() {
            match ready!(self.frames.poll_next_unpin(cx)) {
                Some(frame) => self.rest = frame,
                None => return Poll::Ready(None),
            }
        }
        Poll::Ready(Some(chunks::split(&mut self.rest)))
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
            let connections = self.connections_until(until, address).await?;
            let connection = if message.len() <= SMALL_BYTES_MAX { &connections.small } else { &connections.large };
            let mut client = connection.clone();
            let request = self.request(Payload::from(message), Some(route));
            let answer = self.answered(&connections, until, client.group(request)).await?;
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
            let connections = self.connections(address).await?;
            let (taken, abandoned) = oneshot::channel::<()>();
            let request = self.request(Outgoing { frames, rest: Bytes::new(), abandoned }, Some(route));
            let mut client = connections.streams.clone();
            let opened = client.group_stream(request).await.map_err(|status| wire_error(&status));
            let answers = self.note(&connections, opened)?;
            Ok(answers
                .into_inner()
                .map(move |answer| {
                    // The closure owns the sender, so dropping the response stream also ends the request side.
                    let _ = &taken;
                    answer.map(|payload| payload.body).map_err(|status| wire_error(&status))
                })
                .boxed())
        }
        .boxed()
    }

    fn ask<'a>(&'a self, address: &'a str, ask: &'a Ask, wait_max: Duration) -> BoxFuture<'a, Result<Told, WireError>> {
        async move {
            let until = Instant::now() + wait_max;
            let connections = self.connections_until(until, address).await?;
            let body = postcard::to_stdvec(ask).expect("a question is plain data: encoding cannot fail");
            let request = self.request(Payload::from(Bytes::from(body)), None);
            let connection = if matches!(ask, Ask::Execute(_)) { &connections.large } else { &connections.small };
            let mut client = connection.clone();
            let answer = self.answered(&connections, until, client.node(request)).await?;
            postcard::from_bytes(&answer.into_inner().body)
                .map_err(|error| WireError::Broken(format!("the answer of {address} cannot be decoded: {error}")))
        }
        .boxed()
    }

    fn doubt(&self, address: &str) {
        if let Some(connections) = self.connections.lock().get(address) {
            connections.activity.lock().is_doubted = true;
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
        // First the brief refusals while a node starts, then persistent ones.
        for second in [0, 1, 2, 15, 16, 17, 18, 19, 28, 37, 46, 55, 64, 73, 78, 79] {
            if refusals.note(start + Duration::from_secs(second)) {
                logged_at.push(second);
            }
        }
        assert_eq!(logged_at, [18, 78]);
    }
}
