//! Keeps interpreters for their tenants' next scripts, because creating one takes longer than most scripts run.
//!
//! A tenant that has none borrows a *spare* one, from which all that its last tenant has left is collected first. The interpreter of a
//! script that was stopped at a [limit](super::limits) is discarded.
//!
//! A *tenant* is a number here. Libraries have state, so callers that must not share it use different numbers.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::{
    Bounds, Commands, Digest, Error, Registered, Script,
    failure::{Failure, Result},
    interpreter::Interpreter,
};

/// An interpreter that has been idle this long is freed. A full cache gives up one that has been idle for the shorter time. If it
/// gave up any, tenants that take turns would always lose theirs just before they need it.
const IDLE_MAX: Duration = Duration::from_secs(60);
const IDLE_MIN: Duration = Duration::from_secs(2);
/// At most one tenant in this time keeps an interpreter that it did not have. So a thousand tenants that begin at once do not wait for
/// a thousand new ones.
const ADOPTION_PAUSE: Duration = Duration::from_millis(3);
/// The most spare interpreters.
const SPARES_MAX: usize = 8;
/// An interpreter that uses more than this many bytes is discarded after its run. Its libraries and their garbage come on top.
const KEPT_BYTES_MAX: usize = 1 << 20;
const LIBRARY_BYTES_MAX: usize = 7 << 20;

type Outcome<T> = std::result::Result<T, Error>;

/// The idle interpreters.
pub struct Interpreters {
    bytes_max: usize,
    kept: Mutex<Kept>,
}

#[derive(Default)]
struct Kept {
    by_tenant: BTreeMap<u128, Vec<Idle>>,
    bytes: usize,
    swept_at: Option<Instant>,
    adopted_at: Option<Instant>,
    /// Each with the tenant that has used it last.
    spares: Vec<(u128, Interpreter)>,
}

struct Idle {
    interpreter: Interpreter,
    bytes: usize,
    since: Instant,
}

impl Interpreters {
    /// An empty cache for interpreters of so many bytes together.
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes_max, kept: Mutex::default() }
    }

    /// Frees all idle interpreters.
    pub fn clear(&self) {
        let _freed_without_the_lock = std::mem::take(&mut *self.kept.lock());
    }

    /// Checks that the code compiles. The tenant's interpreter keeps the compiled script.
    ///
    /// # Errors
    /// When the code has a syntax error, or compiling it exceeds a limit.
    pub fn compile(&self, tenant: u128, bounds: Bounds, digest: Digest, code: &[u8]) -> Outcome<()> {
        self.with(tenant, bounds, |interpreter| interpreter.compile(digest, code).map(drop))
    }

    /// Loads a library, and returns its functions. The tenant's interpreter keeps them.
    ///
    /// # Errors
    /// When the code does not compile, fails, or exceeds a limit.
    pub fn load(&self, tenant: u128, bounds: Bounds, digest: Digest, code: &[u8]) -> Outcome<Vec<Registered>> {
        self.with(tenant, bounds, |interpreter| interpreter.keep(digest, code, true).map(|(_, functions)| functions))
    }

    /// Runs a script. Returns its encoded reply, and whether that is an error which the script has raised or returned.
    ///
    /// # Errors
    /// When the script does not compile, or was stopped.
    pub fn run(
        &self,
        tenant: u128,
        bounds: Bounds,
        script: &Script<'_>,
        commands: &mut dyn Commands,
    ) -> Outcome<(Vec<u8>, bool)> {
        self.with(tenant, bounds, |interpreter| interpreter.run(commands, script))
    }

    /// Runs `work` in the tenant's interpreter, under the limits of one run.
    fn with<T>(&self, tenant: u128, bounds: Bounds, work: impl FnOnce(&mut Interpreter) -> Result<T>) -> Outcome<T> {
        let own = self.take(tenant);
        let is_own = own.is_some();
        let mut interpreter = own.map_or_else(|| self.borrow(tenant, bounds), Ok).map_err(refusal)?;
        interpreter.limits().renew(bounds);
        let result = work(&mut interpreter);
        let stop = interpreter.limits().take_stop();
        // An abort unwinds from a command, as an error does. It ends every script that was tried as a read and writes.
        if matches!(stop, None | Some(Error::Aborted)) {
            self.put((tenant, is_own), interpreter, bounds.began);
        }
        stop.map_or_else(|| result.map_err(refusal), Err)
    }

    /// Removes an idle interpreter of this tenant from the cache, if there is one.
    fn take(&self, tenant: u128) -> Option<Interpreter> {
        let mut kept = self.kept.lock();
        let Idle { interpreter, bytes, .. } = kept.by_tenant.get_mut(&tenant)?.pop()?;
        kept.bytes -= bytes;
        Some(interpreter)
    }

    /// Takes a spare interpreter, or creates one.
    fn borrow(&self, tenant: u128, bounds: Bounds) -> Result<Interpreter> {
        let spare = self.kept.lock().spares.pop();
        let Some((last, mut interpreter)) = spare else {
            return Interpreter::new(bounds);
        };
        if last != tenant {
            // The hook checks the collection too, and the last run's time is over.
            interpreter.limits().renew(bounds);
            // Lua has each string once, so the size of the heap would tell a script whether the last tenant had a string.
            interpreter.forget()?;
        }
        Ok(interpreter)
    }

    /// Keeps an interpreter for the tenant's next script, or as a spare.
    fn put(&self, (tenant, is_own): (u128, bool), interpreter: Interpreter, now: Instant) {
        let bytes = interpreter.limits().heap_bytes();
        // Freeing an interpreter is slow, so these outlive the lock.
        let mut ended = Vec::new();
        let kept = &mut *self.kept.lock();
        if kept.swept_at.is_none_or(|at| now > at + IDLE_MIN) {
            let idle_max = if kept.bytes + bytes > self.bytes_max { IDLE_MIN } else { IDLE_MAX };
            kept.by_tenant.retain(|_, own| {
                ended.extend(own.extract_if(.., |idle| now > idle.since + idle_max));
                !own.is_empty()
            });
            (kept.bytes, kept.swept_at) = (kept.bytes - ended.iter().map(|idle| idle.bytes).sum::<usize>(), Some(now));
        }
        if bytes > KEPT_BYTES_MAX + LIBRARY_BYTES_MAX.min(2 * interpreter.library_bytes) {
            return;
        }
        let may_keep = is_own || kept.adopted_at.is_none_or(|at| now >= at + ADOPTION_PAUSE);
        if may_keep && kept.bytes + bytes <= self.bytes_max {
            kept.bytes += bytes;
            kept.adopted_at = if is_own { kept.adopted_at } else { Some(now) };
            kept.by_tenant.entry(tenant).or_default().push(Idle { interpreter, bytes, since: now });
        } else if kept.spares.len() < SPARES_MAX
            && kept.spares.iter().map(|(_, it)| it.limits().heap_bytes()).sum::<usize>() < SPARES_MAX * KEPT_BYTES_MAX
        {
            kept.spares.push((tenant, interpreter));
        }
    }
}

