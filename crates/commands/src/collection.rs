//! One collection as a command reads and changes it.
//!
//! A command opens a copy, which costs no more than the collection's head. Its changes take effect only when it
//! [stores](crate::transaction::Transaction::store) the copy, so a command that fails halfway changes nothing.
//!
//! This module has what all types share. The modules of lists and sorted sets add the operations that depend on an order.

use std::sync::Arc;

use resp::integer;
use state::collection::{Edit, Kind, Member, MemberValue, Members, Order, Scan, Source, stream};

use crate::{
    error::{Abort, Error},
    work::Work,
};

mod deadlines;
mod sample;

/// A set of up to so many integers is listed in ascending order.
pub(crate) const INTEGERS_MAX: usize = 512;
/// A sorted set copies a name into its rows by name, score and rank in one step. For a long name, that memory is reserved first.
const SORTED_NAME_COPIES: usize = 5;
/// Other collections copy a long name twice. A third copy is reserved as a margin for the commit.
const NAME_COPIES: usize = 3;
const LONG_NAME_BYTES: usize = 64 << 10;
/// A scan holds a member as it is stored, and as it is returned.
const SCAN_COPIES: usize = 2;

/// A command's copy of a collection. An absent key is an empty collection.
pub(crate) struct Collection<'a> {
    pub(crate) members: Arc<Members>,
    /// The changes of this copy.
    pub(crate) edit: Edit,
    pub(crate) source: Source<'a>,
    pub(crate) work: &'a Work<'a>,
    /// Set for a hash that had deadlines when it was opened.
    moment: Option<deadlines::Moment>,
}

impl<'a> Collection<'a> {
    /// If it `is_new`, it replaces whatever its key holds.
    pub(crate) fn new(members: Arc<Members>, is_new: bool, source: Source<'a>, work: &'a Work<'a>) -> Self {
        Self { edit: Edit::new(members.summary().kind, is_new), members, source, work, moment: None }
    }

    /// A copy to read while this one changes.
    pub(crate) fn copy(&self) -> Self {
        Self { moment: self.moment, ..Self::new(self.members.clone(), false, self.source, self.work) }
    }

    pub(crate) fn kind(&self) -> Kind {
        self.members.summary().kind
    }

    pub(crate) fn len(&self) -> u64 {
        self.members.summary().length - self.moment.map_or(0, |moment| moment.expired)
    }

    /// The size of its members, as the quota counts it.
    pub(crate) fn bytes(&self) -> u64 {
        self.members.summary().bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Reserves memory before a member is read, if the members are long on average. Its own size is known only afterwards.
    #[inline]
    fn expect_member(&self, copies: usize) -> Result<(), Abort> {
        let summary = self.members.summary();
        if summary.bytes / LONG_NAME_BYTES as u64 <= summary.length {
            return Ok(());
        }
        self.work.expect_bytes(copies * (summary.bytes / summary.length.max(1)) as usize)
    }

    /// The value of a member.
    pub(crate) fn get(&self, name: &[u8]) -> Result<Option<MemberValue<'_>>, Abort> {
        self.expect_member(1)?;
        let is_hidden = self.moment.map_or(Ok(false), |moment| self.has_expired(moment, name))?;
        let value = if is_hidden { None } else { self.members.get(self.source, name)? };
        self.work.member(name.len() + value.as_ref().map_or(0, |value| value.len()))?;
        Ok(value)
    }

    /// Sets a member, and returns whether it is new.
    pub(crate) fn set(&mut self, name: &[u8], value: &[u8]) -> Result<bool, Abort> {
        self.change(name, Some(value)).map(|existed| !existed)
    }

    /// Removes a member, and returns whether it existed.
    pub(crate) fn remove(&mut self, name: &[u8]) -> Result<bool, Abort> {
        self.change(name, None)
    }

    /// Removes all members, at a cost that does not depend on their number.
    pub(crate) fn clear(&mut self) {
        *self = Self::new(Arc::new(Members::new(self.kind())), true, self.source, self.work);
    }

    fn change(&mut self, name: &[u8], value: Option<&[u8]>) -> Result<bool, Abort> {
        match value.filter(|_| name.len() > LONG_NAME_BYTES) {
            Some(_) if self.kind() == Kind::SortedSet => self.work.expect_growth(SORTED_NAME_COPIES * name.len())?,
            Some(value) => self.work.expect_bytes(NAME_COPIES * name.len() + value.len())?,
            None => {}
        }
        self.count_change(name.len() + value.map_or(0, <[u8]>::len))?;
        let is_hidden = self.moment.map_or(Ok(false), |moment| self.has_expired(moment, name))?;
        if is_hidden && value.is_none() {
            return Ok(false);
        }
        if let Some(moment) = &mut self.moment {
            moment.expired -= u64::from(is_hidden);
        }
        Ok(Arc::make_mut(&mut self.members).change(self.source, &mut self.edit, name, value)? && !is_hidden)
    }

