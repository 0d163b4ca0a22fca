//! Collects server-sent events into whole batches and snapshots, and keeps the revision from which to resume.
//!
//! The revision moves only when a [`WatchEvent`] is complete. So a new connection repeats exactly the events that
//! [`Assembly::drop_incomplete`] has dropped.

use std::collections::VecDeque;
use std::mem::take;

use serde::Deserialize;
use sse_core::MessageEvent;

use super::WatchOptions;
use super::event::{Change, ChangeKind, WatchEvent};

const MALFORMED: &str = "but an event of its stream is not InsiDB's";
pub(super) const TOO_LARGE: &str = "but a batch or a snapshot is larger than answer_bytes_max";

/// What the stream does after an event.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Continue,
    /// The stream was reset, and begins anew.
    Reconnect,
    /// The stream was reset before it had a starting point, so the reader has missed nothing more.
    Retry,
}

/// The state of a stream that outlasts its connections.
pub(super) struct Assembly {
    /// The revision up to which all changes were reported. `None` until the stream has a starting point.
    revision: Option<u64>,
    /// Whether a reset is still to be reported. It waits for the new starting point, so that a reader who then reloads its
    /// data misses no later write.
    owes_reset: bool,
    has_snapshot: bool,
    has_values: bool,
    /// The incomplete batch or snapshot.
    held: Vec<Change>,
    held_bytes: usize,
    held_bytes_max: usize,
}

/// The part of an unknown event that places it in a batch.
#[derive(Deserialize)]
struct Unknown {
    more: bool,
}

impl Assembly {
    pub(super) fn new(options: &WatchOptions, held_bytes_max: usize) -> Self {
        Self {
            revision: options.after,
            owes_reset: false,
            has_snapshot: options.has_snapshot,
            has_values: options.has_values,
            held: Vec::new(),
            held_bytes: 0,
            held_bytes_max,
        }
    }

    pub(super) fn revision(&self) -> Option<u64> {
        self.revision
    }

    pub(super) fn drop_incomplete(&mut self) {
        self.take_held();
    }

    /// Takes in one event, and appends to `ready` the events that it completes. The error says what is wrong with it.
    pub(super) fn accept(
        &mut self,
        event: &MessageEvent,
        ready: &mut VecDeque<WatchEvent>,
    ) -> Result<Step, &'static str> {
        let id = event.last_event_id.as_ref().and_then(|id| id.parse::<u64>().ok());
        let is_in_snapshot = self.has_snapshot && self.revision.is_none();
        let end_unless = |more: bool| if more { Ok(None) } else { id.map(Some).ok_or(MALFORMED) };
        // The revision of the batch, the snapshot or the sign of life that this event completes.
        let end = match (&*event.event, is_in_snapshot) {
            ("reset", _) if self.revision.is_none() => return Ok(Step::Retry),
            ("reset", _) => {
                (self.revision, self.owes_reset) = (None, true);
                return Ok(Step::Reconnect);
            }
            ("entry", true) => return self.hold(ChangeKind::Set, &event.data).map(|_| Step::Continue),
            ("live", true) => Some(id.ok_or(MALFORMED)?),
            ("set", false) => end_unless(self.hold(ChangeKind::Set, &event.data)?)?,
            ("touch", false) => end_unless(self.hold(ChangeKind::Touch, &event.data)?)?,
            ("delete", false) => end_unless(self.hold(ChangeKind::Delete, &event.data)?)?,
            ("entry" | "live", false) | ("set" | "touch" | "delete", true) => return Err(MALFORMED),
            ("alive", false) => id.filter(|_| self.held.is_empty()),
            (_, true) => None,
            // An unknown event is passed over, but it may be the last of a batch.
            (_, false) => id.filter(|id| {
                let more = serde_json::from_str::<Unknown>(&event.data).is_ok_and(|unknown| unknown.more);
                !more && self.held.last().is_some_and(|last| last.revision <= *id)
            }),
        };
        if let Some(revision) = end {
            self.revision = Some(revision);
            ready.extend(take(&mut self.owes_reset).then_some(WatchEvent::Reset));
            ready.push_back(match self.take_held() {
                entries if is_in_snapshot => WatchEvent::Snapshot { entries, revision },
                changes if changes.is_empty() => WatchEvent::Alive { revision },
                changes => WatchEvent::Changes { changes, revision },
            });
        }
        Ok(Step::Continue)
    }

    /// Holds a change back. Returns whether more of its batch follow.
    fn hold(&mut self, kind: ChangeKind, data: &str) -> Result<bool, &'static str> {
        self.held_bytes += data.len();
        if self.held_bytes > self.held_bytes_max {
            return Err(TOO_LARGE);
        }
        let change: api::watch::Change = serde_json::from_str(data).map_err(|_| MALFORMED)?;
        let more = change.more;
        let needs_value = self.has_values && kind == ChangeKind::Set;
        let change = Change::read(kind, change)
            .filter(|change| change.value.is_some() || change.collection.is_some() || !needs_value);
        self.held.push(change.ok_or(MALFORMED)?);
        Ok(more)
    }

    fn take_held(&mut self) -> Vec<Change> {
        self.held_bytes = 0;
        take(&mut self.held)
    }
}
