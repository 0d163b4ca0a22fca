//! A listener: from connections to a protocol that serves them. HTTP and Redis clients come through the same loop.
//!
//! 1. A connection past the bound is surplus. Its protocol tells the client so, and closes it.
//! 2. With TLS, the handshake has a time limit of its own.
//! 3. The [`Protocol`] serves the stream to its end.
//! 4. At a shutdown nothing new is accepted. Each protocol finishes what its connections have in hand.

use std::{collections::VecDeque, io, net::SocketAddr, sync::Arc, time::Duration};

use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    runtime::Handle,
    sync::{Semaphore, watch},
    task::{AbortHandle, JoinSet},
    time::{sleep, timeout},
};
use tokio_rustls::server::TlsStream;

use crate::tls::{acceptor::Acceptor, plaintext};

/// The most connections past the bound at a time. A new one evicts the oldest.
const SURPLUS_MAX: usize = 64;
/// How long a closed connection is read for the client to notice.
pub const LINGER_TIME_MAX: Duration = Duration::from_secs(2);
/// How long a connection that is kept open may be silent at a shutdown before it is closed.
pub const FAREWELL_TIME_MAX: Duration = Duration::from_secs(1);
/// How long a connection is silent before the system asks whether the other end is there, and how often it asks then.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after the operating system could not accept a connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A connection's bytes, with TLS or without.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Stream for S {}

/// What a listener speaks with its clients.
pub trait Protocol: Send + Sync + 'static {
    /// Serves one connection to its end.
    fn serve(&self, stream: impl Stream, connection: Connection) -> impl Future<Output = ()> + Send;
}

/// What a protocol knows of a connection beside its bytes.
pub struct Connection {
    /// The other end.
    pub peer: SocketAddr,
    /// Whether it is past the bound, and only to be told so.
    pub is_surplus: bool,
    /// The times that it has to keep.
    pub times: Times,
    /// Says true when the server stops.
    pub shutdown: watch::Receiver<bool>,
}

/// How long a connection may take for what.
#[derive(Clone, Copy, Debug)]
pub struct Times {
    /// For a request's head, from its first byte.
    pub head_max: Duration,
    /// Without a request.
    pub idle_max: Duration,
    /// Without taking a byte of an answer.
    pub write_stall_max: Duration,
}

/// How a listener treats its connections.
pub struct Options {
    /// The most connections.
    pub connections_max: usize,
    /// The times that a connection's stream keeps.
    pub times: Times,
    /// TLS, when there is a certificate.
    pub tls: Option<Acceptor>,
    /// The longest handshake.
    pub tls_handshake_time_max: Duration,
    /// What is in flight at a shutdown has this long.
    pub shutdown_time_max: Duration,
}

/// The threads that serve connections. Each is a runtime of its own, so that a connection stays with its thread, and an
/// event wakes up that thread alone. The threads of one runtime would wake up each other to share the work.
#[derive(Clone)]
pub struct Threads(Vec<(Handle, Arc<()>)>);

impl Threads {
    /// Those of `runtimes`, of which there is one at least.
    pub fn new(runtimes: impl IntoIterator<Item = Handle>) -> Self {
        Self(runtimes.into_iter().map(|runtime| (runtime, Arc::default())).collect())
    }

    /// The one with the fewest connections, and what a connection holds while it lasts.
    fn least(&self) -> (&Handle, Arc<()>) {
        let least = self.0.iter().min_by_key(|(_, seats)| Arc::strong_count(seats));
        let (runtime, seats) = least.expect("there is one at least");
        (runtime, seats.clone())
    }
}

