//! One collection as a command reads and changes it.
//!
//! A command opens a copy, which costs no more than the collection's head. Its changes take effect only when it
//! [stores](crate::transaction::Transaction::store) the copy, so a command that fails halfway changes nothing.
//!
//! This module has what all types share. [`list`] and [`sorted`] add the operations that depend on an order.

use std::{
    borrow::Cow,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use state::collection::{Edit, Kind, Member, Members, Order, Source};
use tokio::time::Instant;

use crate::{errors::Error, views::Abort};

pub(super) mod list;
pub(super) mod sorted;

/// A transaction that reads or changes more members than this runs again, outside the connections' threads.
const LIGHT_STEPS_MAX: usize = 4_096;
/// A member counts as one more step for each so many bytes.
const STEP_BYTES: usize = 1_024;
/// The most members that one transaction changes.
const CHANGES_MAX: usize = 100_000;
/// How long a transaction may read members.
const WALK_TIME_MAX: Duration = Duration::from_secs(2);
/// The steps between two checks of the time.
const STEPS_PER_CHECK: usize = 1_024;
/// The most members, and about the most bytes, that a random choice skips.
const SAMPLE_MEMBERS: u64 = 64;
const SAMPLE_BYTES: u64 = 256 * 1024;

/// Counts and bounds the work that one transaction does on members.
pub(super) struct Work {
    /// Whether it runs outside the connections' threads, and its client waits longer than usual.
    has_extra_time: bool,
    /// The deadline of the running script.
    script_deadline: Option<Instant>,
    steps: AtomicUsize,
    changes: AtomicUsize,
    until: OnceLock<Instant>,
}

impl Work {
    pub(super) fn new(has_extra_time: bool, script_deadline: Option<Instant>) -> Self {
        Self { has_extra_time, script_deadline, steps: 0.into(), changes: 0.into(), until: OnceLock::new() }
    }

    /// The number of changes for which the commit needs time. A long walk may have used up the usual budget, and so
    /// counts too.
    pub(super) fn weight(&self) -> usize {
        let (steps, changes) = (self.steps.load(Relaxed), self.changes.load(Relaxed));
        if self.has_extra_time { changes.max(steps.min(CHANGES_MAX / 5)) } else { 0 }
    }

    /// Counts the reading or changing of one member.
    fn step(&self, bytes: usize) -> Result<(), Abort> {
        let before = self.steps.fetch_add(1 + bytes / STEP_BYTES, Relaxed);
        let steps = before + 1 + bytes / STEP_BYTES;
        if steps <= LIGHT_STEPS_MAX || steps / STEPS_PER_CHECK == before / STEPS_PER_CHECK {
            return Ok(());
        }
        let now = Instant::now();
        match self.script_deadline {
            _ if !self.has_extra_time => Err(Abort::NeedsTime),
            Some(deadline) if now >= deadline + crate::time_budget::delete_time(self.weight()) => {
                Err(Error::SCRIPT_TOO_LONG.into())
            }
            _ if now >= *self.until.get_or_init(|| now + WALK_TIME_MAX) => Err(Error::WALK_TOO_LONG.into()),
            _ => Ok(()),
        }
    }
}

/// A command's copy of a collection. An absent key is an empty collection.
pub(super) struct Collection<'a> {
    pub(super) members: Arc<Members>,
    /// The changes of this copy.
    pub(super) edit: Edit,
    pub(super) source: Source<'a>,
    pub(super) work: Arc<Work>,
}

impl<'a> Collection<'a> {
    /// A copy to read while this one changes.
    pub(super) fn copy(&self) -> Self {
        let (members, edit) = (self.members.clone(), Edit::new(self.kind(), false));
        Self { members, edit, source: self.source, work: self.work.clone() }
    }

    pub(super) fn kind(&self) -> Kind {
        self.members.summary().kind
    }

    pub(super) fn len(&self) -> u64 {
        self.members.summary().length
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The value of a member.
    pub(super) fn get(&self, name: &[u8]) -> Result<Option<Cow<'_, [u8]>>, Abort> {
        let value = self.members.get(self.source, name)?;
        self.work.step(value.as_ref().map_or(0, |value| value.len()))?;
        Ok(value)
    }

