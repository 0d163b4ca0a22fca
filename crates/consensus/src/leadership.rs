//! Follows a group's leader, and logs every change. It is the first thing that an operator checks after writes have stalled.
//!
//! On a follower, even openraft's server metrics change with every append. So one task watches them, and wakes the others only
//! when the vote, the leader or the membership changes.

use openraft::{alias::WatchReceiverOf, async_runtime::watch::WatchReceiver as _, metrics::RaftServerMetrics};
use tokio::sync::watch;

use crate::types::{MemberId, TypeConfig};

type ServerMetrics = WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>;

/// A member's knowledge of the term and its leader.
#[derive(Clone)]
pub(crate) struct Leadership {
    metrics: ServerMetrics,
    changes: watch::Receiver<bool>,
}

impl Leadership {
    /// Starts the task, which runs for as long as the group does. At each change it tells `on_change` whether this member
    /// [is solitary](Leadership::is_solitary).
    pub(crate) fn follow(
        metrics: ServerMetrics,
        group: &'static str,
        on_change: impl Fn(bool) + Send + 'static,
    ) -> Self {
        let (announce, changes) = watch::channel(false);
        tokio::spawn(announce_changes(metrics.clone(), announce, group, on_change));
        Self { metrics, changes }
    }

    /// Whether this member leads, and has neither followers nor learners. Nothing then happens to it without an event.
    pub(crate) fn is_solitary(&self) -> bool {
        *self.changes.borrow()
    }

    /// Returns the term and its leader. [`Leadership::changed`] then waits for a later change.
    pub(crate) fn current(&mut self) -> (u64, Option<MemberId>) {
        self.changes.mark_unchanged();
        let metrics = self.metrics.borrow_watched();
        (metrics.vote.leader_id.term, metrics.current_leader)
    }

    /// Waits for a change. Returns false once the group has stopped.
    pub(crate) async fn changed(&mut self) -> bool {
        self.changes.changed().await.is_ok()
    }

    /// Waits until `is_wanted` accepts the term and its leader. Returns false if the group stops first.
    pub(crate) async fn until(&self, is_wanted: impl Fn((u64, Option<MemberId>)) -> bool) -> bool {
        let mut own = self.clone();
        while !is_wanted(own.current()) {
            if !own.changed().await {
                return false;
            }
        }
        true
    }
}

async fn announce_changes(
    mut metrics: ServerMetrics,
    announce: watch::Sender<bool>,
    group: &'static str,
    on_change: impl Fn(bool),
) {
    let (mut announced, mut logged) = (None, None);
    loop {
        let now = metrics.borrow_and_update().clone();
        let memberships = (*now.membership_config.log_id(), *now.committed_membership_config.log_id());
        let facts = (now.vote, now.state, now.current_leader, memberships);
        if announced.replace(facts) != Some(facts) {
            let is_solitary = now.state.is_leader() && now.membership_config.nodes().all(|(id, _)| *id == now.id);
            announce.send_replace(is_solitary);
            on_change(is_solitary);
        }
        let term = now.vote.leader_id.term;
        let leading = now.current_leader.map(|leader| (leader, term));
        match (leading, std::mem::replace(&mut logged, leading)) {
            (Some(new), Some(old)) if new == old => {}
            (Some((leader, _)), _) if leader == now.id => tracing::info!(group, term, "this node leads"),
            (Some((leader, _)), _) => tracing::info!(group, %leader, term, "another node leads"),
            (None, Some((former, _))) => tracing::info!(group, %former, term, "the leader is lost; none is known"),
            (None, None) => {}
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
