//! The leader's side: takes the nodes' reports, and answers each one when there is news for its node.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard, PoisonError},
};

use peer::message::{ShareReport, Told};
use state::ids::NodeId;
use tokio::{sync::Notify, time::sleep};

use crate::{
    lease::leadership::Leadership,
    rate_limit::ClusterShares,
    timing::{RENEWAL_WAIT_MAX, SHARES_HOLD},
};

/// The shares of all nodes, and who waits for news of them.
#[derive(Debug, Default)]
pub(crate) struct ShareAllocator {
    shares: Mutex<ClusterShares>,
    news: Notify,
}

impl ShareAllocator {
    fn shares(&self) -> MutexGuard<'_, ClusterShares> {
        self.shares.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a report, and answers it when there is news for its node or a moment has passed. None when this node does
    /// not lead.
    pub(crate) async fn answer(&self, leadership: &Leadership, report: ShareReport) -> Option<Told> {
        let (node, cluster) = (report.node, leadership.cluster());
        let (term, members) = confirm(leadership).await?;
        if !members.contains(&node) {
            return Some(Told::Refused(format!("node {node} is no member")));
        }
        let heard = {
            let mut shares = self.shares();
            shares.enter(term, cluster.now());
            shares.hear(&report, cluster.now())
        };
        if heard.is_news {
            self.news.notify_waiters();
        }
        let hold = sleep(SHARES_HOLD);
        tokio::pin!(hold);
        loop {
            let news = self.news.notified();
            tokio::pin!(news);
            news.as_mut().enable();
            if self.shares().has_news(node, &members, cluster.now()) {
                break;
            }
            tokio::select! {
                () = &mut hold => break,
                () = news => {}
            }
        }
        // What is said now must not come from a leader that was followed by another meanwhile.
        let (still, members) = confirm(leadership).await?;
        if still != term {
            return None;
        }
        let now = cluster.now();
        let mut shares = self.shares();
        shares.enter(term, now);
        let answer = if shares.is_last(node, heard.visit) { shares.answer(node, &members, now) } else { None };
        Some(answer.map_or(Told::Unknown, Told::Shares))
    }
}

/// Confirms that this node leads, and has led since before this call. Answers its term and the group's nodes.
async fn confirm(leadership: &Leadership) -> Option<(u64, BTreeSet<NodeId>)> {
    let confirmed = leadership.confirm(RENEWAL_WAIT_MAX).await?;
    Some((confirmed.term, leadership.cluster().member_nodes()))
}
