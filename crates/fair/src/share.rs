//! The processors of a node, and each tenant's share of them.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    runtime::{Handle, Id},
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use crate::{
    MILLISECOND,
    debts::{Debts, Stretch},
    lane::Lane,
    nanos,
};

/// A tenant is alone once no other has used the node for this long.
const ALONE_AFTER_NS: u64 = 10_000 * MILLISECOND;
/// A tenant takes the lock on the debts once it has used this much, or else at this interval.
const UNSETTLED_NS_MAX: u64 = MILLISECOND / 4;
const SETTLE_INTERVAL_NS: u64 = 100 * MILLISECOND;
/// A tenant's lanes stop while it has a detached poll for each processor, or this many if that is more.
const DETACHED_MIN: usize = 2;
const LONE_DETACHED_MIN: usize = 8;
/// Overdue polls may take this part of a processor beyond the tenant's share, and save it up for a second.
const OVERDRAFT_DIVISOR: u64 = 50;
const OVERDRAFT_SAVED_NS: u64 = 1_000 * MILLISECOND;
/// Brief work has a further second, which other work cannot use up.
const BRIEF_SAVED_NS: u64 = 3 * OVERDRAFT_SAVED_NS;

/// What a poll may begin, from the least to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Turn {
    /// Nothing. The tenant is far beyond its share, and the task must refuse its client.
    Denied,
    /// Only work that is known to be short.
    Brief,
    /// Any work, although the tenant is beyond its share.
    Overdue,
    /// Any work.
    Due,
}

/// The processors of a node.
#[derive(Debug)]
pub struct Processors {
    /// How many the node sees, and how many it [gets](Processors::observe).
    visible: usize,
    count: AtomicUsize,
    began: Instant,
    next_id: AtomicU64,
    /// Until when more than one tenant counts as present.
    shared_until_ns: AtomicU64,
    books: Mutex<Books>,
}

#[derive(Debug)]
struct Books {
    debts: Debts,
    /// The tenant that has settled last, and when.
    last: Option<(u64, u64)>,
    stretch: Stretch,
}

impl Processors {
    /// The processors of a node that sees so many.
    pub fn new(visible: usize) -> Arc<Self> {
        let (debts, stretch) = (Debts::new(capacity_percent(visible)), Stretch::default());
        let books = Mutex::new(Books { debts, last: None, stretch });
        let (count, began) = (visible.into(), Instant::now());
        Arc::new(Self { visible, count, began, next_id: 0.into(), shared_until_ns: 0.into(), books })
    }

    /// Learns how long the node's threads have run in an interval, and how long they have waited for a processor. If they wait
    /// much, other programs have the processors, and the tenants share only those that the node gets.
    pub fn observe(&self, interval: Duration, ran: Duration, waited: Duration) {
        let (got, count) = (ran.div_duration_f64(interval), self.count.load(Relaxed));
        let is_crowded = got >= 0.5 && waited > ran / 2;
        let count = if is_crowded { (got.ceil() as usize).max(count / 2).max(2) } else { count + count.div_ceil(4) };
        let count = count.min(self.visible);
        self.count.store(count, Relaxed);
        self.books.lock().debts.capacity_percent = capacity_percent(count);
    }

    /// The share of a further tenant.
    pub fn share(self: &Arc<Self>) -> Share {
        let (processors, id) = (self.clone(), self.next_id.fetch_add(1, Relaxed));
        let (used_ns, waited_ns, settled_ns, held_ns, settle_at_ns, resume_at_ns) = Default::default();
        let (overdrawn_until_ns, detached, attached, lanes) = Default::default();
        Share {
            processors,
            id,
            used_ns,
            waited_ns,
            settled_ns,
            held_ns,
            settle_at_ns,
            resume_at_ns,
            overdrawn_until_ns,
            detached,
            attached,
            lanes,
        }
    }
}

/// Busy tenants leave one processor to Raft and to the other tenants, or a quarter of fewer than four.
fn capacity_percent(count: usize) -> u64 {
    let percent = 100 * count.max(1) as u64;
    percent - (percent / 4).min(100)
}

