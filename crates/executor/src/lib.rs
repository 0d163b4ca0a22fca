//! Runs tenants' writes and Redis commands on a cluster. It knows no connection.
//!
//! A connection passes each [`Operation`] to [`Executor::submit`], which owns its attempts, deadlines and receipts. Commands
//! that write, scripts and transactions are [`Steps`]. The writes of HTTP take the same way (`single.rs`):
//!
//! 1. An attempt is a [`Request`]. It waits as a *job* in the queue of its scope and store (`queues.rs`).
//! 2. One *worker* serves each queue that has jobs. On a follower it forwards them to the leader's queue (`forward.rs`).
//! 3. On the leader it takes a linearizable view, and runs the waiting jobs back to back in one *batch*. Each sees the
//!    writes of those before it (`batch.rs`).
//! 4. The batch's writes go into the log as one atomic command, on the condition that the keys it read are unchanged.
//!    No reply leaves before that command is applied (`commit.rs`). Jobs that arrive meanwhile form the next batch, which
//!    may run and commit at once (`chain.rs`). A batch that reads nothing needs no view and no condition (`blind.rs`).
//! 5. If a write from elsewhere has changed one of those keys, nothing is applied. The worker then holds back the scope's other
//!    writes, and runs the batch again (`worker/transactions.rs`).
//!
//! So a busy key takes many commands in each round through the log, in their order of arrival at the leader. Only the
//! view and the conditions make a batch correct, and any node may run one. A follower does so while its leader is
//! silent, and for the few requests that `forward` does not send.
//!
//! A client that waits for an element is [`Blocked`] on its own node. A batch that adds elements takes the pops into its
//! commit (`summons.rs`). A script that only reads needs no queue (`trial.rs`).

// Proving that the futures are `Send` descends through the service into the types of Raft.
#![recursion_limit = "256"]

use std::{
    cell::RefCell,
    pin::pin,
    sync::{Arc, atomic::AtomicU64},
};

use commands::{Caches, ErrorKind};
use fair::Threads;
use parking_lot::Mutex;
use platform::allocator::Meter;
use service::{
    Service,
    admission::callers::{KeyExpiry, KnownCaller},
    ledger::{Held, Pool, Reservation, Resource, ScopeInFlight},
};

pub use self::{
    blocked::Blocked,
    context::{Context, PIPELINE_GAP},
    error::{Class, Error, Obstacle, is_failed_condition},
    operations::{Flush, Writes},
    request::{Ended, Progress, Request, Response},
    scripts::Found,
    single::Requester,
    steps::Steps,
    submit::{Attempt, Attempted, Client, Operation, Patience, Policy, Time},
    summons::Summons,
};

mod announcer;
mod batch;
mod blind;
mod blocked;
mod chain;
mod commit;
mod context;
pub mod deadlines;
mod error;
mod figures;
#[cfg(test)]
mod format_tests;
mod forward;
mod hosting;
mod intake;
mod job;
mod lists;
mod mailbox;
mod operations;
mod queues;
mod receipts;
mod redirects;
mod request;
mod scripts;
mod single;
mod steps;
mod submit;
mod summons;
#[cfg(test)]
mod tests;
mod trial;
mod views;
mod wait_queues;
mod wire;
mod worker;

/// Replies up to this size, in bytes, need no reservation. They count as part of the connection's fixed overhead.
const SMALL_REPLY_BYTES: usize = 64 * 1024;

/// The executor of one node. It is also the [`Host`](commands::Host) of all commands that run there.
pub struct Executor {
    service: Arc<Service>,
    /// The subscribers of this node.
    pub hubs: pubsub::Hubs,
    info: figures::Info,
    producers: Arc<Mutex<receipts::Producers>>,
    /// The threads that execute the commands of other nodes' clients.
    threads: Threads,
    caches: Caches,
    queues: queues::Queues,
    /// Names the next [link](state::link). It starts at a random number.
    next_token: AtomicU64,
    routes: redirects::Routes,
    wait_queues: wait_queues::WaitQueues,
}

