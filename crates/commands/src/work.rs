//! Counts and bounds the work of one transaction. Every key, member and pattern that a command touches is reported here,
//! and no other module of this crate reads a clock.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use lua::Clock;
use state::bounds::{DELETE_KEY_BYTES_MAX, DELETE_KEYS_MAX};

use crate::{
    error::{Abort, Done, Error},
    glob,
};

/// A transaction that deletes this many keys needs extra time, and may list more keys.
pub const BULK_KEYS_MIN: usize = 1_000;
/// The extra time for each key that is deleted.
const DELETE_TIME_PER_KEY: Duration = Duration::from_micros(50);
/// A transaction that reads or changes more members than this needs extra time.
const LIGHT_STEPS_MAX: usize = 4_096;
/// A page of members whose matching may take more comparisons of bytes than this needs extra time.
const LIGHT_MATCH_STEPS_MAX: usize = 4 << 20;
/// A member counts as one more step for each so many bytes.
const STEP_BYTES: usize = 1_024;
/// The most members that one transaction changes.
const CHANGES_MAX: usize = 100_000;
/// How long a transaction may read members.
const WALK_TIME_MAX: Duration = Duration::from_secs(2);
/// The steps between two checks of the time.
const STEPS_PER_CHECK: usize = 1_024;
/// Bytes of a pattern that are matched between two checks of the time.
const MATCHED_BYTES_PER_CHECK: usize = 64 * 1024;

/// The extra time that a command gets for deleting so many keys atomically.
pub fn delete_time(keys: usize) -> Duration {
    DELETE_TIME_PER_KEY * keys.min(DELETE_KEYS_MAX) as u32
}

/// The work of one transaction so far, and its bounds.
pub struct Work {
    pub(crate) clock: Clock,
    /// When a script is stopped, and a scan replies with what it has.
    pub(crate) deadline: Instant,
    /// Whether the transaction runs outside the connections' threads, and its client waits longer than usual.
    has_extra_time: bool,
    is_in_script: Cell<bool>,
    /// The members that were read or changed, weighted by their size.
    steps: Cell<usize>,
    changes: Cell<usize>,
    /// When the reading of members is stopped. Set once they are many.
    walk_until: Cell<Option<Instant>>,
    deleted_keys: Cell<usize>,
    deleted_bytes: Cell<usize>,
}

impl Work {
    /// No work so far. Without extra time, a transaction that turns out to be large ends with [`Abort::NeedsTime`].
    pub fn new(clock: Clock, deadline: Instant, has_extra_time: bool) -> Self {
        let (is_in_script, steps, changes, walk_until, deleted_keys, deleted_bytes) = Default::default();
        Self { clock, deadline, has_extra_time, is_in_script, steps, changes, walk_until, deleted_keys, deleted_bytes }
    }

    /// The time that the transaction gets beyond the usual budget, for the keys that it has deleted and the members that
    /// it has used. A long walk may have used up the usual budget, and so counts too.
    pub fn extra_time(&self) -> Duration {
        let members = self.changes.get().max(self.steps.get().min(CHANGES_MAX / 5));
        delete_time(self.deleted_keys.get() + if self.has_extra_time { members } else { 0 })
    }

    /// Whether the deadline has come.
    pub(crate) fn is_late(&self) -> bool {
        (self.clock)() >= self.deadline
    }

    /// Runs a script. The deadline then applies inside its commands too.
    pub(crate) fn in_script<T>(&self, run: impl FnOnce() -> T) -> T {
        self.is_in_script.set(true);
        let result = run();
        self.is_in_script.set(false);
        result
    }

    /// Reports the use of one key, channel or page of keys.
    pub(crate) fn key(&self) -> Result<(), Error> {
        if self.is_in_script.get() && (self.clock)() >= self.deadline + self.extra_time() {
            return Err(Error::SCRIPT_TOO_LONG);
        }
        Ok(())
    }

    /// Reports the first delete of a key.
    pub(crate) fn delete(&self, key_bytes: usize) -> Done {
        let (keys, bytes) = (add(&self.deleted_keys, 1), add(&self.deleted_bytes, key_bytes));
        if keys > DELETE_KEYS_MAX || bytes > DELETE_KEY_BYTES_MAX {
            return Err(Error::TOO_MANY_DELETES.into());
        }
        if keys > BULK_KEYS_MIN { self.need_extra_time() } else { Ok(()) }
    }

    pub(crate) fn is_bulk_delete(&self) -> bool {
        self.deleted_keys.get() >= BULK_KEYS_MIN
    }

    /// Reports the reading of one member.
    pub(crate) fn member(&self, bytes: usize) -> Done {
        let (before, steps) = (self.steps.get(), add(&self.steps, 1 + bytes / STEP_BYTES));
        if steps <= LIGHT_STEPS_MAX || steps / STEPS_PER_CHECK == before / STEPS_PER_CHECK {
            return Ok(());
        }
        self.need_extra_time()?;
        self.key()?;
        let now = (self.clock)();
        let until = self.walk_until.get().unwrap_or(now + WALK_TIME_MAX);
        self.walk_until.set(Some(until));
        if now < until { Ok(()) } else { Err(Error::WALK_TOO_LONG.into()) }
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
        if total <= CHANGES_MAX as u64 { Ok(()) } else { Err(Error::TOO_MANY_CHANGES) }
    }

    /// Announces that `bytes` of names will be matched against a pattern.
    pub(crate) fn expect_matching(&self, pattern: &[u8], bytes: usize) -> Done {
        if pattern.len() * bytes > LIGHT_MATCH_STEPS_MAX { self.need_extra_time() } else { Ok(()) }
    }

    /// The names that match a pattern. Matching a long name against a long pattern can take minutes, so this obeys a
    /// script's deadline. Outside a script it has no time limit.
    pub(crate) fn matching<T: AsRef<[u8]>>(&self, pattern: &[u8], mut names: Vec<T>) -> Result<Vec<T>, Error> {
        let (mut bytes, mut result) = (0, Ok(()));
        let mut may_continue = || {
            bytes += pattern.len();
            if bytes > MATCHED_BYTES_PER_CHECK {
                (bytes, result) = (0, self.key());
            }
            result.is_ok()
        };
        names.retain(|name| may_continue() && glob::matches_while(pattern, name.as_ref(), &mut may_continue));
        result.map(|()| names)
    }

    fn need_extra_time(&self) -> Done {
        if self.has_extra_time { Ok(()) } else { Err(Abort::NeedsTime) }
    }
}

/// Raises a counter, and returns its new value.
fn add(counter: &Cell<usize>, amount: usize) -> usize {
    counter.set(counter.get() + amount);
    counter.get()
}