/// One tenant's use of the processors.
#[derive(Debug)]
pub struct Share {
    processors: Arc<Processors>,
    id: u64,
    used_ns: AtomicU64,
    waited_ns: AtomicU64,
    /// The part of `used_ns` that the debts know of, and how long it has held threads for the rest.
    settled_ns: AtomicU64,
    held_ns: AtomicU64,
    settle_at_ns: AtomicU64,
    /// When the tenant has repaid enough to run again.
    resume_at_ns: AtomicU64,
    /// When its overdue polls are paid for.
    overdrawn_until_ns: AtomicU64,
    /// The number of its detached polls, and the signal that one has ended.
    detached: AtomicUsize,
    attached: Notify,
    lanes: Mutex<Vec<(Id, Arc<Lane>)>>,
}

impl Default for Share {
    /// A share that has a processor to itself.
    fn default() -> Self {
        Processors::new(1).share()
    }
}

impl Share {
    /// The processor time that the tenant has used.
    pub fn used(&self) -> Duration {
        Duration::from_nanos(self.used_ns.load(Relaxed))
    }

    /// How long the tenant's tasks have waited for their share, all added up.
    pub fn waited(&self) -> Duration {
        Duration::from_nanos(self.waited_ns.load(Relaxed))
    }

    /// Whether no other tenant has used the node lately.
    pub fn is_alone(&self) -> bool {
        self.is_alone_at(self.time_ns(Instant::now()))
    }

    /// Whether the tenant has had to repay debt within the last second.
    pub fn was_slowed(&self) -> bool {
        let resume_at_ns = self.resume_at_ns.load(Relaxed);
        resume_at_ns > 0 && self.time_ns(Instant::now()) < resume_at_ns + 1_000 * MILLISECOND
    }

    /// Charges processor time that was used outside the tenant's tasks.
    pub fn charge(&self, time: Duration) {
        self.charge_at(nanos(time), nanos(time), self.time_ns(Instant::now()));
    }

    /// Waits until the tenant has repaid enough of its debt to run.
    pub async fn repay(&self) {
        if let Some(delay) = self.delay(self.time_ns(Instant::now())) {
            sleep(delay).await;
            self.count_wait(delay);
        }
    }

    /// The time since the node began.
    pub(crate) fn time_ns(&self, now: Instant) -> u64 {
        nanos(now - self.processors.began)
    }

    pub(crate) fn is_alone_at(&self, now_ns: u64) -> bool {
        now_ns >= self.processors.shared_until_ns.load(Relaxed)
    }

    /// How long the tenant must wait for its debt.
    pub(crate) fn delay(&self, now_ns: u64) -> Option<Duration> {
        let resume_at_ns = self.resume_at_ns.load(Relaxed);
        (now_ns < resume_at_ns).then(|| Duration::from_nanos(resume_at_ns - now_ns))
    }

    pub(crate) fn count_wait(&self, time: Duration) {
        self.waited_ns.fetch_add(nanos(time), Relaxed);
    }

    pub(crate) fn charge_at(&self, used_ns: u64, held_ns: u64, now_ns: u64) {
        self.used_ns.fetch_add(used_ns, Relaxed);
        if self.held_ns.fetch_add(held_ns, Relaxed) + held_ns >= UNSETTLED_NS_MAX
            || now_ns >= self.settle_at_ns.load(Relaxed)
        {
            self.settle(now_ns);
        }
    }

    fn settle(&self, now_ns: u64) {
        let mut books = self.processors.books.lock();
        if let Some((other, at_ns)) = books.last.replace((self.id, now_ns))
            && other != self.id
        {
            self.processors.shared_until_ns.fetch_max(at_ns + ALONE_AFTER_NS, Relaxed);
        }
        let total_ns = self.used_ns.load(Relaxed);
        let used_ns = total_ns - self.settled_ns.swap(total_ns, Relaxed);
        let owed_ns = books.stretch.owed_ns(used_ns, self.held_ns.swap(0, Relaxed));
        let wait_ns = if self.is_alone_at(now_ns) { 0 } else { books.debts.add(self.id, owed_ns, now_ns) };
        let resume_at_ns = if wait_ns > 0 { now_ns + wait_ns } else { self.resume_at_ns.load(Relaxed).min(now_ns) };
        self.resume_at_ns.store(resume_at_ns, Relaxed);
        self.settle_at_ns.store(now_ns + SETTLE_INTERVAL_NS, Relaxed);
    }

