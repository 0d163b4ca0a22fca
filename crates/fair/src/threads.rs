//! The threads that serve tenants, and the thread on which each connection runs.
//!
//! A thread that is half idle sleeps and wakes for nearly every command, and each tenant's batches wake every thread that has one
//! of its connections. One busy thread finds many connections ready at once. So a node uses as few threads as keep up:
//!
//! 1. Each task has a fixed *position* between 0 and 1. Consecutive tasks are far apart.
//! 2. The *width* is the number of threads in use, and may be a fraction. A task belongs on thread `position × width`, rounded down.
//! 3. A saturated thread raises the width. While the first thread has time to spare, the width falls half as fast.
//! 4. A task that is on another thread than it belongs on moves between two polls. Only tasks that run often do.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    task::Poll,
};

use tokio::{runtime::Handle, time::Instant};

use crate::{MILLISECOND, nanos, task::Task};

/// A width of one thread.
const ONE: u32 = 1 << 16;
/// The time over which a thread's load is measured.
const WINDOW_NS: u64 = 50 * MILLISECOND;
/// The loads above which the width rises by an eighth, and below which it falls by a sixteenth.
const SATURATED_PERCENT: u64 = 92;
const SPARE_PERCENT: u64 = 85;
/// A task moves at most once in so many polls.
const POLLS_MIN: u32 = 16;

/// The threads that serve tenants. Each has its own runtime, because the threads of a shared one would wake each other to steal work.
#[derive(Clone)]
pub struct Threads(Arc<Shared>);

struct Shared {
    threads: Vec<Thread>,
    width: AtomicU32,
    tasks: AtomicU32,
    began: Instant,
}

struct Thread {
    runtime: Handle,
    /// When its window began, and for how long it had been busy by then.
    since_ns: AtomicU64,
    busy_ns: AtomicU64,
}

/// A [`task`](crate::task()) that can change its thread.
pub struct Movable<F> {
    task: Pin<Box<Task<F>>>,
    shared: Arc<Shared>,
    position: u16,
    thread: usize,
    /// Whether it stays on its first thread.
    pub is_pinned: bool,
}

impl Threads {
    /// Uses these runtimes, which have one worker each. There must be at least one.
    pub fn new(runtimes: impl IntoIterator<Item = Handle>) -> Self {
        let thread = |runtime| Thread { runtime, since_ns: 0.into(), busy_ns: 0.into() };
        let threads = runtimes.into_iter().map(thread).collect();
        Self(Arc::new(Shared { threads, width: ONE.into(), tasks: 0.into(), began: Instant::now() }))
    }

    /// Wraps the outermost future of a task, which its caller spawns.
    pub fn task<F: Future<Output = ()>>(&self, future: F) -> Movable<F> {
        let position = (self.0.tasks.fetch_add(1, Relaxed) as u16).reverse_bits();
        let (task, thread) = (Box::pin(Task::new(future)), self.0.thread_of(position));
        Movable { task, shared: self.0.clone(), position, thread, is_pinned: false }
    }

    /// Starts a short task.
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        let task = Movable { is_pinned: true, ..self.task(future) };
        task.runtime().spawn(task.run());
    }
}

impl<F: Future<Output = ()>> Movable<F> {
    /// The runtime on which it must [run](Movable::run).
    pub fn runtime(&self) -> Handle {
        self.shared.threads[self.thread].runtime.clone()
    }

    /// Runs it to its end, or returns it to be spawned on another runtime.
    pub async fn run(mut self) -> Option<Self> {
        self.task.as_mut().change_lane();
        let mut polls = 0_u32;
        let moves = poll_fn(|context| {
            let has_ended = self.task.as_mut().poll(context).is_ready();
            self.shared.measure(self.thread, self.task.polled_at());
            polls = polls.saturating_add(1);
            if has_ended {
                return Poll::Ready(false);
            } else if polls < POLLS_MIN || self.is_pinned {
                return Poll::Pending;
            }
            let last = std::mem::replace(&mut self.thread, self.shared.thread_of(self.position));
            if last == self.thread { Poll::Pending } else { Poll::Ready(true) }
        });
        moves.await.then_some(self)
    }
}

impl Shared {
    fn thread_of(&self, position: u16) -> usize {
        ((u64::from(position) * u64::from(self.width.load(Relaxed))) >> 32) as usize
    }

