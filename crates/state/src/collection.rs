//! Hashes, sets, sorted sets, lists and streams. All are maps from a member's name to its value (`member.rs`).
//!
//! 1. The key's row holds the collection's *head*. Only that row has a revision, an expiry and an access count, so
//!    conditions, expiry and eviction treat a collection like any value.
//! 2. A small collection keeps its members in the head. Once it outgrows that, each member has a row under the
//!    collection's id, and it never moves back. The id is a revision, so no later collection finds those rows.
//! 3. A proposer reads and changes a collection as [`Members`], on top of a view, and records its changes in an [`Edit`].
//! 4. The state machine makes the same changes with the same code (`layout/head.rs`), and knows no Redis command.
//! 5. A collection ends with its head. Its rows are *reaped* afterwards, in bounded steps (`apply/reap.rs`).

use std::{
    fmt, iter,
    ops::{Deref, RangeInclusive},
};

use smallvec::SmallVec;
use storage::{Bytes, KeyRange, Overlay, Row, View};

use self::draft::{Draft, LazyOrder};
pub use crate::member::{Edit, Gap, Gaps, Kind, ListGap, Member, Order, Score, Summary, cursor, position, stream};
use crate::{
    ids::ScopeId,
    layout::{
        Head, damaged, fields,
        members::{Collection, DRAFT_ID, ReadRows},
        pending,
        ranks::Tree,
    },
    outcome::Fault,
    query::{Borrowed, Reader, Stored},
};

mod draft;

/// Members that are read one by one.
pub type Scan<'a> = Box<dyn Iterator<Item = Result<Member<'a>, Fault>> + 'a>;

/// The value of a member. A short one takes no allocation.
pub enum MemberValue<'a> {
    /// It is in the collection's head.
    Inline(&'a [u8]),
    /// It has a row.
    Copied(SmallVec<[u8; SHORT_BYTES_MAX]>),
}

/// A value up to this size is read without an allocation.
pub const SHORT_BYTES_MAX: usize = 128;

impl Deref for MemberValue<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Inline(value) => value,
            Self::Copied(value) => value,
        }
    }
}

impl From<MemberValue<'_>> for Vec<u8> {
    fn from(value: MemberValue<'_>) -> Self {
        match value {
            MemberValue::Inline(value) => value.to_vec(),
            MemberValue::Copied(value) => value.into_vec(),
        }
    }
}

/// The rows of a view of either engine.
pub trait RowSource: Sync {
    /// The id under which a scope's keys are stored.
    fn live(&self, scope: ScopeId) -> Result<ScopeId, Fault>;

    /// As [`storage::Read::get`].
    fn row(&self, key: &[u8]) -> storage::Result<Option<Bytes>>;

    /// As [`View::visit`].
    fn visit_row(&self, key: &[u8], visit: &mut dyn FnMut(&[u8])) -> storage::Result<()>;
    /// As [`View::read_part`].
    fn read_part(&self, key: &[u8], offset: usize, out: &mut [u8]) -> storage::Result<bool>;
    /// As [`storage::Read::scan`].
    fn rows(&self, range: KeyRange) -> Box<dyn Iterator<Item = storage::Result<Row>> + '_>;
    /// As [`RowSource::rows`], with empty values.
    fn keys(&self, range: KeyRange) -> Box<dyn Iterator<Item = storage::Result<Row>> + '_>;
}

impl<V: View> RowSource for Reader<V> {
    fn live(&self, scope: ScopeId) -> Result<ScopeId, Fault> {
        Reader::live(self, scope)
    }

    fn row(&self, key: &[u8]) -> storage::Result<Option<Bytes>> {
        self.view().get(key)
    }

    fn visit_row(&self, key: &[u8], visit: &mut dyn FnMut(&[u8])) -> storage::Result<()> {
        self.view().visit(key, visit)
    }

    fn read_part(&self, key: &[u8], offset: usize, out: &mut [u8]) -> storage::Result<bool> {
        self.view().read_part(key, offset, out)
    }

    fn rows(&self, range: KeyRange) -> Box<dyn Iterator<Item = storage::Result<Row>> + '_> {
        Box::new(self.view().scan(range))
    }

    fn keys(&self, range: KeyRange) -> Box<dyn Iterator<Item = storage::Result<Row>> + '_> {
        Box::new(self.view().keys(range, 0).map(|key| Ok((key?, Bytes::default()))))
    }
}

/// Lets a reader notice long work while it runs.
pub trait Pace {
    /// Called after every few dozen rows.
    fn pace(&self) {}
}

impl Pace for () {}

/// The view and the scope from which a collection was read.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    pub(crate) rows: &'a dyn RowSource,
    /// The live id of the scope.
    pub(crate) scope: ScopeId,
    pub(crate) pace: &'a dyn Pace,
}

impl<'a> Source<'a> {
    /// The collections of a scope in one view.
    pub fn new(rows: &'a dyn RowSource, scope: ScopeId, pace: &'a dyn Pace) -> Result<Self, Fault> {
        Ok(Self { rows, scope: rows.live(scope)?, pace })
    }
}

