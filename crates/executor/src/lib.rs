//! Runs Redis commands on a cluster: scripts, transactions, mixed pipelines, and every other command that both reads and
//! writes. It knows no connection.
//!
//! 1. A connection submits a [`Request`]. It waits as a *job* in the queue of its scope and store (`queues.rs`).
//! 2. One *worker* serves each queue that has jobs. On a follower it forwards them to the leader's queue (`forward.rs`).
//! 3. On the leader it takes a linearizable view, and runs the waiting jobs back to back in one *batch*. Each sees the
//!    writes of those before it (`batch.rs`).
//! 4. The batch's writes go into the log as one atomic command, on the condition that the keys it read are unchanged.
//!    No reply leaves before that command is applied (`commit.rs`). Jobs that arrive meanwhile form the next batch, which
//!    may already run (`ahead.rs`).
//! 5. If a plain write has changed one of those keys, nothing is applied. The worker then holds back the scope's other
//!    writes, and runs the batch again (`worker.rs`).
//!
//! So a busy key takes many commands in each round through the log, in their order of arrival at the leader. Only the
//! view and the conditions make a batch correct, and any node may run one. A follower does so while the cluster is below
//! feature level 6, while its leader is silent, and for a request that is too large to forward.
//!
//! A request with an idempotency key leaves receipts (`receipts.rs`). A client that waits for an element is [`Blocked`] on its own node.
//! [`Retry`] is the one rule for trying again.

use std::{cell::RefCell, sync::Arc};

use commands::{Caches, ErrorKind, Figures};
use host::listen::Threads;
use service::{
    Service,
    admission::callers::{KeyExpiry, KnownCaller},
    ledger::{Held, Pool, Reservation, ScopeInFlight},
};
use state::ids::ScopeId;

pub use self::{
    blocked::Blocked,
    error::{Error, is_failed_condition},
    forward::{PeerMessage, Trailer, encode, encode_responses},
    request::{Failure, Progress, Request, Response, Timing},
    retry::{PAUSE, Retry},
};

mod ahead;
mod batch;
mod blocked;
mod commit;
pub mod deadlines;
mod error;
mod forward;
mod job;
mod node;
mod queues;
mod receipts;
mod request;
mod retry;
mod submit;
#[cfg(test)]
mod tests;
mod views;
mod wait_queues;
mod worker;

/// Replies up to this size, in bytes, need no reservation. They count as part of the connection's fixed overhead.
const SMALL_REPLY_BYTES: usize = 64 * 1024;

/// The executor of one node. It is also the [`Host`](commands::Host) of all commands that run there.
pub struct Executor {
    service: Arc<Service>,
    clients: Arc<dyn Clients>,
    /// The threads that execute the commands of other nodes' clients.
    threads: Threads,
    caches: Caches,
    queues: queues::Queues,
    wait_queues: wait_queues::WaitQueues,
}

/// What commands ask about the clients of this node. Each method is that of [`Host`](commands::Host).
#[expect(missing_docs, reason = "see the host")]
pub trait Clients: Send + Sync {
    fn receivers(&self, scope: ScopeId, channel: &[u8]) -> usize;
    fn figures(&self, scope: ScopeId, counts_expiring: bool) -> Result<Figures, service::Error>;
}

impl Executor {
    /// Creates the executor of a node. It executes the commands that other nodes forward on `threads`.
    pub fn new(service: Arc<Service>, clients: Arc<dyn Clients>, threads: Threads) -> Arc<Self> {
        let (caches, (queues, wait_queues)) = (Caches::new(service.env.random_u64()), Default::default());
        Arc::new(Self { service, clients, threads, caches, queues, wait_queues })
    }

    /// The [allowance](commands::Allowance) of a caller's transactions. It keeps their memory reserved in `held`, and stops them
    /// when the API key ends. Their request holds `request_bytes` of the same pool.
    pub fn allowance<'a>(
        &'a self,
        caller: &'a Arc<KnownCaller>,
        held: &'a RefCell<Held>,
        request_bytes: usize,
    ) -> impl Fn(usize) -> Result<(), commands::Error> {
        move |bytes| {
            if let Err(service::Error::Unauthorized) =
                self.service.callers.renew_with(&mut caller.clone(), KeyExpiry::Checked)
            {
                return Err(commands::Error::new(ErrorKind::NoAuth, "Authentication required."));
            }
            let (pool, scope) = (&self.service.in_flight.work_bytes, caller.scope_in_flight());
            let Err(exhausted) = held.borrow_mut().resize(pool, scope, bytes) else { return Ok(()) };
            let (kind, error) = match pool.check_fit(scope, request_bytes + bytes) {
                Ok(()) => (ErrorKind::Overloaded, exhausted),
                Err(too_large) => (ErrorKind::Stopped, too_large),
            };
            Err(commands::Error { kind, text: error::describe_service(&error).1 })
        }
    }

    /// Counts a large reply as in flight, until the reservation is dropped.
    ///
    /// # Errors
    /// If the node or the tenant has too many unread replies.
    pub fn reserve_reply(
        &self,
        scope: Option<&Arc<ScopeInFlight>>,
        bytes: usize,
    ) -> Result<Option<Reservation>, Error> {
        reserve_reply(&self.service.in_flight.answer_bytes, scope, bytes)
    }
}

fn reserve_reply(
    pool: &Arc<Pool>,
    scope: Option<&Arc<ScopeInFlight>>,
    bytes: usize,
) -> Result<Option<Reservation>, Error> {
    if bytes <= SMALL_REPLY_BYTES {
        return Ok(None);
    }
    let mut reserved = Reservation::new(pool, scope.cloned());
    reserved.add(bytes)?;
    Ok(Some(reserved))
}
