//! Time, threads and randomness, as this crate sees them. All of it comes through [`Env`], which is handed to a group
//! when it is built, so that a simulator can take the place of [`System`].
//!
//! Code that blocks runs only where [`Env`] puts it, and waits only for its signals. So a simulator decides whose turn
//! it is.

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

/// What a thread runs.
pub type Body = Box<dyn FnOnce() + Send>;

/// The world around a group.
pub trait Env: Send + Sync + fmt::Debug + 'static {
    /// Starts a thread that blocks at will. Fails when the operating system has no thread to give.
    fn spawn(&self, name: &str, body: Body) -> io::Result<Box<dyn Join>>;
    /// Runs what blocks beside the tasks of the current runtime, on one of its threads for that.
    fn run_blocking(&self, body: Body);
    /// As [`Env::run_blocking`], for long work that can wait: it yields to everything else that needs a processor.
    fn run_in_background(&self, body: Body);
    /// A signal that one thread waits for.
    fn signal(&self) -> Arc<dyn Signal>;
    /// The time since a fixed moment of this process, without the time for which the machine was suspended. It measures
    /// work and waits.
    fn monotonic(&self) -> Duration;
    /// The time since a fixed moment of this process, suspensions included. It counts leases, and everything else that
    /// other machines count too, since their clocks go on while this machine is suspended.
    fn boottime(&self) -> Duration;
    /// The wall clock, in milliseconds since the Unix epoch.
    fn unix_ms(&self) -> u64;
    /// The machine's present boot; none where the operating system does not identify it.
    fn boot(&self) -> Option<Boot> {
        None
    }
    /// A random number that nobody outside can guess.
    fn random_u64(&self) -> u64;
}

/// One boot of a machine. Two processes that see the same id share the boot clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Boot {
    /// Differs from that of every other boot, of any machine.
    pub id: u128,
    /// The time since the boot, suspensions included.
    pub uptime: Duration,
}

/// Runs `work` on a thread where it blocks no task, and returns its result. It begins at once, and goes on when nobody
/// waits any more.
///
/// # Panics
/// When `work` does.
pub fn blocking<T, F>(env: &dyn Env, work: F) -> impl Future<Output = T> + use<T, F>
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    let (body, answer) = answered(work);
    env.run_blocking(body);
    async move { answer.await.expect(OUTLIVES) }
}

/// As [`blocking`], but [in the background](Env::run_in_background).
///
/// # Panics
/// When `work` does.
pub(crate) async fn background<T: Send + 'static>(env: &dyn Env, work: impl FnOnce() -> T + Send + 'static) -> T {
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

/// Blocks the current thread, one that may, until `future` is done. It must need nothing of a runtime.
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
    /// Blocks until it has ended, by returning or by a panic.
    fn join(self: Box<Self>);
}

/// A flag that one thread waits for and any thread raises. It stays raised until the wait takes it, so that a
/// raise before the wait is not lost.
pub trait Signal: Send + Sync + fmt::Debug {
    /// Raises the flag and wakes the waiting thread.
    fn raise(&self);
    /// Blocks until the flag is raised, and lowers it. False when `timeout` has passed first.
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
