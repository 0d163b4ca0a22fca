//! Hashes, sets, sorted sets and lists. All four are maps from a member's name to its value (`member.rs`).
//!
//! 1. The key's row holds the collection's *head*. Only that row has a revision, an expiry and an access count, so
//!    conditions, expiry and eviction treat a collection like any value.
//! 2. A small collection keeps its members in the head. Once it outgrows that, each member has a row under the
//!    collection's id, and it never moves back. The id is a revision, so no later collection finds those rows.
//! 3. A proposer reads and changes a collection as [`Members`], on top of a view, and records its changes in an [`Edit`].
//! 4. The state machine makes the same changes with the same code (`layout/head.rs`), and knows no Redis command.
//! 5. A collection ends with its head. Its rows are *reaped* afterwards, in bounded steps (`apply/reap.rs`).

use std::{borrow::Cow, fmt};

use storage::{Bytes, KeyRange, Overlay, Row, View};

pub use crate::member::{Edit, Kind, Member, Order, Score, Summary, position};
use crate::{
    ids::ScopeId,
    layout::{Head, MemberRows, members::Collection},
    outcome::Fault,
    query::{Reader, Stored},
};

/// The id of rows that exist only in an overlay. No revision is as high.
const DRAFT_ID: u64 = u64::MAX;

/// The rows of a view of either engine.
pub trait RowSource: Sync {
    /// As [`storage::Read::get`].
    fn row(&self, key: &[u8]) -> storage::Result<Option<Bytes>>;

    /// As [`storage::Read::scan`].
    fn rows(&self, range: KeyRange) -> Box<dyn Iterator<Item = storage::Result<Row>> + '_>;
}

impl<V: View> RowSource for Reader<V> {
    fn row(&self, key: &[u8]) -> storage::Result<Option<Bytes>> {
        self.view().get(key)
    }

    fn rows(&self, range: KeyRange) -> Box<dyn Iterator<Item = storage::Result<Row>> + '_> {
        Box::new(self.view().scan(range))
    }
}

/// The view and the scope from which a collection was read.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    /// The view.
    pub rows: &'a dyn RowSource,
    /// The scope.
    pub scope: ScopeId,
}

/// A collection as a proposer sees it. A clone is changed independently, and costs at most the bytes of the head.
#[derive(Clone)]
pub struct Members {
    head: Head,
    /// The changed rows.
    overlay: Option<Overlay>,
}

impl Members {
    /// An empty collection.
    pub fn new(kind: Kind) -> Self {
        Self { head: Head::new(kind), overlay: None }
    }

    /// The collection that a key holds, or `None` if it holds a value.
    pub fn of(stored: &Stored) -> Result<Option<Self>, Fault> {
        stored.head().map(|head| Ok(Self { head: Head::decode(head)?, overlay: None })).transpose()
    }

    /// The type and size.
    pub fn summary(&self) -> Summary {
        self.head.summary
    }

    /// The position of a list's first element.
    pub fn first(&self) -> i64 {
        self.head.first
    }

    /// Whether the members are stored in the key's own row.
    pub fn is_inline(&self) -> bool {
        self.head.id.is_none()
    }

    /// The value of a member.
    pub fn get(&self, source: Source<'_>, name: &[u8]) -> Result<Option<Cow<'_, [u8]>>, Fault> {
        let Some(collection) = self.collection(source) else {
            return Ok(self.head.inline().find(|(found, _)| *found == name).map(|(_, value)| value.into()));
        };
        Ok(read(self.overlay.as_ref(), source, &collection.key(name))?.map(|value| value.to_vec().into()))
    }

    /// The members in an order that fits the collection's type.
    pub fn scan<'a>(
        &'a self,
        source: Source<'a>,
        order: Order<'_>,
    ) -> Box<dyn Iterator<Item = Result<Member<'a>, Fault>> + 'a> {
        let Some(collection) = self.collection(source) else {
            let members = self.sort_inline(order).into_iter();
            return Box::new(members.map(|(name, value)| Ok(Member { name: name.into(), value: value.into() })));
        };
        let range = collection.range(order);
        let below = source.rows.rows(range.clone());
        let member = move |row: storage::Result<Row>| {
            let (key, value) = row?;
            collection.member(&key, &value)
        };
        match &self.overlay {
            Some(overlay) => Box::new(overlay.scan(&range, below).map(member)),
            None => Box::new(below.map(member)),
        }
    }

    /// Sets a member, or removes it, and records the change in `edit`. Returns whether the member existed. Removing a
    /// member that does not exist is no change.
    pub fn change(
        &mut self,
        source: Source<'_>,
        edit: &mut Edit,
        name: &[u8],
        value: Option<&[u8]>,
    ) -> Result<bool, Fault> {
        let mut rows = Draft { source, overlay: &mut self.overlay };
        let existed = self.head.change(&mut rows, (source.scope, DRAFT_ID), name, value)?;
        if existed || value.is_some() {
            edit.push(name, value);
        }
        (edit.first, edit.bytes_after) = (self.head.first, self.head.summary.bytes);
        Ok(existed)
    }

    /// Sets the position of a list's first element, and records it in `edit`.
    pub fn set_first(&mut self, edit: &mut Edit, first: i64) {
        (self.head.first, edit.first) = (first, first);
    }

    fn collection(&self, source: Source<'_>) -> Option<Collection> {
        self.head.id.map(|id| Collection { scope: source.scope, id, kind: self.head.summary.kind })
    }

    fn sort_inline(&self, order: Order<'_>) -> Vec<(&[u8], &[u8])> {
        let is_included = |(name, value): &(&[u8], &[u8])| match order {
            Order::Cursor(_) => true,
            Order::Position(first) => **name >= position(first)[..],
            Order::Ascending(score, first) => (Score::of_value(value), *name) >= (score, first),
            Order::Descending(score, first) => (Score::of_value(value), *name) <= (score, first.unwrap_or(name)),
        };
        let mut members: Vec<_> = self.head.inline().filter(is_included).collect();
        match order {
            Order::Cursor(_) => {}
            Order::Position(_) => members.sort_unstable(),
            Order::Ascending(..) => members.sort_unstable_by_key(|(name, score)| (Score::of_value(score), *name)),
            Order::Descending(..) => {
                members.sort_unstable_by_key(|(name, score)| (Score::of_value(score), *name));
                members.reverse();
            }
        }
        members
    }
}

impl fmt::Debug for Members {
    /// Prints no member, because tenants' data must not reach a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.head.summary.fmt(f)
    }
}

/// The rows of a view, changed only in an overlay.
struct Draft<'a> {
    source: Source<'a>,
    overlay: &'a mut Option<Overlay>,
}

impl MemberRows for Draft<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        read(self.overlay.as_ref(), self.source, key)
    }

    fn change(&mut self, key: &[u8], _: Option<&[u8]>, new: Option<&[u8]>) {
        self.overlay.get_or_insert_default().change(key, new);
    }
}

fn read(overlay: Option<&Overlay>, source: Source<'_>, key: &[u8]) -> Result<Option<Bytes>, Fault> {
    let below = || source.rows.row(key);
    Ok(overlay.map_or_else(below, |overlay| overlay.get(key, below))?)
}
