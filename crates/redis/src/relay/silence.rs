//! Notices a node of the target that has gone silent without closing its connections.
//!
//! The relay cannot tell that from a client that waits, as a subscriber does. So it asks the node on a new connection. All
//! relayed connections to one URL share these checks.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use state::moves::Relay;
use tokio::time::{Instant, sleep_until};

use super::dial::Dialer;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The last check of a URL. Its lock is held during the next one.
type LastCheck = tokio::sync::Mutex<Check>;

#[derive(Clone, Copy)]
struct Check {
    ended_at: Instant,
    was_silent: bool,
}

/// The URLs to which connections are relayed now.
#[derive(Default)]
pub(crate) struct Checks(Mutex<HashMap<String, Weak<LastCheck>>>);

impl Checks {
    /// Returns when the node at `url`, which has just answered, no longer does.
    pub(super) async fn await_silence(&self, relay: &Relay, url: &str) {
        let (last, mut seen_at) = (self.of(url), Instant::now());
        loop {
            sleep_until(seen_at + CHECK_INTERVAL).await;
            let mut check = last.lock().await;
            if check.ended_at <= seen_at {
                let was_silent = match Dialer::new(relay, false) {
                    Ok(dialer) => dialer.is_silent(url).await,
                    Err(_) => false,
                };
                *check = Check { ended_at: Instant::now(), was_silent };
            }
            if check.was_silent {
                return;
            }
            seen_at = check.ended_at;
        }
    }

    fn of(&self, url: &str) -> Arc<LastCheck> {
        let mut urls = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        urls.get(url).and_then(Weak::upgrade).unwrap_or_else(|| {
            let last = Arc::new(LastCheck::new(Check { ended_at: Instant::now(), was_silent: false }));
            urls.retain(|_, other| other.strong_count() > 0);
            urls.insert(url.to_owned(), Arc::downgrade(&last));
            last
        })
    }
}
