//! A client that waits in a blocking pop. It waits on its own node, and holds no slot and no view meanwhile.
//!
//! 1. An *attempt* is the same command without the waiting, which the executor runs like any other. So an element goes to
//!    one client, and nothing is ever reserved in the log.
//! 2. If the attempt finds no element for this waiter, the waiter sleeps in the [wait queues](crate::wait_queues) of its
//!    keys. The first sleeper follows a key in the node's feed, as a watcher does.
//! 3. A waiter that is woken reads the lengths of its keys from the node's replica. It makes the next attempt only if an
//!    element is for it.
//! 4. A follower's attempt in the Value Store leaves a [receipt](crate::receipts) if it takes an element. If the leader fails
//!    before it replies, the follower repeats the attempt, and so gets that element.

use std::{future::pending, mem, sync::Arc, time::Duration};

use commands::{BlockingPop, Database, QueueName, Sizes, Waiter};
use feed::{Cursor, Feed, Filter};
use futures_util::future::select_all;
use service::{Consistency, StreamSignal, admission::callers::KnownCaller};
use state::{
    collection::Source,
    ids::{ScopeId, Store},
    kv::Key,
};
use timing::{OUTAGE_TIME_MAX, QUEUE_ENTRY_TIME_MAX, WAITER_GRACE};
use tokio::time::{Instant, sleep_until};

use crate::{Executor, deadlines, error::Error, summons::Summons, wait_queues::WaitQueueId};

/// How long an idle waiter waits for proof that its node reaches the leader.
const CONFIRM_TIME_MAX: Duration = Duration::from_secs(1);

/// A blocked client. Dropping it removes its entries from this node's wait queues.
pub struct Blocked<'a> {
    executor: &'a Executor,
    store: Store,
    scope: ScopeId,
    pop: &'a BlockingPop<'a>,
    keys: Vec<Key>,
    queues: Arc<[WaitQueueId]>,
    waiter: Waiter,
    /// The client's timeout.
    pub until: Option<Instant>,
    /// When an attempt must renew the waiter's entries on the leader.
    renew_at: Instant,
    /// Whether the next attempt is only such a renewal, because this node has seen no element for the waiter.
    is_idle: bool,
    /// Whether the last attempt has missed an element that this node had seen. A replica that lags, or a queue that
    /// differs from the leader's, would repeat such attempts without a pause.
    has_missed: bool,
    /// Whether the next attempt is for an element that this client has not seen itself.
    was_summoned: bool,
    /// The summons that the next attempt answers.
    pub summons: Option<Summons>,
    following: Option<Following>,
    signal: StreamSignal,
}

/// The cursors of the keys whose first sleeper a client is.
struct Following {
    /// The positions of those keys.
    firsts: Vec<usize>,
    feed: Arc<Feed>,
    cursors: Vec<Cursor>,
}

/// What a node's replica says about a waiter's keys.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Found {
    Nothing,
    /// Elements for waiters before this one, who may have gone.
    ForOthers,
    ForThis,
}

impl Executor {
    /// Checks the rule for blocked clients, which holds for watchers and subscribers too.
    ///
    /// # Errors
    /// If the node is stopping, or has lost touch with the store.
    pub fn check_may_block(&self, store: Store) -> Result<(), Error> {
        if *self.service.stream_signal().borrow() {
            return Err(service::Error::NoLeader.into());
        }
        Ok(self.service.check_may_wait(store)?)
    }
}

impl<'a> Blocked<'a> {
    /// A client that arrives now.
    ///
    /// # Errors
    /// If a key is invalid, or the store is not running.
    pub fn new(
        executor: &'a Executor,
        database: Database,
        caller: &KnownCaller,
        pop: &'a BlockingPop<'a>,
    ) -> Result<Self, Error> {
        let (scope, store, space) = (caller.scope(), database.store(), database.space());
        let (Executor { service, wait_queues, .. }, kind, now) = (executor, pop.kind(), Instant::now());
        let sizes = Sizes::of(&caller.caller.entity, service.bounds.value_bytes_max);
        let keys = fair::paced(pop.keys).map(|key| sizes.key(database, key));
        let ticket = wait_queues.ticket(service.now_ms(store)?, service.values().member().node.0);
        // All plain readers of a stream get its entries, so each has queues of its own.
        let group = pop.group();
        Ok(Self {
            executor,
            store,
            scope,
            pop,
            keys: keys.collect::<Result<_, _>>()?,
            queues: fair::paced(pop.keys)
                .map(|key| {
                    wait_queues.id(QueueName { scope, store, space, kind, key, group: group.unwrap_or_default() })
                })
                .map(|id| if group.is_some() { id } else { id.of_reader(ticket) })
                .collect(),
            waiter: Waiter { ticket, wait_ms: 0, has_waited: false },
            until: pop.timeout.and_then(|timeout| now.checked_add(timeout)),
            renew_at: now,
            is_idle: false,
            has_missed: false,
            was_summoned: false,
            summons: None,
            following: None,
            signal: service.signal_for(caller),
        })
    }

    /// The waiter for an attempt, with the time that it still waits.
    pub fn waiter(&self) -> Waiter {
        let left = self.until.map_or(QUEUE_ENTRY_TIME_MAX, |until| until.saturating_duration_since(Instant::now()));
        Waiter { wait_ms: left.min(QUEUE_ENTRY_TIME_MAX).as_millis() as u64, ..self.waiter }
    }

