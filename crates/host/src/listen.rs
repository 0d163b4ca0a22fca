//! The accept loop that the HTTP, Redis and Sentinel listeners share.
//!
//! 1. A connection beyond the connection limit is *surplus*. Its protocol either admits it to a reserve, or sends
//!    the client an error and closes it.
//! 2. With TLS, the handshake has a time limit of its own.
//! 3. The [`Protocol`] serves the connection until it closes.
//! 4. At shutdown the listener stops accepting, and each protocol finishes its requests in flight.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use fair::{Movable, Threads};
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    task::{AbortHandle, JoinError, JoinSet},
    time::{sleep, timeout},
};
use tokio_rustls::server::TlsStream;

pub use self::{buffers::Buffers, surplus::Surplus};
use self::{
    buffers::{Tally, UNSENT_BYTES_MAX},
    socket::Socket,
    surplus::Surpluses,
};
use crate::tls::acceptor::Acceptor;

mod buffers;
mod plaintext;
mod socket;
mod surplus;

/// The idle time before the first TCP keepalive probe, and the interval between probes.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after `accept` has failed, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A connection's byte stream, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Stream for S {}

/// The application protocol of a listener.
pub trait Protocol: Send + Sync + 'static {
    /// Serves one connection until it closes.
    fn serve(&self, stream: impl Stream, connection: Connection) -> impl Future<Output = ()> + Send;
}

/// The context of an accepted connection.
pub struct Connection {
    /// The client's address.
    pub peer: SocketAddr,
    /// Where the client has connected to.
    pub dialed: Dialed,
    /// Set if the connection exceeds the connection limit.
    pub surplus: Option<Surplus>,
    /// The free places under that limit. A connection that opens a second socket takes another.
    pub slots: Slots,
    /// The timeouts that the protocol must enforce.
    pub times: Times,
    /// Becomes true when the server shuts down.
    pub shutdown: watch::Receiver<bool>,
}

/// This end of a connection, as far as it is known.
#[derive(Clone, Default)]
pub struct Dialed {
    /// The socket's own address.
    pub address: Option<SocketAddr>,
    /// The host name in the client's TLS handshake.
    pub name: Option<Box<str>>,
}

/// The free places of one listener, and of all listeners with the same [`Options`].
#[derive(Clone, Default)]
pub struct Slots(Option<[Arc<Semaphore>; 2]>);

impl Slots {
    /// Takes a place, until the result is dropped.
    pub fn take(&self) -> Option<[OwnedSemaphorePermit; 2]> {
        let [own, shared] = self.0.clone()?;
        Some([own.try_acquire_owned().ok()?, shared.try_acquire_owned().ok()?])
    }
}

/// The timeouts of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Times {
    /// How long a request's head may take to arrive, from its first byte.
    pub head_max: Duration,
    /// How long a connection may stay open without a request.
    pub idle_max: Duration,
    /// How long a client may go without reading any byte of a pending reply.
    pub write_stall_max: Duration,
}

/// How a listener treats its connections.
pub struct Options {
    /// The connection limit.
    pub connections_max: usize,
    /// The file descriptors that the listeners with these options share.
    pub descriptors: Arc<Semaphore>,
    /// The kernel's buffers, which all listeners share.
    pub buffers: Arc<Buffers>,
    /// How many surplus connections may wait for a decision, beyond the few that always may.
    pub surplus_max: usize,
    /// The timeouts of each connection.
    pub times: Times,
    /// TLS, when there is a certificate.
    pub tls: Option<Acceptor>,
    /// The timeout of a TLS handshake.
    pub tls_handshake_time_max: Duration,
    /// How long requests in flight may take to finish at shutdown.
    pub shutdown_time_max: Duration,
}

/// Serves connections until `shutdown` becomes true, then waits up to `shutdown_time_max` for the connections to close.
/// Those still open are aborted.
pub async fn serve(
    listener: TcpListener,
    protocol: impl Protocol,
    options: Arc<Options>,
    mut shutdown: watch::Receiver<bool>,
    threads: Threads,
) {
    let protocol = Arc::new(protocol);
    let slots = Slots(Some([Arc::new(Semaphore::new(options.connections_max)), options.descriptors.clone()]));
    let mut surpluses = Surpluses::default();
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = told_to_stop(&mut shutdown) => break,
            Some(joined) = connections.join_next() => {
                resume(&mut connections, joined);
                while let Some(joined) = connections.try_join_next() {
                    resume(&mut connections, joined);
                }
                continue;
            }
        };
        let (socket, peer) = match accepted {
            // A listener of both IP versions shows an IPv4 client under an IPv6 address.
            Ok((socket, peer)) if peer.ip() != peer.ip().to_canonical() => {
                (socket, (peer.ip().to_canonical(), peer.port()).into())
            }
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        // Detach the socket from this runtime, so that it can register with the runtime that serves it.
        let Ok(socket) = socket.into_std() else { continue };
        let slot = slots.take();
        let surplus = slot.is_none().then(Surplus::default);
        let (times, shutdown) = (options.times, shutdown.clone());
        let dialed = Dialed { address: socket.local_addr().ok(), name: None };
        let connection = Connection { peer, dialed, surplus: surplus.clone(), slots: slots.clone(), times, shutdown };
        let (protocol, surplus_max, options) = (protocol.clone(), options.surplus_max, options.clone());
        let mut served = threads.task(async move {
            if let Ok(socket) = TcpStream::from_std(socket) {
                run(&*protocol, socket, connection, &options).await;
            }
            drop(slot);
        });
        // A move would outdate the handle by which it is evicted.
        served.is_pinned = surplus.is_some();
        let task = spawn(&mut connections, served);
        if let Some(surplus) = surplus {
            surpluses.push(surplus, task, surplus_max);
        }
    }
    drop(listener);
    let finished = timeout(options.shutdown_time_max, async {
        while let Some(joined) = connections.join_next().await {
            resume(&mut connections, joined);
        }
    });
    if finished.await.is_err() {
        tracing::warn!(connections = connections.len(), "connections are cut off at the shutdown");
    }
}