    #[inline]
    fn count_change(&self, bytes: usize) -> Result<(), Abort> {
        self.work.check_bound(
            self.edit.weight_bytes(),
            [3 * state::bounds::VALUE_BYTES_MAX_LIMIT; 2],
            Error::TOO_MANY_CHANGES,
        )?;
        self.work.change(bytes)
    }

    /// The members from a start on.
    pub(crate) fn scan<'s>(&'s self, order: Order<'_>) -> Walk<'s> {
        let all = self.scan_with_expired(order);
        if self.moment.is_none() {
            return all;
        }
        Box::new(all.filter_map(|member| member.and_then(|it| Ok((!self.hides(&it.name)?).then_some(it))).transpose()))
    }

    /// As [`Collection::scan`], with the fields that it [hides](Collection::hides).
    pub(crate) fn scan_with_expired<'s>(&'s self, order: Order<'_>) -> Walk<'s> {
        self.walk(|| self.members.scan(self.source, order))
    }

    /// As [`Collection::scan`], but the values may be left out.
    pub(crate) fn scan_names<'s>(&'s self, order: Order<'_>) -> Walk<'s> {
        self.walk(|| self.members.scan_names(self.source, order))
    }

    fn walk<'s>(&'s self, scan: impl FnOnce() -> Scan<'s>) -> Walk<'s> {
        match self.expect_member(SCAN_COPIES) {
            Ok(()) => self.counted(scan()),
            Err(abort) => Box::new(std::iter::once(Err(abort))),
        }
    }

    pub(crate) fn counted<'s>(&'s self, members: Scan<'s>) -> Walk<'s> {
        self.work.tick();
        Box::new(members.map(|member| {
            let member = member?;
            self.work.member(member.name.len() + member.value.len())?;
            Ok(member)
        }))
    }

    /// All members: a list's and a sorted set's in their order, and others in any.
    pub(crate) fn all(&self) -> Walk<'_> {
        self.scan(match self.kind() {
            Kind::Hash | Kind::Set => Order::Cursor(0),
            Kind::SortedSet => Order::Ascending(state::collection::Score(0), b""),
            Kind::List => Order::Position(self.members.first()),
            Kind::Stream => Order::Names(&[], stream::END),
        })
    }

    /// All members in Redis's order, if Redis would keep them in an ordered array. Libraries rely on that.
    pub(crate) fn compact(&self) -> Result<Option<Vec<Member<'_>>>, Abort> {
        const SCORED_MAX: u64 = 128;
        const SCORED_BYTES_MAX: u64 = SCORED_MAX * (64 + 8);
        match self.kind() {
            Kind::SortedSet if self.len() <= SCORED_MAX && self.bytes() <= SCORED_BYTES_MAX => {
                self.all().collect::<Result<_, _>>().map(Some)
            }
            Kind::Set if self.len() <= INTEGERS_MAX as u64 => {
                let integers = self.all().map(|member| member.map(|it| integer::parse(&it.name).map(|_| it)));
                let mut integers: Option<Vec<_>> = integers.collect::<Result<_, _>>()?;
                integers.iter_mut().for_each(|all| all.sort_by_cached_key(|member| integer::parse(&member.name)));
                Ok(integers)
            }
            _ => Ok(None),
        }
    }
}

/// Members that are read one by one. Each counts as work.
pub(crate) type Walk<'a> = Box<dyn Iterator<Item = Result<Member<'a>, Abort>> + 'a>;

/// Skips members. Unlike [`Iterator::skip`], it passes an error on.
pub(crate) fn skip(mut walk: Walk<'_>, count: u64) -> Result<Walk<'_>, Abort> {
    walk.by_ref().take(usize::try_from(count).unwrap_or(usize::MAX)).try_for_each(|member| member.map(drop))?;
    Ok(walk)
}

/// Converts the indexes of Redis, which are inclusive and count from the end if negative, into a range within `length`.
pub(crate) fn index_range(start: i64, stop: i64, length: u64) -> std::ops::Range<u64> {
    let from_front = |index: i64| i128::from(index) + if index < 0 { i128::from(length) } else { 0 };
    let within = |index: i128| u64::try_from(index.clamp(0, length.into())).expect("it was clamped");
    let start = within(from_front(start));
    start..within(from_front(stop) + 1).max(start)
}
