//! The peers' listener.

use std::{
    collections::HashMap,
    future::ready,
    io,
    net::IpAddr,
    pin::Pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use anyhow::Context;
use bytes::Bytes;
use consensus::transport::wire::{Refusal, Route, WireError};
use futures_util::{FutureExt, Stream, StreamExt, future::Shared};
use parking_lot::Mutex;
use tokio::{net::TcpListener, sync::watch, time::Instant};
use tonic::{
    Code, Request, Response, Status, Streaming,
    metadata::MetadataValue,
    service::interceptor::InterceptedService,
    transport::{
        Server,
        server::{Connected, TcpIncoming},
    },
};
use uuid::Uuid;

use super::{
    bounds::{MESSAGE_BYTES_MAX, WINDOW_BYTES},
    chunks::{self, JOINS_CHUNKS},
    generated::{
        Payload,
        peer_server::{Peer, PeerServer},
    },
    head::{self, Head, REFUSED, Token},
    incoming::{CONNECTIONS_MAX, LimitedStream, OnRefusal, Slot, bounded},
    message::Ask,
    network::{Inbound, Sender, ServeOptions},
    tls::{OTHER_SECRET, PeerTls, SENDS_PLAINTEXT, stream::PeerStream},
    turned_away::{Caller, Stage, TurnedAway},
};

/// The first byte of a connection with TLS, and of one with plain HTTP/2.
const TLS_HANDSHAKE: u8 = 0x16;
const HTTP2_PREFACE: u8 = b'P';
/// The most concurrent calls and streams on one connection.
const STREAMS_MAX: u32 = 4_096;
/// The idle time after which a peer is pinged, and the timeout of that ping.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// How long open calls may take to finish at shutdown.
const STOP_WAIT_MAX: Duration = Duration::from_secs(1);
/// The minimum interval between two log messages for the same address and reason.
const LOG_PAUSE: Duration = Duration::from_secs(60);
/// The most distinct reasons that are logged for one address within [`LOG_PAUSE`].
const REASONS_MAX: usize = 4;
/// The most addresses whose refusals are logged within [`LOG_PAUSE`].
const LOGGED_MAX: usize = 1_024;

/// Serves the peers until `stopping` becomes true.
///
/// # Errors
/// When the listener fails.
pub(super) async fn serve(
    listener: TcpListener,
    options: ServeOptions,
    inbound: Arc<dyn Inbound>,
    mut stopping: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let mut server = Server::builder()
        .tcp_nodelay(true)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(16 * WINDOW_BYTES)
        .max_concurrent_streams(STREAMS_MAX)
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE));
    let ServeOptions { token, cluster_id, tls, turned_away } = options;
    let authenticator = Arc::new(Authenticator { token, cluster_id, logged: Mutex::default(), turned_away });
    let stopped: Stopped = async move { drop(stopping.wait_for(|stop| *stop).await) }.boxed().shared();
    let peer = PeerServer::new(GrpcService { inbound, stopped: stopped.clone() })
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let (logger, gate) = (authenticator.clone(), authenticator.clone());
    let service = InterceptedService::new(peer, move |request| authenticator.check(request));
    let on_refusal: OnRefusal = Arc::new(move |from, reason| logger.log(from, reason));
    let incoming = bounded(TcpIncoming::from(listener).with_nodelay(Some(true)), on_refusal);
    // tonic's own TLS cannot reload certificates, so the handshake happens here. Evicting an unauthenticated
    // connection also aborts its handshake.
    let handshakes = incoming.map(move |limited| {
        let (tls, authenticator) = (tls.clone(), gate.clone());
        async move { authenticator.handshake(&tls, limited?).await }
    });
    let secured = handshakes.buffer_unordered(2 * CONNECTIONS_MAX).filter(|secured| {
        ready(secured.as_ref().inspect_err(|error| tracing::debug!(%error, "TLS handshake failed")).is_ok())
    });
    let serving = server.add_service(service).serve_with_incoming_shutdown(secured, stopped.clone()).boxed();
    tokio::select! {
        served = serving => served.context("the peers' listener has failed"),
        () = stopped.then(|()| tokio::time::sleep(STOP_WAIT_MAX)) => Ok(()),
    }
}

/// The recently logged refusals of one address: the reason and the time of each.
type Logged = Vec<(String, Instant)>;

/// Checks each connection's certificate, and each call's token and head before its body is read.
struct Authenticator {
    token: Token,
    cluster_id: Arc<OnceLock<Uuid>>,
    logged: Mutex<HashMap<IpAddr, Logged>>,
    turned_away: Arc<TurnedAway>,
}

impl Authenticator {
    /// Performs the listener's side of the TLS handshake, unless the caller begins with plain HTTP/2 and may do so.
    async fn handshake(&self, tls: &PeerTls, mut limited: LimitedStream) -> io::Result<PeerStream<LimitedStream>> {
        let from = limited.connect_info().address;
        let refuse = |stage, reason: &str| {
            self.turned_away.note(Caller { address: from.to_string(), node: None, stage }, reason);
            self.log(from, reason);
            io::Error::other(reason)
        };
        // A health check that only connects ends with another kind of error.
        let is_refusal = |error: &io::Error| error.kind() == io::ErrorKind::InvalidData;
        let accepted = match tls {
            PeerTls::Given(given) => {
                let accepted = given.accept(limited).await;
                accepted
                    .map_err(|error| if is_refusal(&error) { refuse(Stage::Tls, &error.to_string()) } else { error })
            }
            PeerTls::Derived(derived) => match limited.peek().await? {
                Some(TLS_HANDSHAKE) => {
                    let accepted = derived.acceptor.accept(limited).await;
                    accepted.map_err(|error| if is_refusal(&error) { refuse(Stage::Head, OTHER_SECRET) } else { error })
                }
                Some(HTTP2_PREFACE) if derived.plaintext.is_allowed() => {
                    return Ok(PeerStream::Plain(limited, derived.plaintext.clone()));
                }
                Some(HTTP2_PREFACE) => Err(refuse(Stage::Tls, SENDS_PLAINTEXT)),
                Some(_) | None => Err(io::Error::other("the client is no node")),
            },
        };
        accepted.map(PeerStream::tls)
    }

