//! The production environment: the operating system's clocks, threads and randomness.

use std::{
    io,
    sync::{Arc, Condvar, Mutex, PoisonError, mpsc},
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use rustix::time::{ClockId, clock_gettime};

use super::{Body, Boot, Env, Join, Signal};

/// The [`Env`] that the operating system provides.
#[derive(Debug)]
pub struct System {
    started: Instant,
    started_at_boottime: Duration,
    boot_id: Option<u128>,
}

impl System {
    /// Creates the environment. Its clocks count from now.
    pub fn new() -> Self {
        Self { started: Instant::now(), started_at_boottime: since_boot(), boot_id: boot_id() }
    }
}

impl Default for System {
    fn default() -> Self {
        Self::new()
    }
}

impl Env for System {
    fn spawn(&self, name: &str, body: Body) -> io::Result<Box<dyn Join>> {
        let handle = thread::Builder::new().name(name.to_owned()).spawn(body)?;
        Ok(Box::new(handle))
    }

    fn run_blocking(&self, body: Body) {
        drop(tokio::task::spawn_blocking(body));
    }

    fn run_in_background(&self, body: Body) {
        // A thread cannot raise its priority again after lowering it, so the work gets a thread of its own. A blocking
        // thread of the runtime joins it, so that the runtime waits for it at shutdown.
        self.run_blocking(Box::new(move || {
            let (sender, receiver) = mpsc::channel::<Body>();
            let low_priority = move || {
                lower_priority();
                receiver.iter().for_each(|body| body());
            };
            match thread::Builder::new().name("background".to_owned()).spawn(low_priority) {
                Ok(thread) => {
                    sender.send(body).expect("it takes one");
                    drop(sender);
                    Box::new(thread).join();
                }
                Err(error) => {
                    tracing::warn!(%error, "no thread for what goes on in the background: it does not stand back");
                    body();
                }
            }
        }));
    }

    fn signal(&self) -> Arc<dyn Signal> {
        Arc::new(Flag::default())
    }

    fn monotonic(&self) -> Duration {
        self.started.elapsed()
    }

    fn boottime(&self) -> Duration {
        since_boot().saturating_sub(self.started_at_boottime)
    }

    fn unix_ms(&self) -> u64 {
        #[expect(clippy::disallowed_methods, reason = "this is what everyone else takes the time from")]
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }

    fn boot(&self) -> Option<Boot> {
        self.boot_id.map(|id| Boot { id, uptime: since_boot() })
    }

    fn random_u64(&self) -> u64 {
        getrandom::u64().expect("the operating system always has randomness once it has started")
    }
}

/// A clock that counts suspensions. Linux has a separate one. On other systems, such as macOS, the POSIX monotonic
/// clock counts them, and [`Instant`] uses a different clock.
#[cfg(target_os = "linux")]
const BOOT_CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const BOOT_CLOCK: ClockId = ClockId::Monotonic;

/// Reads the UUID that Linux generates at each boot. A container sees its host's.
fn boot_id() -> Option<u128> {
    let uuid = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    u128::from_str_radix(&uuid.trim().replace('-', ""), 16).ok()
}

fn since_boot() -> Duration {
    Duration::try_from(clock_gettime(BOOT_CLOCK)).expect("it counts up from zero")
}

/// The niceness of background threads, which gives them about a tenth of a normal thread's share of a busy CPU. With a
/// smaller share, a persistently busy node would reach its limit of unwritten data before a checkpoint ends.
#[cfg(target_os = "linux")]
const BACKGROUND_NICE: i32 = 10;

/// Lowers the priority of the calling thread only, because on Linux niceness is per thread.
#[cfg(target_os = "linux")]
fn lower_priority() {
    if let Err(error) = rustix::process::nice(BACKGROUND_NICE) {
        tracing::warn!(%error, "what goes on in the background cannot stand back");
    }
}

#[cfg(not(target_os = "linux"))]
fn lower_priority() {}

impl Join for thread::JoinHandle<()> {
    fn join(self: Box<Self>) {
        // The panic hook has already reported any panic. The caller only needs to know that the thread ended.
        let _ = thread::JoinHandle::join(*self);
    }
}

#[derive(Debug, Default)]
struct Flag {
    raised: Mutex<bool>,
    wake: Condvar,
}

impl Signal for Flag {
    fn raise(&self) {
        let mut raised = self.raised.lock().unwrap_or_else(PoisonError::into_inner);
        // A notification costs a system call, so skip it if the flag is already raised.
        if !std::mem::replace(&mut *raised, true) {
            self.wake.notify_one();
        }
    }

    fn wait(&self, timeout: Option<Duration>) -> bool {
        let raised = self.raised.lock().unwrap_or_else(PoisonError::into_inner);
        let mut raised = match timeout {
            None => self.wake.wait_while(raised, |raised| !*raised).unwrap_or_else(PoisonError::into_inner),
            Some(timeout) => {
                let waited = self.wake.wait_timeout_while(raised, timeout, |raised| !*raised);
                waited.unwrap_or_else(PoisonError::into_inner).0
            }
        };
        std::mem::take(&mut *raised)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::{
        super::{background, blocking},
        *,
    };

    fn nice() -> i32 {
        rustix::process::nice(0).unwrap()
    }

    #[tokio::test]
    async fn what_goes_on_in_the_background_stands_back_and_nothing_else_does() {
        let before = nice();
        let aside = background(&System::new(), nice).await;
        assert_eq!(aside, (before + BACKGROUND_NICE).min(19), "as far as it goes");
        assert_eq!(blocking(&System::new(), nice).await, before);
        assert_eq!(nice(), before);
    }
}
