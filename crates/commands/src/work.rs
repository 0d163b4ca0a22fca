//! Counts and bounds the work of one transaction. Every key, member and pattern that a command touches is reported here,
//! and no other module of this crate reads a clock.
//!
//! Work is counted in bytes. After each [`BYTES_PER_CHECK`] the transaction reads the clock, where its node can pause it or move
//! it to another thread, and asks its [`Allowance`] for the memory that it holds by then.

use std::{
    cell::{Cell, OnceCell},
    time::{Duration, Instant},
};

use lua::Clock;
use state::bounds::{DELETE_KEY_BYTES_MAX, DELETE_KEYS_MAX};
use timing::LUA_TIME_MAX;

use crate::{
    error::{Abort, Done, Error},
    glob,
    validity::Validity,
};

/// A transaction that deletes this many keys needs extra time, and may list more keys.
pub const BULK_KEYS_MIN: usize = 1_000;
/// The extra time for each key that is deleted.
const DELETE_TIME_PER_KEY: Duration = Duration::from_micros(50);
/// A transaction that reads or changes more members than this needs extra time.
const LIGHT_STEPS_MAX: usize = 4_096;
/// A member counts as one more step for each so many bytes.
const STEP_BYTES: usize = 1_024;
/// The most members that one transaction changes.
const CHANGES_MAX: usize = 100_000;
const PATIENT_CHANGES_MAX: usize = 600_000;
/// How long a transaction may read members.
const WALK_TIME_MAX: Duration = Duration::from_secs(2);
/// The steps between two checks of that time.
const STEPS_PER_CHECK: usize = 1_024;
/// A transaction that has run this long needs extra time.
const LIGHT_TIME_MAX: Duration = Duration::from_millis(50);
/// The work of a command, key or member beside its bytes.
const ITEM_BYTES: usize = 64;
/// The work between two checks.
const BYTES_PER_CHECK: usize = 8 * 1024;
/// So many bytes of a pattern are matched in the time of one byte of other work.
const MATCHED_PER_BYTE: usize = 8;

/// Grants a running transaction the memory that it holds now and so many further bytes, or stops it.
pub type Allowance<'a> = &'a dyn Fn(usize) -> Result<(), Error>;

/// The extra time that a command gets for deleting so many keys atomically.
pub fn delete_time(keys: usize) -> Duration {
    DELETE_TIME_PER_KEY * keys.min(DELETE_KEYS_MAX) as u32
}

/// The work of one transaction so far, and its bounds.
pub struct Work<'a> {
    allowance: Allowance<'a>,
    pub(crate) clock: Clock,
    /// The clock's last reading, if that costs less than a new one.
    pub last_reading: Clock,
    /// When a script is stopped, and a scan replies with what it has.
    pub(crate) deadline: Instant,
    /// How long after the deadline other commands are stopped, if the client waits longer than usual.
    overtime: Option<Duration>,
    /// Set if the transaction has the larger bounds of a patient tenant: the time that it has left.
    pub patience: Option<Duration>,
    /// Whether scripts end with [`Abort::Writes`] at their first command that writes.
    pub only_reads: bool,
    pub(crate) validity: Validity,
    spent_bytes: Cell<usize>,
    next_check_bytes: Cell<usize>,
    /// The memory that the transaction expects to allocate between two checks.
    growth_bytes: Cell<usize>,
    ticks: Cell<usize>,
    /// When the first check was made.
    began: Cell<Option<Instant>>,
    has_run_script: Cell<bool>,
    is_in_script: Cell<bool>,
    /// The number of its writes, once they are known, if they are more than usual.
    pub(crate) large_writes: Cell<usize>,
    /// The members that were read or changed, weighted by their size.
    steps: Cell<usize>,
    changes: Cell<usize>,
    /// When the reading of members is stopped. Set once they are many.
    walk_until: Cell<Option<Instant>>,
    deleted_keys: Cell<usize>,
    deleted_bytes: Cell<usize>,
    /// The keys that a delete has found absent. They take time, but no room in the log.
    missed_keys: Cell<usize>,
}