    /// The tenant's lane on the current runtime.
    pub(crate) fn lane(&self) -> Arc<Lane> {
        let (runtime, mut lanes) = (Handle::current().id(), self.lanes.lock());
        if let Some((_, lane)) = lanes.iter().find(|(id, _)| *id == runtime) {
            return lane.clone();
        }
        lanes.push_mut((runtime, Arc::default())).1.clone()
    }

    pub(crate) fn begin_detached(&self) {
        self.detached.fetch_add(1, Relaxed);
    }

    pub(crate) fn end_detached(&self) {
        self.detached.fetch_sub(1, Relaxed);
        self.attached.notify_waiters();
    }

    /// Whether a task must wait before it runs in this lane.
    pub(crate) fn must_wait(&self, lane: &Lane, now_ns: u64) -> bool {
        self.lacks_threads(now_ns)
            || lane.has_waiters()
            || (!self.is_alone_at(now_ns) && (lane.has_used_slice(now_ns) || self.delay(now_ns).is_some()))
    }

    /// Waits until a task may run in this lane. Beside other tenants it waits at most for `wait_max`.
    pub(crate) async fn await_turn(self: Arc<Self>, lane: Arc<Lane>, wait_max: Duration) -> Turn {
        let (began, mut entering) = (Instant::now(), pin!(self.enter(&lane)));
        let turn = loop {
            let has_entered = timeout(wait_max, &mut entering).await.is_ok();
            let now_ns = self.time_ns(Instant::now());
            let (lacks_threads, overdrawn_ns) =
                (self.lacks_threads(now_ns), self.overdrawn_until_ns.load(Relaxed).saturating_sub(now_ns));
            break match overdrawn_ns {
                _ if has_entered => Turn::Due,
                _ if self.is_alone_at(now_ns) => continue,
                _ if !lacks_threads && self.delay(now_ns).is_none() => Turn::Due,
                ..=OVERDRAFT_SAVED_NS if !lacks_threads => Turn::Overdue,
                ..=BRIEF_SAVED_NS => Turn::Brief,
                _ => Turn::Denied,
            };
        };
        self.count_wait(began.elapsed());
        turn
    }

    /// Counts the time of a poll that has not waited for its turn.
    pub(crate) fn overdraw(&self, turn: Turn, used_ns: u64, now_ns: u64) {
        let most_ns =
            now_ns + OVERDRAFT_SAVED_NS + if turn == Turn::Brief { BRIEF_SAVED_NS } else { OVERDRAFT_SAVED_NS };
        let add = |until_ns: u64| until_ns.max((until_ns.max(now_ns) + used_ns * OVERDRAFT_DIVISOR).min(most_ns));
        self.overdrawn_until_ns.update(Relaxed, Relaxed, add);
    }

    async fn enter(&self, lane: &Lane) {
        let now_ns = || self.time_ns(Instant::now());
        let _first = lane.enter().await;
        if let Some(delay) = self.delay(now_ns()) {
            sleep(delay).await;
        }
        lane.renew_slice(now_ns()).await;
        loop {
            let attached = self.attached.notified();
            if !self.lacks_threads(now_ns()) {
                break;
            }
            attached.await;
        }
    }

    /// Any poll may turn out to be long, so none begins unless it could detach.
    fn lacks_threads(&self, now_ns: u64) -> bool {
        let detached = self.detached.load(Relaxed);
        detached >= DETACHED_MIN
            && detached >= self.processors.count.load(Relaxed)
            && (detached >= LONE_DETACHED_MIN || !self.is_alone_at(now_ns))
    }
}