/// A collection as a proposer sees it. A clone is changed independently, and costs at most the bytes of the head.
#[derive(Clone)]
pub struct Members {
    head: Head,
    /// The changed rows of the members' values.
    overlay: Option<Overlay>,
    order: LazyOrder,
}

impl Members {
    /// An empty collection.
    pub fn new(kind: Kind) -> Self {
        Self { head: Head::new(kind), overlay: None, order: LazyOrder::default() }
    }

    /// The collection that a key holds, or `None` if it holds a value.
    pub fn of(stored: &Stored) -> Result<Option<Self>, Fault> {
        stored
            .head()
            .map(|head| Ok(Self { head: Head::decode(head)?, overlay: None, order: LazyOrder::default() }))
            .transpose()
    }

    /// Becomes the collection that a key holds, and uses its own memory again for that.
    pub fn load(&mut self, row: Borrowed<'_>) {
        self.clear();
        self.head.load(row.parts.value).expect("it was decoded with the row");
    }

    /// Frees the changes that were made to it. It must be [loaded](Members::load) before its next use.
    pub fn clear(&mut self) {
        (self.overlay, self.order) = Default::default();
    }

    /// The type and size.
    pub fn summary(&self) -> Summary {
        self.head.summary
    }

    /// The position of a list's first element, or the number of a stream's entries.
    pub fn first(&self) -> i64 {
        self.head.first
    }

    /// Whether the members are stored in the key's own row.
    pub fn is_inline(&self) -> bool {
        self.head.id.is_none()
    }

