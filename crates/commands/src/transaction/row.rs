//! One key of a transaction: what was read, what was written, and the write or check that follows from both.

use std::borrow::Cow;

use state::{
    collection::{Edit, Kind},
    command::{Condition, Expiry, Patch, Write},
    ids::{ScopeId, Store},
    kv::Key,
    pages::Changes,
};

use super::{Content, Entry, WriteBatch};
use crate::{
    error::Abort,
    seen::{self, Seen},
    views::Views,
};

/// A key that the transaction has read or written.
#[derive(Default)]
pub(super) struct Row {
    pub(super) base: Base,
    /// The key before the transaction, if it existed and `base` is not [`Base::Unread`].
    pub(super) before: Option<Before>,
    /// The key's current entry in the transaction.
    pub(super) entry: Option<Entry>,
    pub(super) change: Change,
    /// Whether a command has read the key's former entry. Otherwise only its existence matters.
    pub(super) was_read: bool,
    /// Whether a command has deleted the key, or found it absent when it tried to.
    pub(super) was_deleted: bool,
    /// Whether it counts against the limit on deletes.
    pub(super) is_counted: bool,
    /// Whether a collection was moved from or to the key, so that `before` no longer tells its expiry in the log.
    pub(super) was_renamed: bool,
    /// The changes that lead to the entry, if that is a collection.
    pub(super) edit: Option<Box<Edit>>,
    /// The same for a string in pages.
    pub(super) changes: Option<Box<Changes>>,
    /// The events that announce the changes of its members, as [`Edit::events`].
    pub(super) events: Cow<'static, str>,
}

/// Where a transaction found a key's former entry.
#[derive(Clone, Copy, Default)]
pub(super) enum Base {
    /// Nowhere: it wrote the key without reading it.
    #[default]
    Unread,
    /// In the view, with this version.
    View(Seen),
    /// In the batch.
    Batch,
}

#[derive(Clone, Copy)]
pub(super) struct Before {
    value_bytes: usize,
    expires_at_ms: Option<u64>,
}

impl Before {
    fn of(entry: &Entry) -> Self {
        Self { value_bytes: entry.content_bytes(), expires_at_ms: entry.expires_at_ms }
    }
}

/// What a transaction has written to a key.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    #[default]
    None,
    /// It has moved a collection from or to the key, and that write is already fixed.
    Renamed,
    Expiry,
    /// It has set or deleted the key, or changed its members.
    Value,
}

impl Row {
    /// Looks a key up in the batch, and then in the view.
    pub(super) fn find(
        views: &Views,
        batch: Option<&WriteBatch>,
        (store, scope): (Store, ScopeId),
        key: &Key,
    ) -> Result<Self, Abort> {
        let (base, entry) = match batch {
            Some(batch) => batch.find(views, (store, scope), key)?,
            None => {
                let stored = views.get(store, scope, key)?;
                (Base::View(Seen::of(stored.as_ref())), stored.map(Entry::of).transpose()?)
            }
        };
        if let (Some(batch), Some(entry)) = (batch.filter(|batch| batch.is_ahead()), &entry) {
            if entry.members().is_some_and(|members| members.first_deadline().is_some()) {
                return Err(Abort::NeedsOwnBatch);
            }
            if let Some(at_ms) = entry.expires_at_ms {
                batch.note_expiry(at_ms, views.now_ms(store)?)?;
            }
        }
        Ok(Self { base, before: entry.as_ref().map(Before::of), entry, ..Self::default() })
    }

    /// Adds the events that the row does not have yet.
    pub(super) fn announce(&mut self, event: &'static str) {
        if self.events.is_empty() {
            return self.events = event.into();
        }
        for event in event.split(' ') {
            if !self.events.split(' ').any(|known| known == event) {
                self.events = format!("{} {event}", self.events).into();
            }
        }
    }

    fn condition(&self) -> Condition {
        match self.base {
            Base::Unread | Base::Batch => Condition::Always,
            Base::View(seen) if seen.existed() && !self.was_read => seen::exists(),
            Base::View(seen) => seen.unchanged(),
        }
    }

    /// An upper bound on the bytes that the row adds to the scope's usage. It is negative if the row frees bytes.
    pub(super) fn growth_bytes(&self, key: &Key) -> i64 {
        let size = |value_bytes: usize| (key.as_bytes().len() + value_bytes) as i64;
        let before = self.before.map_or(0, |before| size(before.value_bytes));
        self.entry.as_ref().map_or(0, |entry| size(entry.content_bytes())) - before
    }

    pub(super) fn into_check(self, key: Key) -> Option<Write> {
        matches!(self.base, Base::View(_)).then(|| Write::Check { key, condition: self.condition() })
    }

    /// The write for this row. A key that was created and deleted again needs only a check.
    pub(super) fn into_write(self, key: Key, now_ms: u64, patch: Option<Box<Patch>>) -> Option<Write> {
        let was_absent = matches!(self.base, Base::View(_)) && self.before.is_none();
        if self.change <= Change::Renamed || (self.entry.is_none() && was_absent) {
            return self.into_check(key);
        }
        let condition = self.condition();
        let Some(Entry { content, expires_at_ms }) = self.entry else {
            if self.events.is_empty() {
                return Some(Write::Delete { key, condition });
            }
            // An edit without members deletes its key, whatever its type.
            let mut edit = Box::new(Edit::new(Kind::Set, true));
            edit.events = self.events;
            return Some(Write::Edit { key, edit, condition, expiry: None });
        };
        let ttl_ms = expires_at_ms.map(|at_ms| at_ms.saturating_sub(now_ms).max(1));
        // A time to live counts from the commit, so it would extend the key's life a little with each write.
        let had_expiry = self.before.is_some_and(|before| before.expires_at_ms == expires_at_ms);
        let is_kept = self.was_read && !self.was_renamed && had_expiry;
        let expiry = ttl_ms.map(|ttl_ms| if is_kept { Expiry::Kept } else { Expiry::After(ttl_ms) });
        Some(match (content, self.edit) {
            (Content::Value(value), _) if self.change == Change::Value => Write::Put { key, value, condition, expiry },
            _ if let Some(patch) = patch => Write::Patch { key, patch, condition, expiry },
            (Content::Collection(_), Some(mut edit)) => {
                edit.events = self.events;
                Write::Edit { key, edit, condition, expiry }
            }
            (
                Content::Value(_)
                | Content::Stored(_)
                | Content::InView { .. }
                | Content::Pages(_)
                | Content::Collection(_),
                _,
            ) => Write::Touch { key, condition, ttl_ms },
        })
    }
}