    /// Ends the window of a thread if it is due, and adjusts the width to its load.
    fn measure(&self, index: usize, now: Instant) {
        let (Thread { runtime, since_ns, busy_ns }, now_ns) = (&self.threads[index], nanos(now - self.began));
        if now_ns < since_ns.load(Relaxed) + WINDOW_NS || self.threads.len() == 1 {
            return;
        }
        let total_ns = nanos(runtime.metrics().worker_total_busy_duration(0));
        // The runtime publishes that total only now and then.
        if total_ns == busy_ns.load(Relaxed) {
            return;
        }
        // A detached poll may end the same window.
        let [busy, elapsed] = [(busy_ns, total_ns), (since_ns, now_ns)]
            .map(|(last_ns, new_ns)| new_ns.saturating_sub(last_ns.fetch_max(new_ns, Relaxed)));
        let width_max = self.threads.len() as u32 * ONE;
        self.width.update(Relaxed, Relaxed, |width| adjusted(width, index, busy, elapsed).clamp(ONE, width_max));
    }
}

/// The width after the thread with this index was busy for a part of its window.
fn adjusted(width: u32, index: usize, busy_ns: u64, elapsed_ns: u64) -> u32 {
    match (100 * busy_ns).checked_div(elapsed_ns) {
        Some(SATURATED_PERCENT..) => width + width / 8,
        Some(..SPARE_PERCENT) if index == 0 => width - width / 16 * (elapsed_ns / WINDOW_NS).min(16) as u32,
        _ => width,
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::HashSet, time::Duration};

    use parking_lot::Mutex;
    use tokio::{
        runtime::{Builder, Runtime},
        task::yield_now,
    };

    use super::*;

    fn two_threads() -> ([Runtime; 2], Threads) {
        let runtimes = [(); 2].map(|()| Builder::new_multi_thread().worker_threads(1).build().unwrap());
        let threads = Threads::new(runtimes.iter().map(|runtime| runtime.handle().clone()));
        (runtimes, threads)
    }

    async fn follow(mut task: Movable<impl Future<Output = ()> + Send + 'static>) {
        while let Some(moved) = task.runtime().spawn(task.run()).await.unwrap() {
            task = moved;
        }
    }

    #[test]
    fn the_width_decides_how_many_tasks_leave_the_first_thread() {
        let (_runtimes, threads) = two_threads();
        let on_second = [ONE, ONE * 4 / 3 + 1, 2 * ONE].map(|width| {
            threads.0.width.store(width, Relaxed);
            (0..64).map(|_| threads.task(async {}).thread).sum::<usize>()
        });
        assert_eq!(on_second, [0, 16, 32]);
    }

    #[test]
    fn a_saturated_thread_outweighs_an_idle_first_one() {
        let after = |width, index, percent| adjusted(width, index, WINDOW_NS / 100 * percent, WINDOW_NS);
        assert!(after(after(ONE, 1, 100), 0, 0) > ONE);
        assert_eq!([after(ONE, 1, 0), after(ONE, 0, SPARE_PERCENT)], [ONE, ONE]);
        assert!(adjusted(16 * ONE, 0, 0, 20 * WINDOW_NS) <= ONE, "an idle second undoes a burst");
    }

    #[test]
    fn busy_tasks_spread_unless_they_are_pinned() {
        let (runtimes, threads) = two_threads();
        let seen = Arc::new(Mutex::new(HashSet::new()));
        let [first, second, third, mut pinned] = [0, 1, 2, 3].map(|number| {
            let seen = seen.clone();
            threads.task(async move {
                let mut last_polls = 2 * POLLS_MIN;
                while last_polls > 0 {
                    let began = Instant::now();
                    while began.elapsed() < Duration::from_millis(1) {}
                    seen.lock().insert((number, Handle::current().id()));
                    last_polls -= u32::from(seen.lock().len() > 4);
                    yield_now().await;
                }
            })
        });
        pinned.is_pinned = true;
        runtimes[0].block_on(async { tokio::join!(follow(first), follow(second), follow(third), follow(pinned)) });
        let moved = Vec::from_iter((0..4).filter(|number| seen.lock().contains(&(*number, runtimes[1].handle().id()))));
        assert_eq!(moved, [1]);
    }
}
