//! The task that reports this node's shares to the leader, and takes up the answers.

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
    timing::{RENEWAL, RENEWAL_WAIT_MAX, SHARES_PAUSE, SHARES_PAUSE_PER_SCOPE},
};

/// The task that holds this node's shares.
pub(crate) struct ShareHolder {
    pub cluster: Arc<Cluster>,
    pub dispatch: Arc<dyn Dispatch>,
    pub(crate) shares: NodeShares,
    /// Scopes whose buckets send word.
    pub(crate) called: UnboundedReceiver<ScopeId>,
}

impl ShareHolder {
    /// Exchanges for as long as the task lives.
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
                // A bucket gets low, and the leader must know at once. The answer to the earlier question is never
                // taken.
                None => continue,
            };
            if let Told::Shares(told) = told {
                self.shares.take(told, reported_at, self.cluster.now());
                self.rest(began + self.pause()).await;
            } else {
                self.cluster.values.await_news(Instant::now() + RENEWAL).await;
            }
        }
    }

    /// The least time between two reports, by their length.
    fn pause(&self) -> Duration {
        SHARES_PAUSE + SHARES_PAUSE_PER_SCOPE * u32::try_from(self.shares.len()).unwrap_or(u32::MAX)
    }

    /// Waits for the answer and listens to the buckets meanwhile. None when a bucket gets low first.
    async fn listen(&mut self, asked: impl Future<Output = Told>, began: Instant) -> Option<Told> {
        tokio::pin!(asked);
        let mut is_urgent = false;
        loop {
            let may_ask_again = began + self.pause();
            tokio::select! {
                told = &mut asked => return Some(told),
                Some(scope) = self.called.recv() => is_urgent |= self.shares.follow(scope),
                () = sleep_until(may_ask_again), if is_urgent => return None,
            }
        }
    }

    /// Listens to the buckets until then.
    async fn rest(&mut self, until: Instant) {
        loop {
            tokio::select! {
                () = sleep_until(until) => return,
                Some(scope) = self.called.recv() => drop(self.shares.follow(scope)),
            }
        }
    }
}
