//! One watcher's place in a history.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use state::changes::Change;
use state::space::Space;

use crate::{Filter, History, history::bytes_of, waiters::Waiter};

/// One read holds the history's lock for at most this many changes.
const SCANNED_MAX: usize = 1_024;

/// A change that a cursor has selected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The change.
    pub change: Change,
    /// The revision from which to resume after this event. Inside a batch it is the revision before the batch.
    pub id: u64,
    /// Whether further events of the same batch follow.
    pub more: bool,
}

/// The history no longer has a change that the cursor may need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reset;

/// The changes that a cursor reads, among those of the names that it follows.
#[derive(Clone, Copy, Debug)]
pub struct Selection {
    /// The space of their keys.
    pub space: Space,
    /// Whether they need not be [plain](Change::is_plain).
    pub has_all_types: bool,
}

impl Selection {
    fn has(self, change: &Change) -> bool {
        change.key.space() == self.space && (self.has_all_types || change.is_plain())
    }
}

/// Reads the changes of some keys, each once and in order.
pub struct Cursor {
    history: Arc<History>,
    filter: Filter,
    /// `None` selects all.
    selection: Option<Selection>,
    /// The revision at which the cursor began.
    began_at: u64,
    /// The revision up to which it has examined the changes.
    revision: u64,
    /// The last matching change, while its batch may have another.
    held: Option<Change>,
    /// Set while the cursor has examined all changes, and none has matched since.
    waiter: Option<Arc<Waiter>>,
}

impl Cursor {
    /// A cursor for the changes after `revision`.
    pub fn new(history: Arc<History>, filter: Filter, revision: u64) -> Self {
        history.cursors.fetch_add(1, Relaxed);
        Self { history, filter, selection: None, began_at: revision, revision, held: None, waiter: None }
    }

    /// Reads only these changes from now on.
    pub fn select(&mut self, selection: Selection) {
        self.selection = Some(selection);
    }

    /// Returns the next events, and stops once they have `bytes_max`. There may be none, although the cursor is not
    /// [up to date](Cursor::up_to_date). With a `bytes_max` of 0, it only moves past the changes of other keys.
    ///
    /// # Errors
    /// If it may have missed a change. It stays useless then.
    pub fn read(&mut self, bytes_max: usize) -> Result<Vec<Event>, Reset> {
        let mut ring = self.history.ring();
        let last = ring.last().ok_or(Reset)?;
        if let Some(waiter) = &self.waiter {
            // The changes in between did not match, so it does not matter whether the history still has them.
            let matched = waiter.revision.get();
            self.revision = self.revision.max(matched.map_or(last, |matched| matched.saturating_sub(1)));
            if matched.is_none() {
                return Ok(Vec::new());
            }
            self.waiter = None;
        }
        let (mut events, mut bytes) = (Vec::new(), 0);
        for change in ring.after(self.revision).ok_or(Reset)?.take(SCANNED_MAX) {
            if self.filter.matches(change.key.as_bytes()) && self.selection.is_none_or(|it| it.has(change)) {
                if bytes >= bytes_max {
                    break;
                }
                bytes += bytes_of(change);
                let id = change.before_batch.max(self.began_at);
                events.extend(self.held.replace(change.clone()).map(|change| Event { change, id, more: true }));
            }
            if change.ends_batch {
                events.extend(self.held.take().map(|held| Event { change: held, id: change.revision, more: false }));
            }
            self.revision = change.revision;
        }
        if self.revision >= last {
            self.waiter = Some(ring.waiters.join(&self.filter));
        }
        Ok(events)
    }

    /// The revision up to which all events were read, if the last read has reached the end of the history.
    pub fn up_to_date(&self) -> Option<u64> {
        self.waiter.is_some().then_some(self.revision)
    }

    /// Waits until a read may find an event. It is safe to cancel.
    pub async fn changed(&self) {
        let Some(waiter) = &self.waiter else { return tokio::task::yield_now().await };
        let notified = waiter.notify.notified();
        if waiter.revision.get().is_none() {
            notified.await;
        }
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        self.history.renew();
        self.history.cursors.fetch_sub(1, Relaxed);
        if let Some(waiter) = self.waiter.take() {
            self.history.ring().waiters.leave(&self.filter, waiter);
        }
    }
}