/// Only the compiler fails without stopping its interpreter.
fn refusal(failure: Failure) -> Error {
    if let Failure::Library(text) = failure {
        Error::Syntax(String::from_utf8_lossy(&text).into())
    } else {
        Error::TooLarge
    }
}

#[cfg(test)]
mod tests {
    use std::sync::OnceLock;

    use super::*;

    fn bounds() -> Bounds {
        static NOW: OnceLock<Instant> = OnceLock::new();
        let clock = || *NOW.get_or_init(Instant::now);
        Bounds { began: clock(), deadline: clock() + IDLE_MAX, lua_time: IDLE_MAX, clock, heap_bytes: 2 << 20 }
    }

    #[test]
    fn tenants_that_take_turns_keep_as_many_interpreters_as_fit() {
        let (interpreters, began) = (Interpreters::new(32 << 20), Instant::now());
        let put = |tenant, now| interpreters.put((tenant, false), interpreters.borrow(tenant, bounds()).unwrap(), now);
        (0..300_u32).for_each(|tenant| put(u128::from(tenant), began + ADOPTION_PAUSE * tenant));
        let kept = Vec::from_iter(interpreters.kept.lock().by_tenant.keys().copied());
        assert!((100..300).contains(&kept.len()) && kept[..100].iter().copied().eq(0..100), "{kept:?}");

        put(999, began + 2 * IDLE_MIN);
        assert!(interpreters.kept.lock().by_tenant.keys().eq(&[999]));
    }

    #[test]
    fn an_abort_keeps_the_interpreter_and_a_limit_does_not() {
        let interpreters = Interpreters::new(0);
        for (stop, spares) in [(Error::Aborted, 1), (Error::TooLong, 0)] {
            assert!(interpreters.with::<()>(1, bounds(), |it| Err(it.limits().halt(stop))).is_err());
            assert_eq!(interpreters.kept.lock().spares.len(), spares);
            interpreters.compile(1, bounds(), Digest::of(b"return 1"), b"return 1").unwrap();
        }
    }

    #[test]
    fn a_spare_serves_another_tenant_after_the_deadline_of_its_last_run() {
        let interpreters = Interpreters::new(0);
        let over = Bounds { deadline: (bounds().clock)(), ..bounds() };
        interpreters.with(1, bounds(), |_| Ok(())).unwrap();
        interpreters.with(1, over, |_| Ok(())).unwrap();
        assert_eq!(interpreters.kept.lock().spares.len(), 1);
        interpreters.compile(2, bounds(), Digest::of(b"return 1"), b"return 1").unwrap();
    }

    #[test]
    fn tenants_that_begin_at_once_share_a_spare_that_keeps_nothing_of_them() {
        let interpreters = Interpreters::new(32 << 20);
        let code = format!("return '{}'", "secret".repeat(10_000));
        let mut sizes = (0..100).map(|tenant| {
            let before = interpreters.with(tenant, bounds(), |it| Ok(it.limits().heap_bytes())).unwrap();
            interpreters.compile(tenant, bounds(), Digest::of(code.as_bytes()), code.as_bytes()).unwrap();
            before
        });
        let new = sizes.next().unwrap();
        assert!(sizes.all(|bytes| bytes < new + code.len() / 2));
        let kept = interpreters.kept.lock();
        assert_eq!((kept.by_tenant.len(), kept.spares.len()), (1, 1));
    }
}
