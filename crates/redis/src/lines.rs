//! The order in which blocked clients are served.
//!
//! A waiter keeps the [`Ticket`] of its arrival, and stands in one *line* for each of its keys. It may pop only if the
//! key has more elements than there are waiters before it. A follower's lines hold its own clients, and decide which of
//! them make an attempt. The leader's lines hold the waiters of all nodes, because it runs every attempt.
//!
//! Lines decide only the order, and are not replicated. Nobody tells the leader that a follower's client has gone. So a
//! waiter that has an element waiting loses its place unless it comes for it within [`GRACE`]. If it comes later, or after
//! a change of leader, its ticket gives it the same place again.

use std::{
    collections::{BTreeMap, HashMap},
    hash::{BuildHasher, RandomState},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use state::ids::{Keyspace, ScopeId};
use tokio::time::Instant;

/// How long an element is kept for the waiter whose turn it is.
pub(super) const GRACE: Duration = Duration::from_millis(100);
/// The longest that a place is kept without a further attempt.
pub(super) const PLACE_TIME_MAX: Duration = Duration::from_secs(60);

/// When a waiter arrived. The lower ticket is served first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Ticket {
    /// The store's time, in milliseconds.
    since_ms: u64,
    /// Orders the arrivals at one node within a millisecond.
    number: u64,
    node: u64,
}

/// A blocked client, as its attempts describe it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Waiter {
    pub(super) ticket: Ticket,
    /// How long its place is kept: until its timeout, and at most [`PLACE_TIME_MAX`].
    pub(super) wait_ms: u64,
    /// Whether it has waited already. A key of another type then counts as empty.
    pub(super) has_waited: bool,
}

/// Identifies the line of one key, by a hash that clients cannot predict.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct LineId(u64);

/// The lines of all keys on this node.
#[derive(Default)]
pub(super) struct Lines {
    hasher: RandomState,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Each line has the time at which each of its places ends.
    lines: HashMap<LineId, BTreeMap<Ticket, Instant>>,
    tickets: u64,
    /// The places that were taken since the last sweep, and those that it left.
    places_added: usize,
    places_kept: usize,
}

impl Lines {
    pub(super) fn id(&self, scope: ScopeId, store: Keyspace, key: &[u8]) -> LineId {
        LineId(self.hasher.hash_one((scope, store, key)))
    }

    /// The ticket of a client that arrives at this node now.
    pub(super) fn ticket(&self, now_ms: u64, node: u64) -> Ticket {
        let mut state = self.lock();
        state.tickets += 1;
        Ticket { since_ms: now_ms, number: state.tickets, node }
    }

    /// Takes or renews the waiter's place. Returns whether one of the key's `length` elements is for this waiter.
    pub(super) fn is_turn(&self, line: LineId, waiter: Waiter, length: u64) -> bool {
        let (now, mut state) = (Instant::now(), self.lock());
        state.sweep(now);
        let line = state.lines.entry(line).or_default();
        line.insert(waiter.ticket, now + Duration::from_millis(waiter.wait_ms).min(PLACE_TIME_MAX));
        // Where one waiter has gone, a whole node's may have. So each lost place puts two more on notice.
        let (mut ahead, mut lost) = (0, Vec::new());
        for (ticket, until) in line.range_mut(..waiter.ticket) {
            if ahead >= length + 2 * lost.len() as u64 {
                break;
            }
            if *until <= now {
                lost.push(*ticket);
            } else {
                *until = (*until).min(now + GRACE);
                ahead += 1;
            }
        }
        for ticket in lost {
            line.remove(&ticket);
        }
        ahead < length
    }

    /// Gives up the waiter's places.
    pub(super) fn leave(&self, lines: impl Iterator<Item = LineId>, ticket: Ticket) {
        let all = &mut self.lock().lines;
        for id in lines {
            if all.get_mut(&id).is_some_and(|line| line.remove(&ticket).is_some() && line.is_empty()) {
                all.remove(&id);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Drops the places that have ended, so rarely that the cost is amortized.
    fn sweep(&mut self, now: Instant) {
        self.places_added += 1;
        if self.places_added > self.places_kept.max(1_024) {
            self.lines.retain(|_, line| {
                line.retain(|_, until| *until > now);
                !line.is_empty()
            });
            (self.places_added, self.places_kept) = (0, self.lines.values().map(BTreeMap::len).sum());
        }
    }
}
