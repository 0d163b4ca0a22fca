//! Times the polls of a task, and makes them wait for their tenant's share.
//!
//! The running poll is a thread-local, so that code at any depth can reach a checkpoint. Outside a [`task`], these functions
//! change nothing.

use std::{
    cell::RefCell,
    future::poll_fn,
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use pin_project_lite::pin_project;
use tokio::time::Instant;

use crate::{
    MILLISECOND,
    detach::Thread,
    lane::Lane,
    lap::{Lap, Laps},
    nanos, pass,
    share::{Share, Turn},
    stopwatch::processor_ns,
};

/// How long a poll runs before it detaches. Detaching costs two changes of thread, so a poll that delays no other tenant gets
/// longer.
const SLICE_NS: u64 = MILLISECOND / 2;
const LONE_SLICE_NS: u64 = 4 * MILLISECOND;
/// Bounds what one long pause adds to the [`Stretch`](crate::debts::Stretch), as a multiple of the time used.
const STRETCH_MAX: u64 = 16;
/// The most time that a tenant is charged for what a task did before it knew its tenant, such as a TLS handshake.
const UNBILLED_NS_MAX: u64 = 20 * MILLISECOND;

thread_local! {
    static RUNNING: RefCell<Option<Running>> = const { RefCell::new(None) };
}

/// The tenant that a task works for.
struct Tenant {
    share: Arc<Share>,
    lane: Arc<Lane>,
    /// The longest wait in the lane before each poll, if the task waits there.
    wait_max: Option<Duration>,
    turn: Turn,
    /// Whether the poll has begun work although it is not due.
    overdraws: bool,
}

/// One poll.
struct Running {
    tenant: Option<Tenant>,
    /// The start of the time that is not charged yet.
    since: Instant,
    /// The latest reading of the clock.
    now: Instant,
    /// The slice is not used up before this time, which spares most checkpoints a subtraction.
    check_at: Instant,
    used_ns: u64,
    unbilled_ns: u64,
    thread: Option<OwnThread>,
    laps: Laps,
}

/// What a task keeps between its polls.
struct Resting {
    tenant: Option<Tenant>,
    /// The start of the time that is in no lap yet.
    since: Instant,
    /// The processor time before the task had a tenant.
    unbilled_ns: u64,
    laps: Laps,
}

impl Resting {
    fn new(since: Instant) -> Self {
        Self { tenant: None, since, unbilled_ns: 0, laps: Laps::default() }
    }
}

/// The thread of a long poll, and the share that it counts against.
struct OwnThread(Thread, Option<Arc<Share>>);

impl Drop for OwnThread {
    fn drop(&mut self) {
        self.1.iter().for_each(|share| share.end_detached());
    }
}

impl Running {
    /// Runs `work` as the current poll. Returns the processor time that it has used too.
    #[inline]
    fn run<T>(task: &mut Resting, work: impl FnOnce() -> T) -> (T, u64) {
        /// Ends the poll if it panics.
        struct Unwind;
        impl Drop for Unwind {
            fn drop(&mut self) {
                RUNNING.take();
                pass::end_poll(None);
            }
        }
        RUNNING.set(Some(Self {
            tenant: task.tenant.take(),
            since: task.since,
            now: task.since,
            check_at: task.since,
            used_ns: 0,
            unbilled_ns: task.unbilled_ns,
            thread: None,
            laps: task.laps,
        }));
        let (unwind, output) = (Unwind, work());
        mem::forget(unwind);
        let mut running = RUNNING.take().expect("tasks are not nested");
        running.charge(Instant::now());
        // A thread that has left its runtime may return to it much later.
        pass::end_poll(running.thread.is_none().then_some(running.since));
        *task = Resting {
            tenant: running.tenant,
            since: running.since,
            unbilled_ns: running.unbilled_ns,
            laps: running.laps,
        };
        (output, running.used_ns)
    }

    fn charge(&mut self, now: Instant) {
        let elapsed_ns = nanos(now - mem::replace(&mut self.since, now));
        let used_ns = processor_ns(elapsed_ns);
        self.used_ns += used_ns;
        self.laps.end_slice(elapsed_ns);
        let Some(Tenant { share, lane, turn, overdraws, .. }) = &self.tenant else {
            return self.unbilled_ns += used_ns;
        };
        let (now_ns, earlier_ns) = (share.time_ns(now), mem::take(&mut self.unbilled_ns).min(UNBILLED_NS_MAX));
        share.charge_at(earlier_ns + used_ns, earlier_ns + elapsed_ns.min(STRETCH_MAX * used_ns), now_ns);
        if *overdraws {
            share.overdraw(*turn, used_ns, now_ns);
        }
        if !self.thread.as_ref().is_some_and(|own| own.0.is_detached()) {
            lane.count(elapsed_ns, now_ns);
        }
    }

    fn share(&self) -> Option<&Arc<Share>> {
        self.tenant.as_ref().map(|tenant| &tenant.share)
    }

    #[inline]
    fn has_used_slice(&mut self, now: Instant) -> bool {
        if now < self.check_at {
            return false;
        }
        let elapsed_ns = nanos(now - self.since);
        self.check_at = now + Duration::from_nanos(SLICE_NS - elapsed_ns % SLICE_NS);
        elapsed_ns >= LONE_SLICE_NS
            || (elapsed_ns >= SLICE_NS && self.share().is_some_and(|share| !share.is_alone_at(share.time_ns(now))))
    }

    fn take_thread(&mut self) -> Option<OwnThread> {
        let own = self.thread.take();
        own.or_else(|| Some(OwnThread(Thread::take()?, self.share().cloned().inspect(|share| share.begin_detached()))))
    }

    #[cold]
    fn end_slice(&mut self, now: Instant) {
        self.charge(now);
        let Some(mut own) = self.take_thread() else { return };
        own.0.detach();
        if let Some(share) = self.share()
            && let Some(delay) = share.delay(share.time_ns(Instant::now()))
        {
            #[expect(clippy::disallowed_methods, reason = "the simulator has no detached polls")]
            own.0.block(|| std::thread::sleep(delay));
            share.count_wait(delay);
        }
        (self.thread, self.since) = (Some(own), Instant::now());
        self.laps.current.waiting_ns += nanos(self.since - now);
    }

    fn bind(&mut self, share: &Arc<Share>, wait_max: Option<Duration>) -> &Tenant {
        self.tenant.take_if(|tenant| !Arc::ptr_eq(&tenant.share, share));
        let new = || Tenant { share: share.clone(), lane: share.lane(), wait_max, turn: Turn::Due, overdraws: false };
        let tenant = self.tenant.get_or_insert_with(new);
        tenant.wait_max = wait_max;
        tenant
    }
}

impl Tenant {
    /// The longest wait, if the task must wait before it runs.
    fn wait(&self, now: Instant) -> Option<Duration> {
        self.wait_max.filter(|_| self.share.must_wait(&self.lane, self.share.time_ns(now)))
    }
}

fn with_running<T>(change: impl FnOnce(&mut Running) -> T) -> Option<T> {
    RUNNING.with_borrow_mut(|running| running.as_mut().map(change))
}

pin_project! {
    pub(crate) struct Task<F> {
        #[pin]
        future: F,
        resting: Resting,
        turn: Option<Pin<Box<dyn Future<Output = Turn> + Send>>>,
    }
}

impl<F> Task<F> {
    pub(crate) fn new(future: F) -> Self {
        Self { future, resting: Resting::new(now()), turn: None }
    }

    /// When its last poll ended.
    pub(crate) fn polled_at(&self) -> Instant {
        self.resting.since
    }

    /// Joins its tenant's lane on the current runtime.
    pub(crate) fn change_lane(self: Pin<&mut Self>) {
        self.project().resting.tenant.iter_mut().for_each(|tenant| tenant.lane = tenant.share.lane());
    }
}

impl<F: Future> Future for Task<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let (task, now) = (self.project(), pass::begin_poll());
        let (Resting { tenant, since, laps, .. }, mut turn_ns, mut granted) = (&mut *task.resting, 0, Turn::Due);
        if task.turn.is_none() {
            laps.current.idle_ns += nanos(now - mem::replace(since, now));
            if let Some((tenant, wait_max)) = tenant.as_ref().and_then(|tenant| Some((tenant, tenant.wait(now)?))) {
                *task.turn = Some(Box::pin(tenant.share.clone().await_turn(tenant.lane.clone(), wait_max)));
            }
        }
        if let Some(turn) = task.turn {
            granted = ready!(turn.as_mut().poll(context));
            (*task.turn, turn_ns) = (None, nanos(now - mem::replace(since, now)));
        }
        tenant.iter_mut().for_each(|tenant| (tenant.turn, tenant.overdraws) = (granted, false));
        laps.begin_poll(turn_ns);
        #[cfg(feature = "probe")]
        let _counting = crate::probe::Counting::set(true);
        Running::run(task.resting, || task.future.poll(context)).0
    }
}

