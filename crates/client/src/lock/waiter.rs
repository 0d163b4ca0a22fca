//! Waits until a lock may be free.
//!
//! An exact watch of the lock's key reports its release and its expiry. The watch begins with a snapshot, so it also shows
//! a release between the failed try and the watch. Without a watch, the waiter polls.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::store::{Store, Values};
use crate::watch::{ChangeKind, Watch, WatchEvent, WatchOptions};

/// The first and the longest pause between two tries without a watch.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(20);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(500);
/// How long to poll after the nodes have refused a watch. They may be upgraded meanwhile, or other watches may end.
const POLL_TIME: Duration = Duration::from_secs(30);

/// One client's wait for one lock.
pub(super) struct Waiter<'a> {
    store: &'a Store<Values>,
    key: &'a str,
    watch: Option<Watch>,
    polls_until: Instant,
    pause: Duration,
}

impl<'a> Waiter<'a> {
    pub(super) fn new(store: &'a Store<Values>, key: &'a str) -> Self {
        Self { store, key, watch: None, polls_until: Instant::now(), pause: POLL_PAUSE_MIN }
    }

    /// Returns when it is worth trying the lock again. If the watch fails, that try reports whatever also concerns the
    /// lock, such as an outage or the end of the API key.
    pub(super) async fn wait(&mut self) {
        if Instant::now() >= self.polls_until {
            match self.await_release().await {
                Ok(()) => return,
                Err(error) if is_lasting(&error) => self.polls_until = Instant::now() + POLL_TIME,
                Err(_) => {}
            }
        }
        sleep(self.pause).await;
        self.pause = (self.pause * 2).min(POLL_PAUSE_MAX);
    }

    async fn await_release(&mut self) -> Result<(), Error> {
        let watch = match &mut self.watch {
            Some(watch) => watch,
            None => {
                let options = WatchOptions::new().exact().snapshot().without_values();
                self.watch.insert(self.store.watch(self.key, options).await?)
            }
        };
        let error = loop {
            match watch.next().await {
                Ok(WatchEvent::Disconnected(error)) | Err(error) => break error,
                Ok(event) if shows_release(&event) => return Ok(()),
                Ok(_) => {}
            }
        };
        self.watch = None;
        Err(error)
    }
}

fn shows_release(event: &WatchEvent) -> bool {
    match event {
        WatchEvent::Snapshot { entries, .. } => entries.is_empty(),
        WatchEvent::Changes { changes, .. } => changes.last().is_some_and(|last| last.kind == ChangeKind::Delete),
        WatchEvent::Alive { .. } | WatchEvent::Reset | WatchEvent::Disconnected(_) => false,
    }
}

/// Whether the nodes would refuse the next watch too: they lack the route, the API key has its `watches_max` streams or
/// may not read the lock's key, or that key is too long for a URL.
fn is_lasting(error: &Error) -> bool {
    matches!(error, Error::Config(_))
        || error.refusal().is_some_and(|refusal| refusal.status < 500 && refusal.rate_limit.is_none())
}
