//! Limits the connections to the peer listener to [`CONNECTIONS_MAX`], in a way that clients without the cluster's
//! token cannot lock a peer out by holding idle connections.
//!
//! 1. A new connection is *unauthenticated* until a call on it presents the token ([`Slot::authenticate`]). If that
//!    takes longer than [`AUTHENTICATION_TIME_MAX`], the connection is closed, even during a TLS handshake.
//! 2. Unauthenticated connections have their own slots. When those are full, a new connection evicts the oldest one
//!    from the network that has the most. A peer authenticates within moments. It is evicted only if hundreds of
//!    connections arrive in that time, from its own network or from very many networks.
//! 3. An authenticated connection is never evicted. It takes one of [`AUTHENTICATED_MAX`] slots, with at most
//!    [`AUTHENTICATED_PER_ADDRESS_MAX`] for each address. Only holders of the token can exhaust those.

use std::{
    collections::{BTreeMap, HashMap},
    future::poll_fn,
    io,
    net::{IpAddr, Ipv6Addr},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{FutureExt, Stream, StreamExt, future::BoxFuture};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    sync::oneshot,
    time::timeout,
};
use tonic::transport::server::{Connected, TcpIncoming};

/// The most connections that the peer listener keeps open.
pub const CONNECTIONS_MAX: usize = AUTHENTICATED_MAX + UNAUTHENTICATED_MAX;
/// The most authenticated connections. A peer has three, and briefly also the three that those replace.
const AUTHENTICATED_MAX: usize = 768;
/// The most authenticated connections from one address. It allows for several nodes on one machine.
const AUTHENTICATED_PER_ADDRESS_MAX: usize = 128;
/// The most unauthenticated connections.
const UNAUTHENTICATED_MAX: usize = 256;
/// The most unauthenticated connections from one [`network`].
const UNAUTHENTICATED_PER_NETWORK_MAX: usize = 128;
/// How long a connection may take to authenticate. It allows for a TLS handshake and one call on a busy machine.
const AUTHENTICATION_TIME_MAX: Duration = Duration::from_secs(10);

/// Called with the client's address and the reason when an unauthenticated connection is evicted or times out.
pub(super) type OnRefusal = Arc<dyn Fn(IpAddr, &str) + Send + Sync>;

/// A TCP stream that occupies a slot until it is dropped.
pub(super) struct LimitedStream {
    stream: TcpStream,
    slot: Slot,
    state: ConnectionState,
    on_refusal: OnRefusal,
}

/// Whether a connection has authenticated. Reads and writes fail on an evicted connection.
enum ConnectionState {
    /// The future resolves when the connection authenticates. It fails with the reason if the connection must close.
    Unauthenticated(BoxFuture<'static, Result<(), &'static str>>),
    Authenticated,
    Evicted,
}

/// Assigns a slot to each incoming connection, evicting another connection if necessary. Evictions are reported to
/// `on_refusal`.
pub(super) fn bounded(
    incoming: TcpIncoming,
    on_refusal: OnRefusal,
) -> impl Stream<Item = io::Result<LimitedStream>> + Send {
    let slots = Slots::default();
    incoming.map(move |accepted| {
        let stream = accepted?;
        let address = stream.peer_addr()?.ip();
        Ok(LimitedStream::new(stream, &slots, address, AUTHENTICATION_TIME_MAX, on_refusal.clone()))
    })
}

impl LimitedStream {
    fn new(stream: TcpStream, slots: &Slots, address: IpAddr, time_max: Duration, on_refusal: OnRefusal) -> Self {
        let (slot, evicted) = slots.enter(address);
        let verdict = async move {
            match timeout(time_max, evicted).await {
                Ok(Ok(())) => Err("it had made no call that was taken, and others came"),
                Ok(Err(_)) => Ok(()), // Authentication drops the sender.
                Err(_) => Err("it has made no call that was taken in time"),
            }
        };
        Self { stream, slot, state: ConnectionState::Unauthenticated(verdict.boxed()), on_refusal }
    }

    /// Waits for the first byte, and leaves it unread. Returns `None` if the client hangs up first.
    pub(super) async fn peek(&mut self) -> io::Result<Option<u8>> {
        let mut first = [0];
        let peeked = poll_fn(|cx| {
            self.admit(cx)?;
            self.stream.poll_peek(cx, &mut ReadBuf::new(&mut first))
        });
        Ok((peeked.await? > 0).then_some(first[0]))
    }

