//! Threads, the operating system's clocks, and randomness. A group gets these through [`Env`], so that a simulator can
//! replace [`System`]. Async tasks, timers and their clock come directly from Tokio, so a simulator must also control
//! the runtime.
//!
//! The log's threads, checkpoints and snapshot transfers block on threads that [`Env`] provides, and wait on its
//! signals. This lets a simulator schedule them. Applying entries reads the store on the runtime's own thread.

use std::{
    fmt, io,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use tokio::sync::oneshot;

#[cfg(any(test, feature = "testing"))]
mod suspendable;
mod system;

#[cfg(any(test, feature = "testing"))]
pub use suspendable::Suspendable;
pub use system::System;

/// The function that a thread runs.
pub type Body = Box<dyn FnOnce() + Send>;

/// A group's source of threads, clocks and randomness.
pub trait Env: Send + Sync + fmt::Debug + 'static {
    /// Starts a thread that may block. Fails if the operating system cannot create one.
    fn spawn(&self, name: &str, body: Body) -> io::Result<Box<dyn Join>>;
    /// Runs blocking work on the current runtime's blocking thread pool.
    fn run_blocking(&self, body: Body);
    /// Like [`Env::run_blocking`], at a lower CPU priority. For long work that is not urgent.
    fn run_in_background(&self, body: Body);
    /// Creates a signal for one thread to wait on.
    fn signal(&self) -> Arc<dyn Signal>;
    /// The time since a fixed moment of this process, excluding suspensions of the machine. Use it to measure work and
    /// waits.
    fn monotonic(&self) -> Duration;
    /// The time since a fixed moment of this process, including suspensions. Use it for leases and anything else that
    /// other machines also time, because their clocks keep running while this machine is suspended.
    fn boottime(&self) -> Duration;
    /// The wall clock, in milliseconds since the Unix epoch.
    fn unix_ms(&self) -> u64;
    /// Identifies the machine's current boot, or returns `None` if the operating system cannot.
    fn boot(&self) -> Option<Boot> {
        None
    }
    /// The resident memory of the node, if it can be measured.
    fn resident_bytes(&self) -> Option<usize> {
        None
    }
    /// The time that a simulator, whose computations take none, lets pass before a long entry is applied.
    fn long_apply_time(&self) -> Option<Duration> {
        None
    }

    /// Returns an unpredictable random number.
    fn random_u64(&self) -> u64;
}

/// One boot of a machine. Two processes that see the same id share the boot clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Boot {
    /// Unique among all boots of all machines.
    pub id: u128,
    /// The time since the boot, suspensions included.
    pub uptime: Duration,
}

/// Runs `work` on a blocking thread, and returns a future of its result. The work starts immediately, and continues if
/// the future is dropped.
///
/// # Panics
/// If `work` panics.
pub fn blocking<T, F>(env: &dyn Env, work: F) -> impl Future<Output = T> + use<T, F>
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    let (body, answer) = answered(work);
    env.run_blocking(body);
    async move { answer.await.expect(OUTLIVES) }
}

/// Like [`blocking`], but [at a lower priority](Env::run_in_background).
///
/// # Panics
/// If `work` panics.
pub async fn background<T: Send + 'static>(env: &dyn Env, work: impl FnOnce() -> T + Send + 'static) -> T {
    let (body, answer) = answered(work);
    env.run_in_background(body);
    answer.await.expect(OUTLIVES)
}

const OUTLIVES: &str = "work that blocks does not panic, and its runtime outlives the task that waits for it";

fn answered<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> (Body, oneshot::Receiver<T>) {
    let (sender, answer) = oneshot::channel();
    let body = move || {
        // The receiver may have given up waiting.
        let _ = sender.send(work());
    };
    (Box::new(body), answer)
}

/// Blocks the current thread until `future` completes. The thread must not be a runtime worker, and the future must not
/// need a runtime.
pub fn block_on<F: Future>(env: &dyn Env, future: F) -> F::Output {
    let signal = env.signal();
    let waker = Waker::from(Arc::new(Raiser(signal.clone())));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => drop(signal.wait(None)),
        }
    }
}

struct Raiser(Arc<dyn Signal>);

impl Wake for Raiser {
    fn wake(self: Arc<Self>) {
        self.0.raise();
    }
}

/// A running thread.
pub trait Join: Send {
    /// Blocks until the thread has returned or panicked.
    fn join(self: Box<Self>);
}

/// A flag that one thread waits for and any thread can raise. It stays raised until a wait consumes it, so an early
/// raise is not lost.
pub trait Signal: Send + Sync + fmt::Debug {
    /// Raises the flag and wakes the waiting thread.
    fn raise(&self);
    /// Blocks until the flag is raised, and lowers it. Returns false if `timeout` passes first.
    fn wait(&self, timeout: Option<Duration>) -> bool;
}

/// [`Env::boottime`] in nanoseconds, the unit of leases and rate shares. It overflows after 584 years.
pub fn boottime_ns(env: &dyn Env) -> u64 {
    u64::try_from(env.boottime().as_nanos()).unwrap_or(u64::MAX)
}

/// Unpredictable random bytes.
pub fn random_bytes<const N: usize>(env: &dyn Env) -> [u8; N] {
    let mut bytes = [0; N];
    for chunk in bytes.chunks_mut(size_of::<u64>()) {
        chunk.copy_from_slice(&env.random_u64().to_le_bytes()[..chunk.len()]);
    }
    bytes
}
