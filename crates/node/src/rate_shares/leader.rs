//! The leader's side of the exchange. It records each node's report, and replies when that node's shares change.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use peer::message::{ShareReport, Told};
use state::ids::NodeId;
use tokio::{sync::Notify, time::sleep};

use crate::{
    lease::leadership::Leadership,
    rate_limit::ClusterShares,
    timing::{RENEWAL_WAIT_MAX, SHARES_HOLD},
};

/// The shares of all nodes, and a signal that wakes the replies that are being held back.
#[derive(Debug, Default)]
pub(crate) struct ShareAllocator {
    shares: Mutex<ClusterShares>,
    news: Notify,
}

impl ShareAllocator {
    /// Records a report, and replies when the node's shares change or [`SHARES_HOLD`] has elapsed. Returns `None` if
    /// this node is not the leader.
    pub(crate) async fn answer(&self, leadership: &Leadership, report: ShareReport) -> Option<Told> {
        let (node, cluster) = (report.node, leadership.cluster());
        let (term, members) = confirm(leadership).await?;
        if !members.contains(&node) {
            return Some(Told::Refused(format!("node {node} is no member")));
        }
        let heard = {
            let mut shares = self.shares.lock();
            shares.enter(term, cluster.now());
            shares.record_report(&report, cluster.now())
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
            if self.shares.lock().has_news(node, &members, cluster.now()) {
                break;
            }
            tokio::select! {
                () = &mut hold => break,
                () = news => {}
            }
        }
        // Confirm again: a leader that was deposed during the wait must not hand out shares.
        let (still, members) = confirm(leadership).await?;
        if still != term {
            return None;
        }
        let now = cluster.now();
        let mut shares = self.shares.lock();
        shares.enter(term, now);
        let answer = if shares.is_last(node, heard.report_number) { shares.answer(node, &members, now) } else { None };
        Some(answer.map_or(Told::Unknown, Told::Shares))
    }
}

/// Confirms that this node is the leader. Returns its term and the member nodes.
async fn confirm(leadership: &Leadership) -> Option<(u64, BTreeSet<NodeId>)> {
    let confirmed = leadership.confirm(RENEWAL_WAIT_MAX).await?;
    Some((confirmed.term, leadership.cluster().member_nodes()))
}
