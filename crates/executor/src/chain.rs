//! Lets a batch of transactions run and commit while earlier ones are in flight.
//!
//! 1. Before a batch commits, its worker leaves its view and its writes in the queue, as the [`Tip`] of a *chain*.
//! 2. The next batch runs *ahead*, on that view and those writes. Its commit has a [link](state::link): it is refused unless the commit
//!    before it was applied, and nothing else has changed the scope. No reply leaves before that is known, even if the batch has only read.
//! 3. A chain ends when no commit is in flight, or when it is full or old. Without a tip, transactions wait until none is in flight.
//! 4. After a refusal the jobs return to the queue, and the tenant's next batches are *serial*: they leave no tip. The more often that
//!    happens, the more batches are serial.

use std::{
    mem,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::Duration,
};

use commands::{Views, WriteBatch};
use service::admission::callers::{KeyExpiry, KnownCaller};
use state::{
    command::{Atomic, Mode},
    feature::Feature,
    link::{After, Link},
};

use crate::{
    Executor,
    batch::{Batch, Last, Ran},
};

/// A chain's view keeps the old versions of all tenants' rows.
const AGE_MAX: Duration = Duration::from_millis(250);
/// The fewest and the most batches that are serial after a refusal.
const SERIAL_BATCHES: [u32; 2] = [2, 256];
/// A tenant counts as sending commands at once for so many batches after it last did.
const SHARED_BATCHES: u32 = 8;

/// What the next batch runs on.
pub(crate) struct Tip {
    views: Views,
    writes: WriteBatch,
    last: Last,
}

impl Tip {
    /// Runs a batch ahead. Returns `None` if its first step needs a view of its own.
    pub(crate) fn run(self, executor: &Executor, batch: &mut Batch) -> Option<Ran> {
        let (service, Self { mut views, writes, last }) = (&executor.service, self);
        let boottime = service.env.boottime();
        service.callers.renew_at(&mut batch.caller, KeyExpiry::Checked, boottime).ok()?;
        views.advance(batch.store, service.ms_at(batch.store, boottime).ok()?);
        let (first, mut ran) = (&batch.jobs[0], Ran::new(writes, 0));
        (ran.deadline, ran.last, batch.views) = (first.deadline + first.request.commit_time, Some(last), views);
        fair::lap(fair::now());
        batch.run_on(executor, &mut ran).ok()?;
        (!ran.responses.is_empty()).then_some(ran)
    }
}

/// Gives a batch's commit the link that it needs. Returns the tip for the next batch, if `may_go_on` and that is promising.
pub(crate) fn link(
    executor: &Executor,
    batch: &mut Batch,
    (mut writes, revision, last): (WriteBatch, u64, Option<Last>),
    mode: &mut Mode,
    may_go_on: bool,
) -> Option<Box<Tip>> {
    let (now, is_serial) = (fair::now(), count_down(&batch.caller.meter.redis.serial_batches));
    let until = last.map_or(now + AGE_MAX, |last| last.until);
    let goes_on = may_go_on
        && !is_serial
        && !is_lone(&batch.caller)
        && now < until
        && Feature::Chains.is_in(executor.service.peer_service().level());
    let views = mem::take(&mut batch.views);
    if !goes_on && last.is_none() {
        return None;
    }
    let (token, (has_read, until_ms)) = (executor.next_token.fetch_add(1, Relaxed), writes.take_reads());
    let is_blind = !has_read && batch.jobs.iter().all(|job| job.request.is_blind);
    let link = Some(Box::new(Link {
        token,
        after: last.map_or(After::View(revision), |last| After::Link(last.token)),
        required_until_ms: (last.is_some() && !is_blind).then_some(until_ms),
    }));
    match mode {
        Mode::Atomic(atomic) => atomic.link = link,
        Mode::Plain | Mode::Independent(_) => *mode = Mode::Atomic(Atomic { link, ..Atomic::default() }),
    }
    goes_on.then(|| Box::new(Tip { views, writes, last: Last { token, until } }))
}

/// Whether the tenant sends one command at a time. Nothing could run ahead, and a tip would only keep memory.
pub(crate) fn is_lone(caller: &KnownCaller) -> bool {
    caller.meter.redis.shared_batches.load(Relaxed) == 0
}

/// Counts a batch, which `is_shared` if another command of its tenant was under way.
pub(crate) fn count_batch(caller: &KnownCaller, is_shared: bool) {
    let left = &caller.meter.redis.shared_batches;
    if is_shared { left.store(SHARED_BATCHES, Relaxed) } else { _ = count_down(left) }
}

pub(crate) fn is_serial(caller: &KnownCaller) -> bool {
    caller.meter.redis.serial_batches.load(Relaxed) > 0
}

/// Counts a link that was applied.
pub(crate) fn count_success(caller: &KnownCaller) {
    count_down(&caller.meter.redis.next_serial_batches);
}

/// Makes the tenant's next batches serial. The links of one chain are refused together, and count once.
pub(crate) fn count_refusal(caller: &KnownCaller) {
    let (counters, [min, max]) = (&caller.meter.redis, SERIAL_BATCHES);
    if !is_serial(caller) {
        let batches = counters.next_serial_batches.load(Relaxed).clamp(min, max);
        counters.serial_batches.store(batches, Relaxed);
        counters.next_serial_batches.store(2 * batches, Relaxed);
    }
}

/// Returns false if the counter is at 0 already.
fn count_down(counter: &AtomicU32) -> bool {
    counter.fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok()
}
