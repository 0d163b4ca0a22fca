//! The order in which blocked clients are served, and which of them is woken.
//!
//! **Order.** A waiter keeps the [`Ticket`] of its arrival, and has an entry in one *wait queue* for each of its keys. It
//! may pop only if the key has more elements than there are entries before its own. A follower's queues hold its own
//! clients, and decide which of them make an attempt. The leader's queues hold the waiters of all nodes, because it runs
//! every attempt. A pop that does not wait comes after all entries.
//!
//! The queues decide only the order, and are not replicated. Nobody tells the leader that a follower's client has gone. So
//! a waiter that has an element waiting loses its entry unless it comes for it within [`WAITER_GRACE`]. If it comes later, or
//! after a change of leader, its ticket gives it the same position again.
//!
//! **Waking.** Of the clients that sleep on this node, only the first of each queue follows the key. When it stops
//! sleeping, it wakes the next, which checks whether an element is left for it. So a push costs the same for any number of
//! waiters.

use std::{
    collections::{BTreeMap, HashMap},
    hash::{BuildHasher, RandomState},
    ops::RangeBounds,
    sync::Arc,
    time::Duration,
};

use commands::{QueueName, Ticket, Waiter};
use parking_lot::Mutex;
use timing::{QUEUE_ENTRY_TIME_MAX, WAITER_GRACE};
use tokio::{sync::Notify, time::Instant};

/// Identifies a wait queue, by a hash that clients cannot predict.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct WaitQueueId(u64);

/// The wait queues of all keys on this node.
#[derive(Default)]
pub(crate) struct WaitQueues {
    hasher: RandomState,
    state: Mutex<State>,
}

/// The time at which each entry of a queue ends.
type Entries = BTreeMap<Ticket, Instant>;

#[derive(Default)]
struct State {
    queues: HashMap<WaitQueueId, Entries>,
    /// The clients that sleep on this node.
    sleepers: HashMap<WaitQueueId, BTreeMap<Ticket, Arc<Notify>>>,
    tickets: u64,
    /// The entries that were made since the last sweep, and those that it left.
    entries_added: usize,
    entries_kept: usize,
}

impl WaitQueues {
    pub(crate) fn id(&self, QueueName { scope, store, space, kind, key, group }: QueueName<'_>) -> WaitQueueId {
        WaitQueueId(self.hasher.hash_one((scope, store, space, kind as u8, key, group)))
    }

    /// The ticket of a client that arrives at this node now.
    pub(crate) fn ticket(&self, now_ms: u64, node: u64) -> Ticket {
        let mut state = self.state.lock();
        state.tickets += 1;
        Ticket { since_ms: now_ms, number: state.tickets, node }
    }

    /// As [`commands::Host::is_next`].
    pub(crate) fn is_next(&self, id: WaitQueueId, waiter: Waiter, length: u64) -> bool {
        let (now, mut state) = (Instant::now(), self.state.lock());
        state.sweep(now);
        let entries = state.queues.entry(id).or_default();
        entries.insert(waiter.ticket, now + Duration::from_millis(waiter.wait_ms).min(QUEUE_ENTRY_TIME_MAX));
        give_notice(entries, ..waiter.ticket, length, now) < length
    }

    /// As [`commands::Host::has_waiters`].
    pub(crate) fn has_waiters(&self, id: WaitQueueId, length: u64) -> bool {
        self.state
            .lock()
            .queues
            .get_mut(&id)
            .is_some_and(|entries| give_notice(entries, .., length, Instant::now()) > 0)
    }

    /// Removes the waiter's entries.
    pub(crate) fn leave(&self, ids: impl IntoIterator<Item = WaitQueueId>, ticket: Ticket) {
        let queues = &mut self.state.lock().queues;
        for id in ids {
            if queues.get_mut(&id).is_some_and(|entries| entries.remove(&ticket).is_some() && entries.is_empty()) {
                queues.remove(&id);
            }
        }
    }

    /// Lists a client of this node as asleep, until the result is dropped.
    pub(crate) fn sleep<'a>(&'a self, ids: &'a [WaitQueueId], ticket: Ticket) -> Sleeper<'a> {
        let (notify, sleepers) = (Arc::new(Notify::new()), &mut self.state.lock().sleepers);
        for id in ids {
            sleepers.entry(*id).or_default().insert(ticket, notify.clone());
        }
        Sleeper { queues: self, ids, ticket, notify }
    }
}

/// Starts the grace period of the first waiters in a range, for whom the key's `length` elements are kept. Returns their
/// number.
fn give_notice(entries: &mut Entries, range: impl RangeBounds<Ticket>, length: u64, now: Instant) -> u64 {
    // Where one waiter has gone, a whole node's may have. So each lost entry puts two more on notice.
    let (mut noticed, mut lost) = (0, Vec::new());
    for (ticket, until) in entries.range_mut(range) {
        if noticed >= length.saturating_add(2 * lost.len() as u64) {
            break;
        }
        if *until <= now {
            lost.push(*ticket);
        } else {
            *until = (*until).min(now + WAITER_GRACE);
            noticed += 1;
        }
    }
    for ticket in lost {
        entries.remove(&ticket);
    }
    noticed
}

impl State {
    /// Drops the entries that have ended, so rarely that the cost is amortized.
    fn sweep(&mut self, now: Instant) {
        self.entries_added += 1;
        if self.entries_added > self.entries_kept.max(1_024) {
            self.queues.retain(|_, entries| {
                entries.retain(|_, until| *until > now);
                !entries.is_empty()
            });
            (self.entries_added, self.entries_kept) = (0, self.queues.values().map(BTreeMap::len).sum());
        }
    }
}

/// A client that sleeps on this node.
pub(crate) struct Sleeper<'a> {
    queues: &'a WaitQueues,
    ids: &'a [WaitQueueId],
    ticket: Ticket,
    notify: Arc<Notify>,
}

impl Sleeper<'_> {
    /// The positions of the keys that this client must follow, because it is their first sleeper.
    pub(crate) fn firsts(&self) -> Vec<usize> {
        let sleepers = &self.queues.state.lock().sleepers;
        let is_first = |at: &usize| sleepers[&self.ids[*at]].keys().next() == Some(&self.ticket);
        (0..self.ids.len()).filter(is_first).collect()
    }

    /// Waits until this client has become the first sleeper of a queue.
    pub(crate) async fn promoted(&self) {
        self.notify.notified().await;
    }
}

impl Drop for Sleeper<'_> {
    fn drop(&mut self) {
        let all = &mut self.queues.state.lock().sleepers;
        for id in self.ids {
            let Some(sleepers) = all.get_mut(id) else { continue };
            sleepers.remove(&self.ticket);
            match sleepers.first_key_value() {
                Some((first, notify)) if *first > self.ticket => notify.notify_one(),
                Some(_) => {}
                None => drop(all.remove(id)),
            }
        }
    }
}
