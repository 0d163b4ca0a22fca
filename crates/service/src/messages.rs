//! Merges the published messages of one scope from the logs of both stores.
//!
//! Each log has its own order, and either may lag on this node. A message names the position of its publisher's last
//! message in the other log. It waits until that one has been passed on, so each publisher's order holds.

use std::{sync::Arc, time::Duration};

use feed::{Feed, Inbox, Reset};
use state::{
    changes::Message,
    ids::{ScopeId, Store},
};
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

use super::{Error, Service};

/// How often a waiting message looks at the other log's position.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How long a message waits for the other log.
const WAIT_MAX: Duration = Duration::from_secs(5);

const STORES: [Store; 2] = [Store::Values, Store::Cache];

/// The messages of one scope that this node applies.
pub struct Messages {
    /// For each of [`STORES`].
    logs: [(Arc<Feed>, Arc<Inbox>); 2],
    arrivals: Arc<Notify>,
    /// Since when every remaining message has been waiting for the other log.
    blocked_since: Option<Instant>,
    /// The log that is asked first, so that a busy one does not starve the other.
    first: usize,
}

impl Service {
    /// Collects the scope's messages from now on.
    ///
    /// # Errors
    /// While no generation of the Cache is running on this node.
    pub fn messages(&self, scope: ScopeId) -> Result<Messages, Error> {
        let arrivals = Arc::new(Notify::new());
        let [values, cache] = STORES.map(|store| {
            let feed = self.feed(store).ok_or(Error::NoLeader)?;
            let inbox = feed.listen(scope, arrivals.clone());
            Ok::<_, Error>((feed, inbox))
        });
        Ok(Messages { logs: [values?, cache?], arrivals, blocked_since: None, first: 0 })
    }
}

impl Messages {
    /// Waits for the next message, and returns it with the store whose log has it. It is safe to cancel.
    ///
    /// # Errors
    /// If a message may have been missed.
    pub async fn next(&mut self) -> Result<(Store, Message), Reset> {
        loop {
            if let Some(next) = self.try_next()? {
                return Ok(next);
            }
            match self.blocked_since {
                None => self.arrivals.notified().await,
                Some(since) if since.elapsed() > WAIT_MAX => return Err(Reset),
                Some(_) => drop(timeout(POLL_INTERVAL, self.arrivals.notified()).await),
            }
        }
    }

    /// As [`Messages::next`], without waiting.
    pub fn try_next(&mut self) -> Result<Option<(Store, Message)>, Reset> {
        let mut is_blocked = false;
        self.first ^= 1;
        for log in [self.first, self.first ^ 1] {
            let ((_, inbox), (other_feed, other_inbox)) = (&self.logs[log], &self.logs[log ^ 1]);
            let Some((_, after)) = inbox.peek()? else { continue };
            // The position is read first: all messages up to it are in the inbox by then.
            if other_feed.position() >= after && other_inbox.peek()?.is_none_or(|(position, _)| position > after) {
                self.blocked_since = None;
                return Ok(Some((STORES[log], inbox.pop().ok_or(Reset)?)));
            }
            is_blocked = true;
        }
        self.blocked_since = is_blocked.then(|| self.blocked_since.unwrap_or_else(Instant::now));
        Ok(None)
    }

    /// Whether all messages up to these log indexes, of the Value Store and of the Cache, have been returned.
    pub fn has_passed(&self, indexes: [u64; 2]) -> bool {
        self.logs.iter().zip(indexes).all(|((feed, inbox), index)| {
            let passed = feed.revision(0) + index;
            feed.position() >= passed && inbox.peek().is_ok_and(|next| next.is_none_or(|(next, _)| next > passed))
        })
    }

    /// Whether both logs are still those of their stores. If not, the Cache has begun anew, or this node has left its
    /// group, and messages may have been missed.
    pub fn is_current(&self, service: &Service) -> bool {
        STORES.iter().zip(&self.logs).all(|(store, (feed, _))| service.has_feed(*store, feed))
    }
}