impl<'a> Work<'a> {
    /// No work so far. Without `overtime`, a transaction that turns out to be long ends with [`Abort::NeedsTime`].
    pub fn new(clock: Clock, deadline: Instant, overtime: Option<Duration>, allowance: Allowance<'a>) -> Self {
        Self {
            allowance,
            clock,
            last_reading: clock,
            deadline,
            overtime,
            patience: None,
            only_reads: false,
            validity: Validity::default(),
            spent_bytes: 0.into(),
            next_check_bytes: BYTES_PER_CHECK.into(),
            growth_bytes: 0.into(),
            began: None.into(),
            ticks: 0.into(),
            has_run_script: false.into(),
            is_in_script: false.into(),
            large_writes: 0.into(),
            steps: 0.into(),
            changes: 0.into(),
            walk_until: None.into(),
            deleted_keys: 0.into(),
            deleted_bytes: 0.into(),
            missed_keys: 0.into(),
        }
    }

    /// The time that the transaction gets beyond the usual budget, for the keys that it has deleted and the members that
    /// it has used. A long walk may have used up the usual budget, and so counts too.
    pub fn extra_time(&self) -> Duration {
        if self.overtime.is_none() && self.named_keys() == 0 {
            return Duration::ZERO;
        }
        let members = (self.changes.get() + self.large_writes.get()).max(self.steps.get().min(CHANGES_MAX / 5));
        delete_time(self.named_keys() + if self.overtime.is_some() { members } else { 0 })
    }

    /// The work so far.
    pub fn spent_bytes(&self) -> usize {
        self.spent_bytes.get()
    }

    /// Whether the deadline has come.
    pub(crate) fn is_late(&self) -> bool {
        (self.clock)() >= self.deadline
    }

    /// Runs a script. The deadline then applies inside its commands too.
    pub(crate) fn in_script<T>(&self, run: impl FnOnce() -> T) -> Result<T, Error> {
        self.has_run_script.set(true);
        self.is_in_script.set(true);
        let refusal = OnceCell::new();
        let result =
            lua::with_allowance(&|bytes| (self.allowance)(bytes).map_err(|error| refusal.set(error)).is_ok(), run);
        self.is_in_script.set(false);
        refusal.into_inner().map_or_else(|| (self.allowance)(0).map(|()| result), Err)
    }

    pub(crate) fn is_in_script(&self) -> bool {
        self.is_in_script.get()
    }

    /// Reports a command, key, value or channel of this size, before it is copied or processed.
    #[inline]
    pub(crate) fn item(&self, bytes: usize) -> Done {
        self.spend(ITEM_BYTES + bytes)
    }

    /// Reads the clock now and then, in a loop over items that were reported before.
    #[inline]
    pub(crate) fn tick(&self) {
        if add(&self.ticks, 1).is_multiple_of(BYTES_PER_CHECK / ITEM_BYTES) {
            (self.clock)();
            // The loop cannot stop here, but the next check can.
            drop((self.allowance)(ITEM_BYTES + self.growth_bytes.get()));
        }
    }

    /// Asks for memory that will be allocated between two checks, and keeps it from then on.
    pub(crate) fn expect_growth(&self, bytes: usize) -> Result<(), Error> {
        self.growth_bytes.set(bytes);
        (self.allowance)(bytes)
    }

    /// Asks for memory that will be allocated before the next check.
    pub(crate) fn expect_bytes(&self, bytes: usize) -> Done {
        Ok((self.allowance)(bytes + self.growth_bytes.get())?)
    }

    /// Reports so many items, which have `bytes` together.
    pub(crate) fn items(&self, count: usize, bytes: usize) -> Done {
        self.spend(count * ITEM_BYTES + bytes)
    }

    #[inline]
    fn spend(&self, bytes: usize) -> Done {
        if add(&self.spent_bytes, bytes) < self.next_check_bytes.get() { Ok(()) } else { self.check(bytes) }
    }

    #[cold]
    fn check(&self, next_bytes: usize) -> Done {
        self.next_check_bytes.set(self.spent_bytes.get() + BYTES_PER_CHECK);
        let now = (self.clock)();
        let began = self.began.get().unwrap_or(now);
        self.began.set(Some(began));
        (self.allowance)(next_bytes + self.growth_bytes.get())?;
        match (self.is_in_script.get(), self.overtime) {
            (true, _) if now >= self.deadline + self.extra_time() => Err(Error::SCRIPT_TOO_LONG.into()),
            // A script has only the usual time, so a transaction with one would gain nothing by running again.
            (false, None) if now >= began + LIGHT_TIME_MAX && !self.has_run_script.get() => Err(Abort::NeedsTime),
            (false, overtime)
                if now >= self.deadline + overtime.unwrap_or_default() && now >= began + LIGHT_TIME_MAX =>
            {
                Err(Error::TOO_LONG.into())
            }
            _ => Ok(()),
        }
    }