    /// Fails if the connection was evicted or did not authenticate in time.
    fn admit(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if let ConnectionState::Unauthenticated(verdict) = &mut self.state
            && let Poll::Ready(verdict) = verdict.poll_unpin(cx)
        {
            self.state = match verdict {
                Ok(()) => ConnectionState::Authenticated,
                Err(reason) => {
                    (self.on_refusal)(self.slot.address, reason);
                    ConnectionState::Evicted
                }
            };
        }
        match self.state {
            ConnectionState::Unauthenticated(_) | ConnectionState::Authenticated => Ok(()),
            ConnectionState::Evicted => Err(io::ErrorKind::TimedOut.into()),
        }
    }
}

impl Drop for LimitedStream {
    fn drop(&mut self) {
        self.slot.slots.0.lock().connections.remove(&self.slot.ticket);
    }
}

/// A handle to a connection's slot. Each call on the connection carries a clone.
#[derive(Clone)]
pub(super) struct Slot {
    slots: Slots,
    /// The connection's sequence number, in order of arrival.
    ticket: u64,
    /// The client's IP address.
    pub(super) address: IpAddr,
    /// Whether the connection has authenticated.
    authenticated: Arc<AtomicBool>,
}

impl Slot {
    /// Marks the connection as authenticated, which protects it from eviction. Returns false if no slot for an
    /// authenticated connection is free.
    pub(super) fn authenticate(&self) -> bool {
        if self.authenticated.load(Ordering::Relaxed) {
            return true;
        }
        let mut table = self.slots.0.lock();
        let authenticated = || table.connections.values().filter(|connection| connection.evict.is_none());
        let of_all = authenticated().count();
        let of_address = authenticated().filter(|connection| connection.address == self.address).count();
        if of_all >= AUTHENTICATED_MAX || of_address >= AUTHENTICATED_PER_ADDRESS_MAX {
            return false;
        }
        // The entry is missing if the connection has just closed or been evicted.
        if let Some(connection) = table.connections.get_mut(&self.ticket) {
            connection.evict = None;
        }
        self.authenticated.store(true, Ordering::Relaxed);
        true
    }
}

/// The table of open connections.
#[derive(Clone, Default)]
struct Slots(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    /// Keyed by sequence number.
    connections: BTreeMap<u64, Connection>,
    next_ticket: u64,
}

struct Connection {
    address: IpAddr,
    /// Evicts the connection. `None` once it has authenticated.
    evict: Option<oneshot::Sender<()>>,
}

impl Slots {
    /// Assigns a slot to a new connection. The receiver gets a message on eviction, and is closed on authentication.
    fn enter(&self, address: IpAddr) -> (Slot, oneshot::Receiver<()>) {
        let (evict, evicted) = oneshot::channel();
        let mut table = self.0.lock();
        table.evict_if_full(address);
        let ticket = table.next_ticket;
        table.next_ticket += 1;
        table.connections.insert(ticket, Connection { address, evict: Some(evict) });
        drop(table);
        (Slot { slots: self.clone(), ticket, address, authenticated: Arc::default() }, evicted)
    }
}

impl Table {
    /// Evicts an unauthenticated connection if a new one from `address` would exceed a limit. The victim is the oldest
    /// from the same network if that network is at its limit, or else from the network that has the most.
    fn evict_if_full(&mut self, address: IpAddr) {
        let mut unauthenticated: HashMap<IpAddr, Vec<u64>> = HashMap::new();
        for (ticket, connection) in self.connections.iter().filter(|(_, connection)| connection.evict.is_some()) {
            unauthenticated.entry(network(connection.address)).or_default().push(*ticket);
        }
        let of_network =
            unauthenticated.get(&network(address)).filter(|tickets| tickets.len() >= UNAUTHENTICATED_PER_NETWORK_MAX);
        let is_full = unauthenticated.values().map(Vec::len).sum::<usize>() >= UNAUTHENTICATED_MAX;
        let crowd =
            of_network.or_else(|| unauthenticated.values().max_by_key(|tickets| tickets.len()).filter(|_| is_full));
        if let Some(first) = crowd.and_then(|tickets| tickets.first())
            && let Some(Connection { evict: Some(evict), .. }) = self.connections.remove(first)
        {
            let _ = evict.send(()); // The connection may have closed already.
        }
    }
}

/// Groups the addresses that one client can choose among: a single IPv4 address, or an IPv6 /64 prefix.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

impl Connected for LimitedStream {
    type ConnectInfo = Slot;

    fn connect_info(&self) -> Slot {
        self.slot.clone()
    }
}