    /// Whether an attempt changes nothing, and so can always be repeated.
    pub fn only_reads(&self) -> bool {
        self.pop.group().is_none()
    }

    /// Prepares an attempt. One that is lost on its way has an unknown outcome. A read has none, so an idle waiter tries
    /// that first.
    ///
    /// # Errors
    /// If the leader cannot be reached.
    pub async fn confirm_leader(&self) -> Result<(), Error> {
        let (service, deadline) = (&self.executor.service, Instant::now() + CONFIRM_TIME_MAX);
        if self.is_idle
            && Box::pin(service.reader(self.store, self.scope, Consistency::Linearizable, deadline)).await.is_err()
        {
            return Err(service::Error::NoLeader.into());
        }
        Ok(())
    }

    /// Records that an attempt has found no element for this waiter.
    pub fn missed(&mut self) {
        self.has_missed = mem::replace(&mut self.waiter.has_waited, true) && !self.is_idle && !self.was_summoned;
        self.renew_at = Instant::now() + QUEUE_ENTRY_TIME_MAX - OUTAGE_TIME_MAX;
    }

    /// Sleeps until an attempt is due, or returns false at the client's timeout. It is safe to cancel.
    ///
    /// # Errors
    /// If the store is not running.
    pub async fn sleep(&mut self) -> Result<bool, Error> {
        let queues = self.queues.clone();
        let sleeper = self.executor.wait_queues.sleep(&queues, self.waiter.ticket);
        while self.until.is_none_or(|until| Instant::now() < until) {
            self.summons = sleeper.take_summons();
            self.was_summoned = self.summons.is_some();
            if self.was_summoned {
                self.is_idle = false;
                return Ok(true);
            }
            let found = if mem::take(&mut self.has_missed) {
                Found::ForOthers
            } else {
                self.follow(sleeper.firsts()).await?;
                self.read_lengths()?
            };
            self.is_idle = found != Found::ForThis;
            if found == Found::ForThis || Instant::now() >= self.renew_at {
                self.summons = sleeper.take_summons();
                return Ok(true);
            }
            let read_at = if found == Found::ForOthers { Instant::now() + WAITER_GRACE / 4 } else { self.renew_at };
            let cursors = self.following.iter().flat_map(|following| &following.cursors);
            let changes: Vec<_> = fair::paced(cursors).map(|cursor| Box::pin(cursor.changed())).collect();
            tokio::select! {
                biased;
                // An API key or a right may have ended, or the node's lease. An attempt finds out.
                _ = self.signal.changed() => return Ok(true),
                () = async { if changes.is_empty() { pending().await } else { select_all(changes).await.0 } } => {}
                () = sleeper.promoted() => {}
                () = sleep_until(self.until.map_or(read_at, |until| until.min(read_at))) => {}
            }
        }
        Ok(false)
    }

    /// Follows exactly the keys at these positions, so that any later change of them wakes a cursor.
    async fn follow(&mut self, firsts: Vec<usize>) -> Result<(), Error> {
        let service = &self.executor.service;
        self.following.take_if(|following| following.firsts != firsts);
        while !firsts.is_empty()
            && !self.following.as_mut().is_some_and(|Following { feed, cursors, .. }| {
                service.has_feed(self.store, feed) && cursors.iter_mut().all(catch_up)
            })
        {
            let filters: Vec<_> =
                fair::paced(&firsts).map(|at| Filter::Exact(self.keys[*at].as_bytes().into())).collect();
            let (feed, cursors) = service.follow_locally((self.store, self.scope), fair::paced(filters)).await?;
            self.following = Some(Following { firsts: firsts.clone(), feed, cursors });
        }
        Ok(())
    }

    fn read_lengths(&self) -> Result<Found, Error> {
        let reader = self.executor.service.local_reader(self.store).ok_or(service::Error::NoLeader)?;
        let mut found = Found::Nothing;
        let work = deadlines::work(Instant::now() + CONFIRM_TIME_MAX, Some(deadlines::READ_OVERTIME), &|_| Ok(()));
        let source = Source::new(reader.rows(), self.scope, &work)?;
        for ((at, key), queue) in fair::paced(self.keys.iter().enumerate()).zip(&*self.queues) {
            let length = self.pop.available((at, key), reader.get(self.scope, key)?.as_ref(), source, &work);
            found = found.max(match self.executor.wait_queues.is_next(*queue, self.waiter(), length) {
                true => {
                    if length > 1 && !self.only_reads() && found != Found::ForThis {
                        self.executor.wait_queues.summon(*queue, false, length, &Summons::default());
                    }
                    Found::ForThis
                }
                false if length > 0 => Found::ForOthers,
                false => Found::Nothing,
            });
        }
        Ok(found)
    }
}

/// Moves a cursor past all changes. Returns false if it has fallen too far behind.
fn catch_up(cursor: &mut Cursor) -> bool {
    loop {
        match cursor.read(usize::MAX) {
            Ok(_) if cursor.up_to_date().is_some() => return true,
            Ok(_) => {}
            Err(_) => return false,
        }
    }
}

impl Drop for Blocked<'_> {
    fn drop(&mut self) {
        self.executor.wait_queues.leave(self.queues.iter().copied(), self.waiter.ticket);
    }
}