impl Executor {
    /// Creates the executor of a node. Until it is dropped, it executes the commands that other nodes forward, on `threads`.
    pub fn new(service: Arc<Service>, threads: Threads) -> Arc<Self> {
        let caches = Caches::new(2 * service.in_flight.work_bytes.share_max(), service.env.random_u64());
        let info = figures::Info::new(service.env.random_u64());
        let (inbox, (hubs, producers, queues, wait_queues)) = (service.peer_service().open_inbox(), Default::default());
        let executor = Arc::new(Self {
            next_token: service.env.random_u64().into(),
            service,
            hubs,
            info,
            producers,
            threads,
            caches,
            queues,
            routes: redirects::Routes::default(),
            wait_queues,
        });
        let announcing = announcer::run(Arc::downgrade(&executor), executor.hubs.changes.clone());
        let serving = intake::serve_peers(Arc::downgrade(&executor), inbox);
        tokio::spawn(async { _ = futures_util::future::select(pin!(serving), pin!(announcing)).await });
        executor
    }

    /// Checks that a caller's API key is still valid, and updates it. Without a lease that cannot be checked, so commands that use
    /// keys check it again.
    ///
    /// # Errors
    /// If the API key has ended, or its tenant is not served here.
    pub fn check_caller(&self, caller: &mut Arc<KnownCaller>) -> Result<(), Error> {
        if self.service.callers.is_current(caller) {
            return Ok(());
        }
        match self.service.callers.renew(caller) {
            Ok(()) | Err(service::Error::NoLeader) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// The [allowance](commands::Allowance) of a caller's transactions. It reserves in `held` what this thread allocates from now on, and stops them
    /// when the API key ends. Their request holds `request_bytes` of the same pool.
    ///
    /// Any buffer can double between two checks. So while more is to come, it reserves twice the allocations if that much is free.
    pub fn allowance<'a>(
        &'a self,
        caller: &'a Arc<KnownCaller>,
        held: &'a RefCell<Held>,
        request_bytes: usize,
    ) -> impl Fn(usize) -> Result<(), commands::Error> {
        let (meter, held_bytes) = (Meter::start(), held.borrow().bytes());
        move |next_bytes| {
            let allocated = meter.bytes();
            let bytes = held_bytes.saturating_add_signed(allocated) + next_bytes;
            let allocated = allocated.max(0).cast_unsigned();
            let spare_bytes = if next_bytes == 0 { 0 } else { allocated.saturating_sub(next_bytes) };
            if let Err(service::Error::Unauthorized) =
                self.service.callers.renew_with(&mut caller.clone(), KeyExpiry::Checked)
            {
                return Err(commands::Error::new(ErrorKind::NoAuth, "Authentication required."));
            }
            let (pool, scope) = (&self.service.in_flight.work_bytes, caller.scope_in_flight());
            let resize = |bytes| held.borrow_mut().resize(pool, scope, bytes);
            let reserved = match self.service.in_flight.budget.has_room_to_copy(next_bytes, allocated) {
                true => resize(bytes + spare_bytes).or_else(|_| resize(bytes)),
                false => Err(service::Error::Exhausted(Resource::Memory)),
            };
            let Err(exhausted) = reserved else { return Ok(()) };
            let (kind, error) = match pool.check_fit(scope, request_bytes + bytes) {
                Ok(()) => (
                    ErrorKind::LacksMemory {
                        is_budget: matches!(exhausted, service::Error::Exhausted(Resource::Memory)),
                    },
                    exhausted,
                ),
                Err(too_large) => (ErrorKind::Stopped, too_large),
            };
            Err(commands::Error { kind, text: error::describe_service(&error).1 })
        }
    }
}

/// Counts a large reply as in flight, until the reservation is dropped.
///
/// # Errors
/// If the node or the tenant has too many unread replies.
pub fn reserve_reply(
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