impl AsyncRead for LimitedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.admit(cx)?;
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for LimitedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.admit(cx)?;
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.admit(cx)?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.admit(cx)?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::{io::AsyncReadExt, net::TcpListener};

    use super::*;

    /// The authentication timeout in these tests.
    const TIME_MAX: Duration = Duration::from_millis(50);

    fn address(n: usize) -> IpAddr {
        IpAddr::from(Ipv4Addr::new(10, 0, 0, u8::try_from(n).unwrap()))
    }

    fn leave(slot: &Slot) {
        slot.slots.0.lock().connections.remove(&slot.ticket);
    }

    #[test]
    fn who_is_known_has_a_place_of_its_address_and_of_all() {
        let slots = Slots::default();
        let authenticated = |n| {
            let (slot, evicted) = slots.enter(address(n));
            let is_known = slot.authenticate();
            assert_eq!(is_known, slot.authenticate(), "to prove it twice changes nothing");
            drop(evicted);
            is_known.then_some(slot).ok_or(())
        };
        let mut held: Vec<Slot> = (0..AUTHENTICATED_PER_ADDRESS_MAX).map(|_| authenticated(1).unwrap()).collect();
        authenticated(1).map(|_| ()).expect_err("one address has what it may");
        leave(&held.pop().unwrap());
        held.push(authenticated(1).expect("a place that was given back"));
        for n in 2..=AUTHENTICATED_MAX / AUTHENTICATED_PER_ADDRESS_MAX {
            held.extend((0..AUTHENTICATED_PER_ADDRESS_MAX).map(|_| authenticated(n).unwrap()));
        }
        authenticated(99).map(|_| ()).expect_err("all places are taken");
        let unauthenticated =
            slots.0.lock().connections.values().filter(|connection| connection.evict.is_some()).count();
        assert_eq!(unauthenticated, 2, "those who were refused are strangers still");
    }

    #[test]
    fn the_stranger_that_came_first_goes_for_the_one_that_comes() {
        let slots = Slots::default();
        let (peer, mut of_peer) = slots.enter(address(1));
        assert!(peer.authenticate());
        let mut of_address: Vec<_> = (0..UNAUTHENTICATED_PER_NETWORK_MAX).map(|_| slots.enter(address(1)).1).collect();
        of_address[0].try_recv().expect_err("there was room");
        of_address.push(slots.enter(address(1)).1);
        of_address[0].try_recv().expect("the first of the address goes");
        of_address[1].try_recv().expect_err("and no other");

        let mut lone = slots.enter(address(2)).1;
        let mut of_others: Vec<_> =
            (of_address.len()..UNAUTHENTICATED_MAX).map(|_| slots.enter(address(3)).1).collect();
        of_address[1].try_recv().expect_err("there was room");
        of_others.push(slots.enter(address(3)).1);
        of_address[1].try_recv().expect("the first of those goes that are the most");
        lone.try_recv().expect_err("however long the only one of an address has been there");
        of_others[0].try_recv().expect_err("these are not the most");
        assert_eq!(of_peer.try_recv(), Err(oneshot::error::TryRecvError::Closed), "who is known stays");
        assert_eq!(slots.0.lock().connections.len(), 1 + UNAUTHENTICATED_MAX);
    }

    #[test]
    fn addresses_that_one_may_choose_from_are_one_network() {
        let networks = |addresses: [&str; 2]| addresses.map(|address| network(address.parse().unwrap()));
        for (alike, addresses) in [
            (true, ["2001:db8:1:2::1", "2001:db8:1:2:3:4:5:6"]),
            (false, ["2001:db8:1:2::1", "2001:db8:1:3::1"]),
            (true, ["10.0.0.1", "::ffff:10.0.0.1"]),
            (false, ["10.0.0.1", "10.0.0.2"]),
        ] {
            let [one, other] = networks(addresses);
            assert_eq!(one == other, alike, "{addresses:?}");
        }
    }

    /// Returns the server's and the client's end of a new connection.
    async fn limited(slots: &Slots) -> (LimitedStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (there, here) = tokio::join!(TcpStream::connect(listener.local_addr().unwrap()), listener.accept());
        let limited = LimitedStream::new(here.unwrap().0, slots, address(1), TIME_MAX, Arc::new(|_, _| ()));
        (limited, there.unwrap())
    }

    #[tokio::test]
    async fn who_shows_no_token_goes_when_the_time_is_over_and_who_does_stays() {
        let slots = Slots::default();
        let (mut stranger, _open) = limited(&slots).await;
        let error = stranger.read_u8().await.expect_err("nothing was sent");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        drop(stranger);
        assert!(slots.0.lock().connections.is_empty(), "nothing is kept of one that is gone");

        let (mut peer, _open) = limited(&slots).await;
        assert!(peer.slot.authenticate());
        let waited = timeout(4 * TIME_MAX, peer.read_u8()).await;
        assert!(waited.is_err(), "it was shown out: {waited:?}");
    }
}