/// Wraps the outermost future of a task that works for tenants. Its runtime must have one worker thread.
pub fn task<F: Future>(future: F) -> impl Future<Output = F::Output> {
    Task::new(future)
}

/// Runs work outside a [`task`], so that it can detach at its checkpoints. Returns its processor time too.
pub fn measure<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let (output, used_ns) = Running::run(&mut Resting::new(Instant::now()), work);
    (output, Duration::from_nanos(used_ns))
}

/// Charges the current task to a tenant, and makes it wait in the tenant's lane, now and before each later poll. After `wait_max`
/// the task runs anyway, and must ask whether it [may begin](may_begin) new work.
pub fn work_for(share: &Arc<Share>, wait_max: Duration) -> impl Future<Output = ()> + use<> {
    let mut must_wait = with_running(|running| {
        let has_waited =
            running.tenant.as_ref().is_some_and(|it| it.wait_max.is_some() && Arc::ptr_eq(&it.share, share));
        let since = running.since;
        let tenant = running.bind(share, Some(wait_max));
        !has_waited && tenant.wait(since).is_some()
    });
    poll_fn(move |context| {
        if must_wait.take() != Some(true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}

/// Whether the current poll may begin work that needs this turn.
#[inline]
pub fn may_begin(needed: Turn) -> bool {
    let claim = |tenant: &mut Tenant| {
        tenant.overdraws |= (needed..Turn::Due).contains(&tenant.turn);
        tenant.turn >= needed
    };
    with_running(|running| running.tenant.as_mut().is_none_or(claim)).unwrap_or(true)
}

/// Charges the current task to a tenant. It does not wait in a lane, so it must yield and [repay](Share::repay) by itself.
pub fn charge_to(share: &Arc<Share>) {
    with_running(|running| _ = running.bind(share, None));
}

/// Lets the current task bypass its lane until the next [`work_for`], because another tenant may be waiting for it.
pub fn exempt() {
    with_running(|running| running.tenant.as_mut().map(|tenant| tenant.wait_max = None));
}

/// Detaches a long poll, and pauses it while its tenant has too much debt. Returns the time. The caller must hold no lock that
/// other tasks need.
pub fn checkpoint() -> Instant {
    #[cfg(feature = "probe")]
    crate::probe::checkpoint();
    let now = Instant::now();
    let check = |running: &mut Running| {
        running.now = now;
        if running.has_used_slice(now) {
            running.end_slice(now);
            running.now = running.since;
        }
        running.now
    };
    with_running(check).unwrap_or(now)
}

/// The time of the current poll's start or last [`checkpoint`]. It serves for deadlines and statistics, and never for a lease.
#[inline]
pub fn now() -> Instant {
    with_running(|running| running.now).unwrap_or_else(Instant::now)
}

/// Ends the current task's lap, and begins the next.
#[inline]
pub fn lap(now: Instant) -> Lap {
    with_running(|running| running.laps.take(nanos(now - running.since))).unwrap_or_default()
}

/// Begins a lap with the current poll, because a request has arrived. The poll's wait in its lane belongs to the lap.
pub fn restart_lap() {
    with_running(|running| running.laps.restart());
}

/// As [`restart_lap`], but leaves out the part of the current poll before `earliest`.
pub fn restart_lap_after(earliest: Instant) {
    with_running(|running| {
        if earliest > running.since {
            running.laps.take(nanos(earliest - running.since));
        }
        running.laps.restart();
    });
}

/// Corrects the current lap, when the task knows what it was idle for.
pub fn edit_lap(edit: impl FnOnce(&mut Lap)) {
    with_running(|running| edit(&mut running.laps.current));
}

/// Runs long work that has no checkpoints, while another thread runs the runtime's tasks.
pub fn apart<T>(work: impl FnOnce() -> T) -> T {
    #[cfg(feature = "probe")]
    let _counting = crate::probe::Counting::set(false);
    let Some(own) = with_running(Running::take_thread).flatten() else { return work() };
    let output = own.0.block(work);
    with_running(|running| (running.thread, running.now) = (Some(own), Instant::now()));
    output
}

/// Reaches a [`checkpoint`] now and then, in a loop whose steps are too short for one each.
#[derive(Debug, Default)]
pub struct Pace(usize);

impl Pace {
    /// Counts a step that has handled so many bytes.
    #[inline]
    pub fn count(&mut self, bytes: usize) {
        const STEP_BYTES: usize = 256;
        self.0 += STEP_BYTES + bytes;
        if self.0 >= 64 * STEP_BYTES {
            self.0 = 0;
            checkpoint();
        }
    }
}

/// The same items, with a [`checkpoint`] now and then.
pub fn paced<I: IntoIterator>(items: I) -> impl Iterator<Item = I::Item> {
    let mut pace = Pace::default();
    items.into_iter().inspect(move |_| pace.count(0))
}

/// Gives a buffer this capacity. Unlike [`Vec::reserve`], it copies between checkpoints, and not under a lock of the allocator
/// that other threads need.
pub fn grow(buffer: &mut Vec<u8>, capacity: usize) {
    for piece in mem::replace(buffer, Vec::with_capacity(capacity)).chunks(256 * 1024) {
        buffer.extend_from_slice(piece);
        checkpoint();
    }
}
