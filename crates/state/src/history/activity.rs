//! A tenant's writes by minute, and the events that an operator may want to go back before. They are kept in the state, so that
//! listing a week of them reads nothing from the archive.

use std::{collections::BTreeMap, mem::discriminant};

use serde::{Deserialize, Serialize};

use super::Point;

/// The milliseconds of a minute.
pub const MINUTE_MS: u64 = 60_000;
/// The milliseconds of an hour.
pub const HOUR_MS: u64 = 60 * MINUTE_MS;
/// So many deletes in a second are an event.
pub const LARGE_DELETE_KEYS: usize = 100;
/// The most events of one kind in an hour.
const EVENTS_MAX: usize = 60;
/// Deletes or flushes with shorter pauses between them are one event.
pub const PAUSE_MS: u64 = 2_000;

/// One hour of one tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activity {
    /// The hours since the Unix epoch.
    pub unix_hour: u64,
    /// The counts of the hour's minutes that have any.
    pub minutes: BTreeMap<u8, Counts>,
    /// The events, oldest first.
    pub events: Vec<Event>,
    /// The number of further events.
    pub events_omitted: u64,
}

/// The writes that reached the log, also those that were then refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// All writes.
    pub writes: u64,
    /// Those that delete a key.
    pub deletes: u64,
}

/// Something that has removed or replaced much of a tenant's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// What happened.
    pub kind: EventKind,
    /// Its first entry.
    pub at: Point,
    /// The time of its last entry.
    pub until_ms: u64,
    /// The deleted keys of an [`EventKind::Delete`].
    pub keys: u64,
}

/// The kind of an [`Event`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventKind {
    /// The databases whose bits are set were flushed.
    Flush(u16),
    /// Many keys were deleted.
    Delete,
    /// The tenant was restored.
    Restore,
    /// The tenant has moved here.
    Arrival,
}

impl Event {
    /// Adds `next` to this event if it is the same deletion going on, or the flush of a further database. Returns whether it did.
    pub fn absorb(&mut self, next: Self) -> bool {
        self.kind = match (self.kind, next.kind) {
            _ if self.has_ended_by(next.at.time_ms) => return false,
            (EventKind::Delete, EventKind::Delete) => EventKind::Delete,
            (EventKind::Flush(earlier), EventKind::Flush(later)) if earlier & later == 0 => {
                EventKind::Flush(earlier | later)
            }
            _ => return false,
        };
        (self.until_ms, self.keys) = (next.until_ms, self.keys.saturating_add(next.keys));
        true
    }

    /// The last flush among a tenant's events, which are in order. A flush of very many keys goes on as deletes, after which `FLUSHALL` comes
    /// to its next database.
    pub fn last_flush(events: impl IntoIterator<Item = Self>) -> Option<Self> {
        events.into_iter().fold(None, |mut last, next| {
            let goes_on = last.as_mut().is_some_and(|last: &mut Self| match next.kind {
                EventKind::Delete => last.absorb(Self { kind: EventKind::Flush(0), ..next }),
                _ => last.absorb(next),
            });
            if !goes_on && matches!(next.kind, EventKind::Flush(_)) { Some(next) } else { last }
        })
    }

    /// Whether something at `time_ms` comes too late to be part of this event.
    pub fn has_ended_by(&self, time_ms: u64) -> bool {
        time_ms > self.until_ms.saturating_add(PAUSE_MS)
    }
}

impl Activity {
    /// Adds the next event, or counts it as omitted.
    pub fn push(&mut self, event: Event) {
        if self.events.last_mut().is_some_and(|last| last.absorb(event)) {
        } else if self.events.iter().filter(|earlier| discriminant(&earlier.kind) == discriminant(&event.kind)).count()
            < EVENTS_MAX
        {
            self.events.push(event);
        } else {
            self.events_omitted = self.events_omitted.saturating_add(1);
        }
    }

    /// Whether the hour may have had further flushes.
    pub fn omits_flushes(&self) -> bool {
        self.events_omitted > 0
            && self.events.iter().filter(|it| matches!(it.kind, EventKind::Flush(_))).count() >= EVENTS_MAX
    }

    /// Adds a later part of the same hour.
    pub(crate) fn extend(&mut self, later: &Self) {
        for (minute, counts) in &later.minutes {
            let Counts { writes, deletes } = self.minutes.entry(*minute).or_default();
            (*writes, *deletes) = (writes.saturating_add(counts.writes), deletes.saturating_add(counts.deletes));
        }
        later.events.iter().for_each(|event| self.push(*event));
        self.events_omitted = self.events_omitted.saturating_add(later.events_omitted);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flush_in_steps_is_one_with_the_databases_after_it() {
        use EventKind::{Delete, Flush};
        let last = |events: &[(EventKind, u64, u64)]| {
            let event = |&(kind, from, to)| Event {
                kind,
                at: Point { index: from, time_ms: from * 1_000 },
                until_ms: to * 1_000,
                keys: 0,
            };
            Event::last_flush(events.iter().map(event)).map(|event| (event.kind, event.at.index))
        };
        assert_eq!(last(&[(Delete, 1, 9)]), None);
        assert_eq!(
            last(&[(Flush(1), 1, 1), (Delete, 1, 9), (Flush(6), 10, 10), (Delete, 20, 20)]),
            Some((Flush(7), 1))
        );
        assert_eq!(last(&[(Flush(1), 1, 1), (Flush(1), 2, 2)]), Some((Flush(1), 2)));
        assert_eq!(last(&[(Flush(1), 1, 1), (Flush(2), 9, 9)]), Some((Flush(2), 9)));
    }
}