    /// Sets a member, and returns whether it is new.
    pub(super) fn set(&mut self, name: &[u8], value: &[u8]) -> Result<bool, Abort> {
        self.change(name, Some(value)).map(|existed| !existed)
    }

    /// Removes a member, and returns whether it existed.
    pub(super) fn remove(&mut self, name: &[u8]) -> Result<bool, Abort> {
        self.change(name, None)
    }

    /// Removes all members, at a cost that does not depend on their number.
    pub(super) fn clear(&mut self) {
        (self.members, self.edit) = (Arc::new(Members::new(self.kind())), Edit::new(self.kind(), true));
    }

    /// Fails at once if the transaction cannot change so many more members.
    pub(super) fn expect_changes(&self, count: u64) -> Result<(), Error> {
        let total = count.saturating_add(self.work.changes.load(Relaxed) as u64);
        if total <= CHANGES_MAX as u64 { Ok(()) } else { Err(Error::TOO_MANY_CHANGES) }
    }

    fn change(&mut self, name: &[u8], value: Option<&[u8]>) -> Result<bool, Abort> {
        self.expect_changes(1)?;
        if self.edit.weight_bytes() > state::bounds::VALUE_BYTES_MAX_LIMIT * 3 {
            return Err(Error::TOO_MANY_CHANGES.into());
        }
        self.work.changes.fetch_add(1, Relaxed);
        self.work.step(name.len() + value.map_or(0, <[u8]>::len))?;
        Ok(Arc::make_mut(&mut self.members).change(self.source, &mut self.edit, name, value)?)
    }

    /// The members from a start on.
    pub(super) fn scan<'s>(&'s self, order: Order<'_>) -> Walk<'s> {
        Box::new(self.members.scan(self.source, order).map(|member| {
            let member = member?;
            self.work.step(member.name.len() + member.value.len())?;
            Ok(member)
        }))
    }

    /// All members: a list's and a sorted set's in their order, and others in any.
    pub(super) fn all(&self) -> Walk<'_> {
        self.scan(match self.kind() {
            Kind::Hash | Kind::Set => Order::Cursor(0),
            Kind::SortedSet => Order::Ascending(state::collection::Score(0), b""),
            Kind::List => Order::Position(self.members.first()),
        })
    }

    /// Up to `count` distinct members of a hash, set or sorted set, chosen at random.
    pub(super) fn sample(&self, count: u64, mut random: impl FnMut() -> u64) -> Result<Walk<'_>, Abort> {
        let count = usize::try_from(count.min(self.len())).unwrap_or(usize::MAX);
        if !self.members.is_inline() {
            // The rows are ordered by a hash, so neighbours are as good as random. A random hash favours the members
            // after wide gaps, which skipping a random number of members evens out.
            let member_bytes = self.members.summary().bytes / self.len().max(1);
            let window = (SAMPLE_BYTES / member_bytes.max(1)).clamp(4, SAMPLE_MEMBERS).min(self.len().max(1));
            let wrapped = (0..2).flat_map(|_| self.scan(Order::Cursor(0)));
            let mut members = self.scan(Order::Cursor(random() >> 16)).chain(wrapped);
            members.by_ref().take((random() % window) as usize).try_for_each(|member| member.map(drop))?;
            return Ok(Box::new(members.take(count)));
        }
        let mut members = self.members.scan(self.source, Order::Cursor(0)).collect::<Result<Vec<_>, _>>()?;
        for at in 0..count {
            self.work.step(0)?;
            let chosen = at + (random() % (members.len() - at) as u64) as usize;
            members.swap(at, chosen);
        }
        Ok(Box::new(members.into_iter().take(count).map(Ok)))
    }
}

/// Members that are read one by one. Each counts as work.
pub(super) type Walk<'a> = Box<dyn Iterator<Item = Result<Member<'a>, Abort>> + 'a>;

/// Converts the indexes of Redis, which are inclusive and count from the end if negative, into a range within `length`.
pub(super) fn index_range(start: i64, stop: i64, length: u64) -> std::ops::Range<u64> {
    let from_front = |index: i64| i128::from(index) + if index < 0 { i128::from(length) } else { 0 };
    let within = |index: i128| u64::try_from(index.clamp(0, length.into())).expect("it was clamped");
    let start = within(from_front(start));
    start..within(from_front(stop) + 1).max(start)
}