    /// Reports the first delete of a key.
    pub(crate) fn delete(&self, key_bytes: usize) -> Done {
        self.item(key_bytes)?;
        let (keys, bytes) = (add(&self.deleted_keys, 1), add(&self.deleted_bytes, key_bytes));
        if keys > DELETE_KEYS_MAX || bytes > DELETE_KEY_BYTES_MAX {
            return Err(Error::TOO_MANY_DELETES.into());
        }
        self.allow_for_deletes()
    }

    /// Reports the delete of a key that does not exist.
    pub(crate) fn miss(&self) -> Done {
        add(&self.missed_keys, 1);
        self.allow_for_deletes()
    }

    fn allow_for_deletes(&self) -> Done {
        if self.named_keys() > BULK_KEYS_MIN { self.need_extra_time() } else { Ok(()) }
    }

    fn named_keys(&self) -> usize {
        self.deleted_keys.get() + self.missed_keys.get()
    }

    pub(crate) fn is_bulk_delete(&self) -> bool {
        self.named_keys() >= BULK_KEYS_MIN
    }

    /// Reports the reading of one member.
    pub(crate) fn member(&self, bytes: usize) -> Done {
        self.item(bytes)?;
        let (before, steps) = (self.steps.get(), add(&self.steps, 1 + bytes / STEP_BYTES));
        if steps <= LIGHT_STEPS_MAX || steps / STEPS_PER_CHECK == before / STEPS_PER_CHECK {
            return Ok(());
        }
        self.need_extra_time()?;
        let now = (self.clock)();
        let until = self.walk_until.get().unwrap_or(now + WALK_TIME_MAX.max(self.patience.unwrap_or_default()));
        self.walk_until.set(Some(until));
        // The most changes must succeed with a short patience too.
        let earned = self.patience.map_or(Duration::ZERO, |_| delete_time(self.changes.get()));
        if now < until + earned { Ok(()) } else { Err(Error::WALK_TOO_LONG.into()) }
    }

    /// Reports the change of one member.
    pub(crate) fn change(&self, bytes: usize) -> Done {
        self.expect_changes(1)?;
        add(&self.changes, 1);
        self.member(bytes)
    }

    /// Fails at once if the transaction cannot change so many more members.
    pub(crate) fn expect_changes(&self, count: u64) -> Result<(), Error> {
        let total = count.saturating_add(self.changes.get() as u64);
        self.check_bound(total as usize, [CHANGES_MAX, PATIENT_CHANGES_MAX], Error::TOO_MANY_CHANGES)
    }

    /// Checks an amount against its usual bound, with that error, and against its bound with patience.
    #[inline]
    pub(crate) fn check_bound(&self, amount: usize, [usual, patient]: [usize; 2], error: Error) -> Result<(), Error> {
        match self.patience {
            _ if amount <= usual => Ok(()),
            Some(_) if amount > patient => Err(Error::OVER_CAPACITY),
            Some(_) => Ok(()),
            None => Err(error),
        }
    }

    /// The time that a script may spend in Lua. One that never ends leaves half of the patience to the commands that wait for it.
    pub(crate) fn lua_time(&self) -> Duration {
        self.patience.map_or(LUA_TIME_MAX, |patience| LUA_TIME_MAX.max(patience / 2))
    }

    /// The names that match a pattern. Matching a long name against a long pattern can take minutes.
    pub(crate) fn matching<T: AsRef<[u8]>>(&self, pattern: &[u8], mut names: Vec<T>) -> Result<Vec<T>, Abort> {
        let mut result = Ok(());
        let mut may_continue = || {
            if result.is_ok() {
                result = self.spend(1 + pattern.len() / MATCHED_PER_BYTE);
            }
            result.is_ok()
        };
        names.retain(|name| may_continue() && glob::matches_while(pattern, name.as_ref(), &mut may_continue));
        result.map(|()| names)
    }

    fn need_extra_time(&self) -> Done {
        if self.overtime.is_some() { Ok(()) } else { Err(Abort::NeedsTime) }
    }
}

impl state::collection::Pace for Work<'_> {
    fn pace(&self) {
        (self.clock)();
    }
}

/// Raises a counter, and returns its new value.
fn add(counter: &Cell<usize>, amount: usize) -> usize {
    counter.set(counter.get() + amount);
    counter.get()
}