/// Serves connections until `shutdown` says true, then finishes what is in flight.
pub async fn serve(
    listener: TcpListener,
    protocol: impl Protocol,
    options: Arc<Options>,
    mut shutdown: watch::Receiver<bool>,
    threads: Threads,
) {
    let protocol = Arc::new(protocol);
    let places = Arc::new(Semaphore::new(options.connections_max));
    let mut surplus = Surplus::default();
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = told_to_stop(&mut shutdown) => break,
            Some(_) = connections.join_next() => continue,
        };
        let (socket, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        // It is woken up where it is served, not where it was accepted.
        let Ok(socket) = socket.into_std() else { continue };
        let place = places.clone().try_acquire_owned().ok();
        let is_surplus = place.is_none();
        let connection = Connection { peer, is_surplus, times: options.times, shutdown: shutdown.clone() };
        let (thread, seat) = threads.least();
        let (protocol, options) = (protocol.clone(), options.clone());
        let served = async move {
            if let Ok(socket) = TcpStream::from_std(socket) {
                run(&*protocol, socket, connection, &options).await;
            }
            drop((place, seat));
        };
        let task = connections.spawn_on(served, thread);
        if is_surplus {
            surplus.push(task);
        }
    }
    drop(listener);
    let finished = timeout(options.shutdown_time_max, async { while connections.join_next().await.is_some() {} });
    if finished.await.is_err() {
        tracing::warn!(connections = connections.len(), "connections are cut off at the shutdown");
    }
}

/// Returns when the shutdown has begun.
pub async fn told_to_stop(shutdown: &mut watch::Receiver<bool>) {
    // When the sender is gone, so is the server that could serve anybody.
    drop(shutdown.wait_for(|stop| *stop).await);
}

/// The connections past the bound, the oldest first. They are answered within moments. When more come than that, or
/// they are silent, the newest is the likeliest to have a request that waits.
#[derive(Default)]
struct Surplus(VecDeque<AbortHandle>);

impl Surplus {
    fn push(&mut self, connection: AbortHandle) {
        self.0.retain(|connection| !connection.is_finished());
        if self.0.len() == SURPLUS_MAX
            && let Some(oldest) = self.0.pop_front()
        {
            oldest.abort();
        }
        self.0.push_back(connection);
    }
}

async fn run(protocol: &impl Protocol, socket: TcpStream, connection: Connection, options: &Options) {
    // Answers are small and whole: waiting to fill a packet would only delay them.
    if socket.set_nodelay(true).is_err() {
        return;
    }
    // A client whose machine is gone says nothing, also where a protocol lets connections be idle.
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_AFTER).with_interval(KEEPALIVE_INTERVAL);
    if SockRef::from(&socket).set_tcp_keepalive(&keepalive).is_err() {
        return;
    }
    match &options.tls {
        None => protocol.serve(socket, connection).await,
        Some(tls) => {
            if let Some(stream) = shake_hands(tls, socket, options.tls_handshake_time_max).await {
                protocol.serve(stream, connection).await;
            }
        }
    }
}

async fn shake_hands(tls: &Acceptor, socket: TcpStream, time_max: Duration) -> Option<TlsStream<TcpStream>> {
    match timeout(time_max, async { tls.accept(plaintext::refuse(socket).await?).await }).await {
        Ok(Ok(stream)) => return Some(stream),
        Ok(Err(error)) => tracing::debug!(%error, "TLS handshake failed"),
        Err(_) => tracing::debug!("TLS handshake took too long"),
    }
    None
}

/// Closes softly: reads what the client still sends, so that it gets the last answer. Closing at once would make the
/// client's kernel throw that answer away.
pub async fn close(mut stream: impl Stream) -> io::Result<()> {
    stream.shutdown().await?;
    // Not in the future itself, which lasts as long as the connection.
    let mut discarded = vec![0; 4096];
    while stream.read(&mut discarded).await? > 0 {}
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_goes_to_the_thread_with_the_fewest() {
        let threads = Threads::new(vec![Handle::current(); 2]);
        let seats =
            |threads: &Threads| threads.0.iter().map(|(_, seats)| Arc::strong_count(seats) - 1).collect::<Vec<_>>();
        let mut held: Vec<_> = (0..5).map(|_| threads.least().1).collect();
        assert_eq!(seats(&threads), [3, 2]);
        // Those of the second thread end.
        held.retain(|seat| Arc::ptr_eq(seat, &threads.0[0].1));
        held.extend((0..3).map(|_| threads.least().1));
        assert_eq!(seats(&threads), [3, 3]);
    }
}
