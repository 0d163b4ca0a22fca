//! A client's connection as others see it, and the handle that closes it.

use std::{
    future::poll_fn,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, Ordering::Relaxed},
    },
    task::Poll,
};

use futures_util::{
    future::{AbortHandle, AbortRegistration},
    task::AtomicWaker,
};
use parking_lot::{Mutex, MutexGuard};
use text::secrets::redact;
use tokio::time::Instant;

use super::Journal;

/// What a connection waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitsFor {
    /// The client's next request.
    Request,
    /// The reply to a running request.
    Reply,
    /// The client to read a reply.
    Read,
    /// The end of a transaction.
    Exec,
    /// An element for a blocking pop.
    Element,
    /// A message for a subscription or a watch.
    Message,
    /// The cluster that its tenant has moved to.
    Relay,
}

/// The names of [`WaitsFor`], in the order of its variants.
const WAITS: [&str; 7] = ["request", "reply", "read", "exec", "element", "message", "relay"];

/// One connection of either protocol.
#[derive(Debug)]
pub struct Connection {
    /// Its id in the cluster.
    pub id: u64,
    began: Instant,
    waits_for: AtomicU8,
    status: Mutex<Status>,
    closer: AbortHandle,
    is_summoned: AtomicBool,
    summons: AtomicWaker,
}

/// The state that a connection publishes. The fields are those of [`api::activity::Connection`].
#[derive(Debug)]
#[expect(missing_docs, reason = "see the API")]
pub struct Status {
    pub address: SocketAddr,
    pub protocol: &'static str,
    pub command: &'static str,
    pub active_at: Instant,
    /// The other fields that the connection sets.
    pub details: api::activity::Connection,
}

impl Connection {
    /// The connection's task must end when the registration is aborted.
    pub(crate) fn new(id: u64, address: SocketAddr, protocol: &'static str) -> (Arc<Self>, AbortRegistration) {
        let ((closer, closed), began) = (AbortHandle::new_pair(), Instant::now());
        let status =
            Mutex::new(Status { address, protocol, command: "", active_at: began, details: Default::default() });
        let (waits_for, (is_summoned, summons)) = (AtomicU8::new(WaitsFor::Reply as u8), Default::default());
        (Arc::new(Self { id, began, waits_for, status, closer, is_summoned, summons }), closed)
    }

    /// Asks it to listen for invalidations, because another connection redirects its own to it.
    pub fn summon(&self) {
        self.is_summoned.store(true, Relaxed);
        self.summons.wake();
    }

    /// Waits until it is [summoned](Connection::summon) once more.
    pub fn summoned(&self) -> impl Future<Output = ()> {
        poll_fn(|context| {
            self.summons.register(context.waker());
            if self.is_summoned.swap(false, Relaxed) { Poll::Ready(()) } else { Poll::Pending }
        })
    }

    /// Publishes what it waits for.
    #[inline]
    pub fn wait_for(&self, what: WaitsFor) {
        self.waits_for.store(what as u8, Relaxed);
    }

    /// Its published state.
    #[inline]
    pub fn status(&self) -> MutexGuard<'_, Status> {
        self.status.lock()
    }

    /// The connection as the API reports it, without its tenant and node.
    pub fn describe(&self) -> api::activity::Connection {
        let status = self.status();
        let mut described = status.details.clone();
        for text in [&mut described.sender.name, &mut described.library, &mut described.library_version] {
            *text = redact(text).into_owned();
        }
        (described.id, described.sender.address) = (self.id, status.address.to_string());
        (described.protocol, described.command) = (status.protocol.to_owned(), status.command.to_owned());
        (described.age_s, described.idle_s) = (self.began.elapsed().as_secs(), status.active_at.elapsed().as_secs());
        described.waits_for = WAITS[usize::from(self.waits_for.load(Relaxed))].to_owned();
        described
    }

    pub(crate) fn close(&self) {
        self.closer.abort();
    }

    /// Whether it has been killed.
    #[inline]
    pub fn is_closed(&self) -> bool {
        self.closer.is_aborted()
    }
}

/// Keeps a connection in a journal's list until it is dropped.
#[derive(Debug)]
pub(crate) struct Listed {
    pub(crate) journal: Arc<Journal>,
    id: u64,
}

impl Listed {
    pub(crate) fn new(journal: &Arc<Journal>, connection: &Arc<Connection>) -> Self {
        journal.connections.lock().insert(connection.id, connection.clone());
        Self { journal: journal.clone(), id: connection.id }
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.journal.connections.lock().remove(&self.id);
    }
}