/// Each task returns its connection if that moves to another thread.
type Connections<F> = JoinSet<Option<Movable<F>>>;

fn spawn<F: Future<Output = ()> + Send + 'static>(connections: &mut Connections<F>, task: Movable<F>) -> AbortHandle {
    let runtime = task.runtime();
    connections.spawn_on(task.run(), &runtime)
}

fn resume<F: Future<Output = ()> + Send + 'static>(
    connections: &mut Connections<F>,
    joined: Result<Option<Movable<F>>, JoinError>,
) {
    if let Ok(Some(moved)) = joined {
        spawn(connections, moved);
    }
}

/// Returns when the shutdown has begun.
pub async fn told_to_stop(shutdown: &mut watch::Receiver<bool>) {
    // A closed channel means that the server is gone, which counts as a shutdown.
    drop(shutdown.wait_for(|stop| *stop).await);
}

/// Sets the options of a connection's socket.
///
/// # Errors
/// If the connection has ended.
pub fn tune(socket: &TcpStream) -> io::Result<()> {
    // Replies are small and written in one piece, so Nagle's algorithm would only delay them.
    socket.set_nodelay(true)?;
    platform::limit_unsent_bytes(socket, UNSENT_BYTES_MAX)?;
    // Keepalive detects a machine that has died, even if the protocol has no idle timeout.
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_AFTER).with_interval(KEEPALIVE_INTERVAL);
    SockRef::from(socket).set_tcp_keepalive(&keepalive)
}

/// Makes an idle connection fail once its other end has answered no TCP keepalive probe for `silence_max`. Probing begins after
/// the same time.
///
/// # Errors
/// If the connection has ended.
pub fn bound_silence(socket: &TcpStream, silence_max: Duration) -> io::Result<()> {
    const PROBES: u32 = 5;
    let keepalive = TcpKeepalive::new().with_time(silence_max).with_interval(silence_max / PROBES).with_retries(PROBES);
    SockRef::from(socket).set_tcp_keepalive(&keepalive)
}

async fn run(protocol: &impl Protocol, socket: TcpStream, mut connection: Connection, options: &Options) {
    let Ok(tally) = tune(&socket).and_then(|()| Tally::new(options.buffers.clone(), &socket)) else { return };
    match &options.tls {
        None => protocol.serve(Socket::new(socket, tally), connection).await,
        Some(tls) => {
            // Boxed, because every copy of the TLS state would enlarge the future of every connection, even a plain one.
            if let Some(stream) = Box::pin(handshake(tls, (socket, tally), options.tls_handshake_time_max)).await {
                connection.dialed.name = stream.get_ref().1.server_name().map(Box::from);
                protocol.serve(stream, connection).await;
            }
        }
    }
}

async fn handshake(
    tls: &Acceptor,
    (socket, tally): (TcpStream, Tally),
    time_max: Duration,
) -> Option<Box<TlsStream<Socket>>> {
    match timeout(time_max, async { tls.accept(Socket::new(plaintext::refuse(socket).await?, tally)).await }).await {
        Ok(Ok(stream)) => return Some(Box::new(stream)),
        Ok(Err(error)) => tracing::debug!(%error, "TLS handshake failed"),
        Err(_) => tracing::debug!("TLS handshake took too long"),
    }
    None
}

/// Closes the write side, then discards input until the client closes too. Closing a socket with unread input sends a
/// reset, which can make the client's kernel discard the last reply. This function has no timeout, so the caller must
/// apply one.
pub async fn close(mut stream: impl Stream) -> io::Result<()> {
    stream.shutdown().await?;
    // Allocate on the heap. An array would enlarge the connection's future for its whole lifetime.
    let mut discarded = vec![0; 4096];
    while stream.read(&mut discarded).await? > 0 {}
    Ok(())
}