    fn check(&self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let slot = request.extensions().get::<Slot>().expect("every connection that comes in is placed");
        let read = head::read(request.metadata(), &self.token, self.cluster_id.get().copied());
        if let Err(reason) = &read {
            let node = head::claimed(request.metadata()).ok().map(|head| head.node);
            self.turned_away.note(Caller { address: slot.address.to_string(), node, stage: Stage::Head }, reason);
        }
        let crowded = || "it has too many connections, or all peers together have".to_owned();
        match read.and_then(|head| slot.authenticate().then_some(head).ok_or_else(crowded)) {
            Ok(head) => {
                request.extensions_mut().insert(head);
                Ok(request)
            }
            Err(reason) => {
                self.log(slot.address, &reason);
                Err(refused(reason))
            }
        }
    }

    fn log(&self, from: IpAddr, reason: &str) {
        let mut logged = self.logged.lock();
        let now = Instant::now();
        if logged.len() >= LOGGED_MAX && !logged.contains_key(&from) {
            logged.retain(|_, reasons| reasons.iter().any(|(_, at)| now.duration_since(*at) < LOG_PAUSE));
            if logged.len() >= LOGGED_MAX {
                return; // The log has enough refusals for this interval.
            }
        }
        let of_address = logged.entry(from).or_default();
        of_address.retain(|(_, at)| now.duration_since(*at) < LOG_PAUSE);
        if of_address.len() >= REASONS_MAX || of_address.iter().any(|(known, _)| known == reason) {
            return;
        }
        of_address.push((reason.to_owned(), now));
        tracing::warn!(%from, reason, "a peer is refused");
    }
}

/// Builds the status of a refusal, which tells the sender that its request had no effect.
fn refused(reason: String) -> Status {
    let mut status = Status::new(Code::FailedPrecondition, reason);
    status.metadata_mut().insert(REFUSED, MetadataValue::from_static("1"));
    status
}

/// Resolves when the node shuts down.
type Stopped = Shared<futures_util::future::BoxFuture<'static, ()>>;

struct GrpcService {
    inbound: Arc<dyn Inbound>,
    stopped: Stopped,
}

fn head_of<T>(request: &Request<T>) -> Result<Head, Status> {
    request.extensions().get().cloned().ok_or_else(|| refused("the call has no head".to_owned()))
}

/// Extracts the sender and the route of a Raft message. Refuses a route whose source is not the node in the head.
fn route_of<T>(request: &Request<T>) -> Result<(Sender, Route), Status> {
    let Head { cluster_id, node, route, process } = head_of(request)?;
    match (cluster_id, route) {
        (None, _) => Err(refused("the sender has no cluster yet".to_owned())),
        (Some(_), Some(route)) if route.from.node == node => Ok((Sender { node, process }, route)),
        (Some(_), _) => Err(refused("the message does not say whence and whither".to_owned())),
    }
}

fn status_of(refusal: Refusal) -> Status {
    refused(refusal.0)
}

#[tonic::async_trait]
impl Peer for GrpcService {
    async fn group(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let (sender, route) = route_of(&request)?;
        let answer = self.inbound.group_call(sender, route, request.into_inner().body).await.map_err(status_of)?;
        Ok(Response::new(answer.into()))
    }

    type GroupStreamStream = Pin<Box<dyn Stream<Item = Result<Payload, Status>> + Send>>;

    async fn group_stream(
        &self,
        request: Request<Streaming<Payload>>,
    ) -> Result<Response<Self::GroupStreamStream>, Status> {
        let (sender, route) = route_of(&request)?;
        let mut frame = Vec::new();
        let frames = request.into_inner().filter_map(move |chunk| {
            let whole = chunk.map_err(|status| status.to_string()).and_then(|chunk| chunks::join(&mut frame, chunk));
            std::future::ready(whole.map_err(WireError::Broken).transpose())
        });
        // End both directions at shutdown, so that neither side keeps waiting.
        let frames = frames.take_until(self.stopped.clone()).boxed();
        let answers = self.inbound.group_stream(sender, route, frames).await.map_err(status_of)?;
        let answers = answers.take_until(self.stopped.clone());
        let mut response = Response::new(answers.map(|body| Ok(body.into())).boxed());
        response.metadata_mut().insert(JOINS_CHUNKS, 1.into());
        Ok(response)
    }

    async fn node(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let Head { cluster_id, node, process, .. } = head_of(&request)?;
        let ask: Ask = postcard::from_bytes(&request.into_inner().body)
            .map_err(|error| refused(format!("the question cannot be decoded: {error}")))?;
        let needs_no_cluster = matches!(ask, Ask::Identify | Ask::Join(_) | Ask::Handshake(_) | Ask::Process);
        if cluster_id.is_none() && !needs_no_cluster {
            return Err(refused(format!("node {node} has no cluster yet")));
        }
        let told = self.inbound.ask(Sender { node, process }, ask).await.map_err(status_of)?;
        let body = postcard::to_stdvec(&told).expect("an answer is plain data: encoding cannot fail");
        Ok(Response::new(Bytes::from(body).into()))
    }
}
