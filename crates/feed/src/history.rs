//! The latest changes of one scope in one store.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use parking_lot::{Mutex, MutexGuard};
use state::changes::{Change, Effect};
use tokio::time::Instant;

use crate::{
    LARGE_BYTES, Prefixes, SCOPE_BYTES_MAX,
    ranks::{Rank, Ranks},
    waiters::{Waiter, Waiters, wake},
};

/// The memory of a change beside its key and value: its place in the ring, which may be half empty, and its allocations.
const CHANGE_OVERHEAD_BYTES: usize = 2 * size_of::<Change>() + 64;

/// So many changes are applied to a rank under the ring's lock, for which the state machine may wait.
const CHANGES_PER_LOCK: usize = 1_024;

/// A scope's changes since some revision, without a gap.
pub struct History {
    ring: Mutex<Ring>,
    bytes: AtomicUsize,
    pub(crate) cursors: AtomicUsize,
    /// The keys whose watchers need whole values.
    pub prefixes: Prefixes,
    /// The places of the keys with which pages have ended.
    pub ranks: Ranks,
}

pub(crate) struct Ring {
    changes: VecDeque<Change>,
    /// The revision before the first change. `None` until it is known.
    start: Option<u64>,
    /// The room for two changes of the largest size so far, if that is large.
    extra_bytes: usize,
    renewed_at: Instant,
    pub(crate) waiters: Waiters,
}

impl Default for History {
    fn default() -> Self {
        let ring = Ring {
            changes: VecDeque::new(),
            start: None,
            extra_bytes: 0,
            renewed_at: Instant::now(),
            waiters: Waiters::default(),
        };
        Self {
            ring: Mutex::new(ring),
            bytes: AtomicUsize::new(0),
            cursors: AtomicUsize::new(0),
            prefixes: Prefixes::default(),
            ranks: Ranks::default(),
        }
    }
}

impl History {
    /// Whether a watcher on this node reads the history.
    pub fn has_cursors(&self) -> bool {
        self.cursors.load(Relaxed) > 0
    }

    /// Up to `count_max` changes after `revision`. `None` if the history no longer has the first of them.
    pub fn changes_after(&self, revision: u64, count_max: usize) -> Option<Vec<Change>> {
        Some(self.ring().after(revision)?.take(count_max).cloned().collect())
    }

    /// The same rank at a later revision. `None` if the history lacks a change up to there.
    pub fn update_rank(&self, mut rank: Rank, revision: u64) -> Option<Rank> {
        while rank.revision < revision {
            let (before, ring) = (rank.revision, self.ring());
            let changes = ring.after(before)?.take_while(|change| change.revision <= revision);
            changes.take(CHANGES_PER_LOCK).for_each(|change| rank.apply(change));
            (rank.revision > before).then_some(())?;
        }
        Some(rank)
    }

    /// Whether the transaction that has made this revision has been published.
    pub fn has_reached(&self, revision: u64) -> bool {
        self.ring().last() >= Some(revision)
    }

    pub(crate) fn ring(&self) -> MutexGuard<'_, Ring> {
        self.ring.lock()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// Notes that the history is needed. Returns whether it has begun.
    pub(crate) fn renew(&self) -> bool {
        let mut ring = self.ring();
        ring.renewed_at = Instant::now();
        ring.start.is_some()
    }

    pub(crate) fn renewed_at(&self) -> Instant {
        self.ring().renewed_at
    }

    /// Begins the history at `revision`, unless a change has begun it.
    pub(crate) fn begin(&self, revision: u64) {
        self.ring().start.get_or_insert(revision);
    }

    /// Adds the changes of one transaction, and wakes the cursors that wait for them.
    pub(crate) fn append(&self, changes: impl Iterator<Item = Change>) {
        let (mut ring, mut woken, mut added_bytes) = (self.ring(), Vec::new(), 0);
        for change in changes {
            let (before, last) = (change.revision - 1, ring.last());
            match last {
                // The history began with a view that already had this change.
                Some(last) if before < last => continue,
                Some(last) if before == last => {}
                Some(_) | None => {
                    woken.append(&mut self.restart(&mut ring, before));
                    added_bytes = 0;
                }
            }
            ring.waiters.take_matching(change.key.as_bytes(), change.revision, &mut woken);
            added_bytes += bytes_of(&change);
            if bytes_of(&change) > LARGE_BYTES {
                ring.extra_bytes = ring.extra_bytes.max(2 * bytes_of(&change));
            }
            self.bytes.fetch_add(bytes_of(&change), Relaxed);
            ring.changes.push_back(change);
        }
        let bytes_max = added_bytes.max(SCOPE_BYTES_MAX + ring.extra_bytes);
        self.drop_oldest(&mut ring, bytes_max);
        drop(ring);
        wake(woken);
    }

    /// Continues at `revision`, without the changes up to it.
    pub(crate) fn skip_to(&self, revision: u64) {
        let mut ring = self.ring();
        if ring.last() != Some(revision) {
            let woken = self.restart(&mut ring, revision);
            drop(ring);
            wake(woken);
        }
    }

    pub(crate) fn trim(&self, bytes_max: usize) {
        self.drop_oldest(&mut self.ring(), bytes_max);
    }

    /// Empties the history, which then begins at `revision`. Any waiting cursor may have missed a change.
    fn restart(&self, ring: &mut Ring, revision: u64) -> Vec<Arc<Waiter>> {
        let woken = ring.waiters.take_all(ring.last().map_or(0, |last| last + 1));
        (ring.changes, ring.start) = (VecDeque::new(), Some(revision));
        self.bytes.store(0, Relaxed);
        woken
    }

    fn drop_oldest(&self, ring: &mut Ring, bytes_max: usize) {
        while self.bytes() > bytes_max
            && let Some(oldest) = ring.changes.pop_front()
        {
            ring.start = Some(oldest.revision);
            self.bytes.fetch_sub(bytes_of(&oldest), Relaxed);
        }
        // A few large changes may have replaced many small ones, whose places no change accounts for.
        let length = ring.changes.len();
        if ring.changes.capacity() > 4 * length {
            ring.changes.shrink_to(2 * length);
        }
    }
}

impl Ring {
    /// The revision of the newest change, or else the start.
    pub(crate) fn last(&self) -> Option<u64> {
        self.start.map(|start| start + self.changes.len() as u64)
    }

    /// The changes after `revision`. `None` if some of them are no longer here.
    pub(crate) fn after(&self, revision: u64) -> Option<impl Iterator<Item = &Change>> {
        let skipped = usize::try_from(revision.checked_sub(self.start?)?).unwrap_or(usize::MAX);
        Some(self.changes.range(skipped.min(self.changes.len())..))
    }
}

pub(crate) fn bytes_of(change: &Change) -> usize {
    let value_bytes = match &change.effect {
        Effect::Set { value, .. } => value.as_bytes().len(),
        Effect::Edit { members, .. } => {
            members.as_ref().map_or(0, |names| size_of_val(&**names) + names.weight_bytes())
        }
        Effect::Patch { .. } | Effect::Touch { .. } | Effect::Delete(_) => 0,
    };
    CHANGE_OVERHEAD_BYTES + change.key.as_bytes().len() + change.events.len() + value_bytes
}
