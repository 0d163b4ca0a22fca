//! The peers' listener.

use std::{
    collections::HashMap,
    future::ready,
    net::IpAddr,
    pin::Pin,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Duration,
};

use anyhow::Context;
use bytes::Bytes;
use consensus::transport::wire::{Refusal, Route, WireError};
use futures_util::{FutureExt, Stream, StreamExt, future::Shared};
use tokio::{net::TcpListener, sync::watch, time::Instant};
use tonic::{
    Code, Request, Response, Status, Streaming,
    metadata::MetadataValue,
    service::interceptor::InterceptedService,
    transport::{
        Server,
        server::{TcpIncoming, TlsConnectInfo},
    },
};
use uuid::Uuid;

use super::{
    bounds::{MESSAGE_BYTES_MAX, WINDOW_BYTES},
    generated::{
        Payload,
        peer_server::{Peer, PeerServer},
    },
    head::{self, Head, REFUSED, Token},
    incoming::{CONNECTIONS_MAX, Guest, OnRefusal, bounded},
    message::Ask,
    network::{Inbound, Sender, ServeOptions},
};

/// Calls and streams of one connection that may be open at a time.
const STREAMS_MAX: u32 = 4_096;
/// A peer that is silent for so long is pinged, and given up when it stays silent for as long again.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// How long open calls may take to end at a stop.
const STOP_WAIT_MAX: Duration = Duration::from_secs(1);
/// The same refusal of the same address is logged once in so long.
const LOG_PAUSE: Duration = Duration::from_secs(60);
/// Different refusals of one address that are logged in that time.
const REASONS_MAX: usize = 4;
/// Addresses whose refusals are remembered.
const LOGGED_MAX: usize = 1_024;

/// Serves the peers until `stopping` says true.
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
    let doorman = Arc::new(Doorman { token: options.token, cluster_id: options.cluster_id, logged: Mutex::default() });
    let mut told = stopping.clone();
    let stopped: Stopped = async move { drop(told.wait_for(|stop| *stop).await) }.boxed().shared();
    let peer = PeerServer::new(GrpcService { inbound, stopped: stopped.clone() })
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let porter = doorman.clone();
    let service = InterceptedService::new(peer, move |request| doorman.let_in(request));
    let on_refusal: OnRefusal = Arc::new(move |from, reason| porter.log(from, reason));
    let incoming = bounded(TcpIncoming::from(listener).with_nodelay(Some(true)), on_refusal);
    let router = server.add_service(service);
    let serving = match options.tls {
        None => router.serve_with_incoming_shutdown(incoming, stopped).boxed(),
        // tonic's own TLS keeps its first certificate. A stranger's handshake ends with its place.
        Some(tls) => {
            let handshakes = incoming.map(move |placed| {
                let handshake = placed.map(|placed| tls.0.accept(placed));
                async move { handshake?.await }
            });
            let secured = handshakes.buffer_unordered(2 * CONNECTIONS_MAX).filter(|secured| {
                ready(secured.as_ref().inspect_err(|error| tracing::debug!(%error, "TLS handshake failed")).is_ok())
            });
            router.serve_with_incoming_shutdown(secured, stopped).boxed()
        }
    };
    tokio::select! {
        served = serving => served.context("the peers' listener has failed"),
        () = async {
            drop(stopping.wait_for(|stop| *stop).await);
            tokio::time::sleep(STOP_WAIT_MAX).await;
        } => Ok(()),
    }
}

/// The refusals of one address that were logged lately: why, and when.
type Logged = Vec<(String, Instant)>;

/// Looks at each call's head before anything else of it is read.
struct Doorman {
    token: Token,
    cluster_id: Arc<OnceLock<Uuid>>,
    logged: Mutex<HashMap<IpAddr, Logged>>,
}

impl Doorman {
    fn let_in(&self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let secured = || request.extensions().get::<TlsConnectInfo<Guest>>().map(TlsConnectInfo::get_ref);
        let guest =
            request.extensions().get::<Guest>().or_else(secured).expect("every connection that comes in is placed");
        let read = head::read(request.metadata(), &self.token, self.cluster_id.get().copied());
        let crowded = || "it has too many connections, or all peers together have".to_owned();
        match read.and_then(|head| guest.prove().then_some(head).ok_or_else(crowded)) {
            Ok(head) => {
                request.extensions_mut().insert(head);
                Ok(request)
            }
            Err(reason) => {
                self.log(guest.address(), &reason);
                Err(refused(reason))
            }
        }
    }

    fn log(&self, from: IpAddr, reason: &str) {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        if logged.len() >= LOGGED_MAX && !logged.contains_key(&from) {
            logged.retain(|_, reasons| reasons.iter().any(|(_, at)| now.duration_since(*at) < LOG_PAUSE));
            if logged.len() >= LOGGED_MAX {
                return; // whoever looks has enough to read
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

/// A refusal that proves that nothing was done.
fn refused(reason: String) -> Status {
    let mut status = Status::new(Code::FailedPrecondition, reason);
    status.metadata_mut().insert(REFUSED, MetadataValue::from_static("1"));
    status
}

/// Ready when the node stops.
type Stopped = Shared<futures_util::future::BoxFuture<'static, ()>>;

struct GrpcService {
    inbound: Arc<dyn Inbound>,
    stopped: Stopped,
}

fn head_of<T>(request: &Request<T>) -> Result<Head, Status> {
    request.extensions().get().cloned().ok_or_else(|| refused("the call has no head".to_owned()))
}

/// Sender and route of a group's message. The sender must be who the head says.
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
        Ok(Response::new(Payload { body: answer }))
    }

    type GroupStreamStream = Pin<Box<dyn Stream<Item = Result<Payload, Status>> + Send>>;

    async fn group_stream(
        &self,
        request: Request<Streaming<Payload>>,
    ) -> Result<Response<Self::GroupStreamStream>, Status> {
        let (sender, route) = route_of(&request)?;
        let frames = request.into_inner().map(|frame| match frame {
            Ok(Payload { body }) => Ok(body),
            Err(status) => Err(WireError::Broken(status.to_string())),
        });
        // A stop ends both directions: whoever waits at either end learns of it.
        let frames = frames.take_until(self.stopped.clone()).boxed();
        let answers = self.inbound.group_stream(sender, route, frames).await.map_err(status_of)?;
        let answers = answers.take_until(self.stopped.clone());
        Ok(Response::new(Box::pin(answers.map(|body: Bytes| Ok(Payload { body })))))
    }

    async fn node(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let Head { cluster_id, node, process, .. } = head_of(&request)?;
        let ask: Ask = postcard::from_bytes(&request.into_inner().body)
            .map_err(|error| refused(format!("the question cannot be decoded: {error}")))?;
        let is_for_strangers = matches!(ask, Ask::Identify | Ask::Join(_) | Ask::Handshake(_) | Ask::Process);
        if cluster_id.is_none() && !is_for_strangers {
            return Err(refused(format!("node {node} has no cluster yet")));
        }
        let told = self.inbound.ask(Sender { node, process }, ask).await.map_err(status_of)?;
        let body = postcard::to_stdvec(&told).expect("an answer is plain data: encoding cannot fail");
        Ok(Response::new(Payload { body: body.into() }))
    }
}
