//! The task that reports this node's rate limit shares to the leader and applies the replies.

use std::{sync::Arc, time::Duration};

use peer::message::{Ask, Told};
use state::ids::ScopeId;
use tokio::{
    sync::mpsc::UnboundedReceiver,
    time::{Instant, sleep_until},
};

use crate::{
    cluster::{Cluster, Dispatch},
    rate_limit::NodeShares,
    timing::{RENEWAL_INTERVAL, RENEWAL_WAIT_MAX, SHARES_PAUSE, SHARES_PAUSE_PER_SCOPE},
};

/// The task that holds this node's shares.
pub(crate) struct ShareHolder {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) dispatch: Arc<dyn Dispatch>,
    pub(crate) shares: NodeShares,
    /// Receives the scopes whose buckets have come into use or are running low.
    pub(crate) notifications: UnboundedReceiver<ScopeId>,
}

impl ShareHolder {
    /// Exchanges shares with the leader until the task is aborted.
    pub(crate) async fn run(mut self) {
        let mut had_shares = false;
        loop {
            let began = Instant::now();
            let reported_at = self.cluster.now();
            let report = self.shares.report(reported_at);
            let has_shares = self.shares.has_shares();
            if had_shares && !has_shares {
                tracing::warn!(
                    "the leader has not renewed this node's shares of the rate limits; it serves when it does"
                );
            }
            had_shares = has_shares;
            let (cluster, dispatch) = (self.cluster.clone(), self.dispatch.clone());
            let asked = cluster.ask_leader(&*dispatch, Ask::Shares(report), RENEWAL_WAIT_MAX);
            let told = match self.listen(asked, began).await {
                Some(told) => told,
                // A bucket is running low, so report again at once. The reply to the earlier report is discarded.
                None => continue,
            };
            if let Told::Shares(told) = told {
                self.shares.take(told, reported_at, self.cluster.now());
                self.rest(began + self.pause()).await;
            } else {
                self.cluster.values.await_leader_change(Instant::now() + RENEWAL_INTERVAL).await;
            }
        }
    }

    /// The minimum time between two reports. It grows with the number of tracked scopes.
    fn pause(&self) -> Duration {
        SHARES_PAUSE + SHARES_PAUSE_PER_SCOPE * u32::try_from(self.shares.len()).unwrap_or(u32::MAX)
    }

    /// Waits for the leader's reply while handling notifications from the buckets. Returns `None` if a bucket runs low
    /// before the reply arrives.
    async fn listen(&mut self, asked: impl Future<Output = Told>, began: Instant) -> Option<Told> {
        tokio::pin!(asked);
        let mut is_urgent = false;
        loop {
            let may_ask_again = began + self.pause();
            tokio::select! {
                told = &mut asked => return Some(told),
                Some(scope) = self.notifications.recv() => is_urgent |= self.shares.track(scope),
                () = sleep_until(may_ask_again), if is_urgent => return None,
            }
        }
    }

    /// Handles notifications from the buckets until the given time.
    async fn rest(&mut self, until: Instant) {
        loop {
            tokio::select! {
                () = sleep_until(until) => return,
                Some(scope) = self.notifications.recv() => drop(self.shares.track(scope)),
            }
        }
    }
}