    /// The value of a member.
    pub fn get(&self, source: Source<'_>, name: &[u8]) -> Result<Option<MemberValue<'_>>, Fault> {
        let Some(collection) = self.collection(source) else {
            return Ok(self
                .head
                .inline()
                .find(|(found, _)| *found == name)
                .map(|(_, value)| MemberValue::Inline(value)));
        };
        let (key, mut found) = (collection.key(name), None);
        let copy = &mut |value: &[u8]| found = Some(MemberValue::Copied(SmallVec::from_slice(value)));
        if !self.overlay.as_ref().is_some_and(|overlay| overlay.visit(&key, copy)) {
            source.rows.visit_row(&key, copy)?;
        }
        Ok(found)
    }

    /// The members in an order that fits the collection's type.
    pub fn scan<'a>(&'a self, source: Source<'a>, order: Order<'_>) -> Scan<'a> {
        self.try_scan(source, order, RowSource::rows).unwrap_or_else(|fault| Box::new(iter::once(Err(fault))))
    }

    /// As [`Members::scan`], but the values may be left out, which is faster for long ones.
    pub fn scan_names<'a>(&'a self, source: Source<'a>, order: Order<'_>) -> Scan<'a> {
        self.try_scan(source, order, RowSource::keys).unwrap_or_else(|fault| Box::new(iter::once(Err(fault))))
    }

    fn try_scan<'a>(
        &'a self,
        source: Source<'a>,
        order: Order<'_>,
        read: impl FnOnce(&'a (dyn RowSource + 'a), KeyRange) -> Box<dyn Iterator<Item = storage::Result<Row>> + 'a>,
    ) -> Result<Scan<'a>, Fault> {
        let Some(collection) = self.collection(source) else {
            let members = self.sort_inline(order).into_iter();
            return Ok(Box::new(members.map(|(name, value)| Ok(Member { name: name.into(), value: value.into() }))));
        };
        let start = match order {
            Order::Cursor(_) | Order::Position(_) | Order::Names(..) => None,
            Order::Ascending(score, name) => Some((Gap::Before(score, name), false)),
            Order::Descending(score, name) => Some((Gap::After(score, name), true)),
        };
        if let Some((gap, is_reverse)) = start
            && let Some(ranks) = self.ranks(source)?
        {
            return ranks.members(gap, is_reverse);
        }
        let overlay = if start.is_some() { self.order.rows(source, collection)? } else { &self.overlay };
        let range = collection.range(order);
        Ok(Box::new(draft::scan(overlay.as_ref(), &range, read(source.rows, range.clone())).map(move |row| {
            let (key, value) = row?;
            collection.member(&key, &value)
        })))
    }

    /// The ranks of a sorted set, or of a hash's deadlines. `None` if it is inline, or has not got its tree yet.
    pub fn ranks<'a>(&'a self, source: Source<'a>) -> Result<Option<Ranks<'a>>, Fault> {
        let Some(set) = self.collection(source) else { return Ok(None) };
        let rows = Draft(source, self.order.rows(source, set)?);
        Ok(Tree::open(&rows, set)?.filter(Tree::is_complete).map(|tree| Ranks { tree, rows }))
    }

    /// The pending entries of one consumer of a stream's group. `None` if the stream is inline, or has not got its index yet.
    pub fn pending_of<'a>(
        &'a self,
        source: Source<'a>,
        (group, consumer): (&[u8], &[u8]),
        ids: RangeInclusive<stream::Id>,
    ) -> Result<Option<Scan<'a>>, Fault> {
        let rows = Draft(source, &self.overlay);
        let Some(collection) = self.collection(source) else { return Ok(None) };
        if !pending::is_complete(&rows, collection)? {
            return Ok(None);
        } else if ids.is_empty() {
            return Ok(Some(Box::new(iter::empty())));
        }
        let (range, prefix) = (pending::range(collection, group, consumer, ids), stream::pending_of(group));
        Ok(Some(Box::new(draft::scan(self.overlay.as_ref(), &range, source.rows.keys(range.clone())).map(
            move |row| {
                let name = stream::Id::of_name(&row?.0).name(&prefix);
                let value = rows.get(&collection.key(&name))?;
                let value =
                    value.ok_or_else(|| damaged("a stream's index", "it names an entry that is not pending"))?;
                Ok(Member { name: name.into(), value: value.to_vec().into() })
            },
        ))))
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
        let (mut rows, mut reorders) = (Draft(source, &mut self.overlay), Vec::new());
        let existed = self.head.change((&mut rows, &mut reorders), (source.scope, DRAFT_ID), name, value)?;
        reorders.iter().for_each(|change| self.order.note(change));
        if existed || value.is_some() {
            edit.push(name, value);
        }
        (edit.first, edit.bytes_after) = (self.head.first, self.head.summary.bytes);
        Ok(existed)
    }

    /// Gives an existing field of a hash a deadline, or none, and records the change in `edit`.
    pub fn change_deadline(
        &mut self,
        source: Source<'_>,
        edit: &mut Edit,
        name: &[u8],
        at_ms: Option<u64>,
    ) -> Result<(), Fault> {
        let (mut rows, mut reorders) = (Draft(source, &mut self.overlay), Vec::new());
        self.head.change_deadline((&mut rows, &mut reorders), (source.scope, DRAFT_ID), name, at_ms)?;
        reorders.iter().for_each(|change| self.order.note(change));
        edit.push_deadline(name, at_ms);
        edit.bytes_after = self.head.summary.bytes;
        Ok(())
    }

    /// No field expires before this time. `None` if none has a deadline.
    #[inline]
    pub fn first_deadline(&self) -> Option<u64> {
        (self.head.deadlines.count > 0).then_some(self.head.deadlines.first_ms)
    }

    /// The deadline of a hash's field, which may have passed.
    pub fn deadline(&self, source: Source<'_>, name: &[u8]) -> Result<Option<u64>, Fault> {
        self.head
            .expiring_hash(source.scope)
            .map_or(Ok(None), |hash| fields::deadline(&Draft(source, &self.overlay), hash, name))
    }

    /// Sets [`Members::first`], and records it in `edit`.
    pub fn set_first(&mut self, edit: &mut Edit, first: i64) {
        (self.head.first, edit.first) = (first, first);
    }

    /// The gaps of a list.
    pub fn gaps(&self) -> &Gaps {
        &self.head.gaps
    }

    /// Replaces the gaps of a list that is not inline, and records that in `edit`.
    pub fn set_gaps(&mut self, edit: &mut Edit, gaps: Gaps) {
        edit.push_gaps(&gaps);
        self.head.set_gaps(gaps);
    }

    fn collection(&self, source: Source<'_>) -> Option<Collection> {
        self.head.id.map(|id| Collection { scope: source.scope, id, kind: self.head.summary.kind })
    }

    fn sort_inline(&self, order: Order<'_>) -> Vec<(&[u8], &[u8])> {
        let is_included = |(name, value): &(&[u8], &[u8])| match order {
            Order::Cursor(_) => true,
            Order::Position(first) => **name >= position(first)[..],
            Order::Names(start, end) => (start..end).contains(name),
            Order::Ascending(score, first) => (Score::of_value(value), *name) >= (score, first),
            Order::Descending(score, first) => (Score::of_value(value), *name) <= (score, first.unwrap_or(name)),
        };
        let mut members: Vec<_> = self.head.inline().filter(is_included).collect();
        match order {
            Order::Cursor(_) => {}
            Order::Position(_) | Order::Names(..) => members.sort_unstable(),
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

/// Finds the ranks of a sorted set in logarithmic time.
pub struct Ranks<'a> {
    tree: Tree,
    rows: Draft<'a, &'a Option<Overlay>>,
}

impl<'a> Ranks<'a> {
    /// The number of members before a gap.
    pub fn of(&self, gap: Gap<'_>) -> Result<u64, Fault> {
        self.tree.rank(&self.rows, gap)
    }

    /// The members after a gap, or those before it in reverse.
    #[expect(clippy::map_identity, reason = "the map shortens the lifetime of the items")]
    pub fn members(self, gap: Gap<'_>, is_reverse: bool) -> Result<Scan<'a>, Fault> {
        Ok(Box::new(self.tree.members(self.rows, gap, is_reverse)?.map(|member| -> Result<Member<'a>, _> { member })))
    }
}
