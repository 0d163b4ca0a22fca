//! The production environment: the operating system's clocks, threads and randomness.

use std::{
    io,
    sync::{Arc, mpsc},
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use parking_lot::{Condvar, Mutex};
use platform::{boot_id, since_boot};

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
                if let Err(error) = platform::lower_thread_priority() {
                    tracing::warn!(%error, "what goes on in the background cannot stand back");
                }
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

    fn resident_bytes(&self) -> Option<usize> {
        platform::resident_bytes()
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
        let mut raised = self.raised.lock();
        // A notification costs a system call, so skip it if the flag is already raised.
        if !std::mem::replace(&mut *raised, true) {
            self.wake.notify_one();
        }
    }

    fn wait(&self, timeout: Option<Duration>) -> bool {
        let mut raised = self.raised.lock();
        match timeout {
            None => self.wake.wait_while(&mut raised, |raised| !*raised),
            Some(timeout) => _ = self.wake.wait_while_for(&mut raised, |raised| !*raised, timeout),
        }
        std::mem::take(&mut *raised)
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{background, blocking},
        *,
    };

    fn nice() -> i32 {
        rustix::process::nice(0).unwrap()
    }

    #[tokio::test]
    #[cfg_attr(not(target_os = "linux"), ignore = "only Linux has a niceness for each thread")]
    async fn what_goes_on_in_the_background_stands_back_and_nothing_else_does() {
        let before = nice();
        let aside = background(&System::new(), nice).await;
        assert_eq!(aside, (before + 10).min(19), "as far as it goes");
        assert_eq!(blocking(&System::new(), nice).await, before);
        assert_eq!(nice(), before);
    }
}
