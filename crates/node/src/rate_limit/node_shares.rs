//! The node's side of rate limiting: it holds the node's shares, builds its reports, and applies the leader's replies.

use std::{collections::HashMap, sync::Arc, time::Duration};

use peer::message::{Round, ScopeReport, ScopeShare, ShareReport, Shares};
use state::ids::{NodeId, ScopeId};

use super::{Bucket, Buckets, SCOPES_MAX, Share, demand::Demand};
use crate::timing::NODE_LEASE;

/// A demand below 0.01 of the limit does not by itself put a scope into a report. With up to seven nodes, a node's
/// reserve covers it.
const DEMAND_MIN: Share = Share(Share::WHOLE.0 / 100);

/// This node's shares. Only the share task accesses them.
pub(crate) struct NodeShares {
    node: NodeId,
    buckets: Arc<Buckets>,
    taken: Round,
    default: Share,
    scopes: HashMap<ScopeId, TrackedScope>,
    /// Whether the shares were valid at the last report. If so, they must still be valid when the reply is applied.
    claimed: bool,
}

/// A scope that is in use, or has a share of its own.
struct TrackedScope {
    bucket: Arc<Bucket>,
    share: Option<Share>,
    demand: Demand,
    returned_ns: u64,
}

impl NodeShares {
    /// Starts without any share.
    pub(crate) fn new(node: NodeId, buckets: Arc<Buckets>) -> Self {
        let (taken, default) = (Round::default(), Share::NONE);
        Self { node, buckets, taken, default, scopes: HashMap::new(), claimed: false }
    }

    /// Whether the node had shares when it reported last.
    pub(crate) fn has_shares(&self) -> bool {
        self.claimed
    }

    /// The number of tracked scopes.
    pub(crate) fn len(&self) -> usize {
        self.scopes.len()
    }

    /// The node's share of a scope's limit.
    #[cfg(test)]
    pub(super) fn share(&self, scope: &ScopeId) -> Share {
        self.scopes.get(scope).and_then(|tracked| tracked.share).unwrap_or(self.default)
    }

    /// Tracks a scope whose bucket has sent a notification. Returns whether the bucket is running low. If `SCOPES_MAX`
    /// scopes are tracked already, a new one stays untracked and the result is false.
    pub(crate) fn track(&mut self, scope: ScopeId) -> bool {
        let is_known = self.scopes.contains_key(&scope);
        let bucket = self.buckets.bucket(scope);
        if !is_known && self.scopes.len() >= SCOPES_MAX {
            bucket.untrack();
            return false;
        }
        let is_short = bucket.is_short();
        self.tracked(scope);
        is_short
    }

    fn tracked(&mut self, scope: ScopeId) -> &mut TrackedScope {
        let buckets = &self.buckets;
        self.scopes.entry(scope).or_insert_with(|| TrackedScope {
            bucket: buckets.bucket(scope),
            share: None,
            demand: Demand::default(),
            returned_ns: 0,
        })
    }

    /// Builds the next report for the leader.
    pub(crate) fn report(&mut self, now: Duration) -> ShareReport {
        let now_ns = nanos(now);
        self.claimed = self.buckets.is_valid(now_ns);
        if !self.claimed {
            self.lose_all(now_ns);
        }
        let mut lines = Vec::new();
        self.scopes.retain(|scope, tracked| {
            let (asked, per_second) = tracked.bucket.asked();
            let demand = Share::ratio(tracked.demand.observe(now_ns, asked), per_second);
            let is_short = tracked.bucket.report_short();
            let returned_ns = u32::try_from(std::mem::take(&mut tracked.returned_ns)).unwrap_or(u32::MAX);
            let share = tracked.share;
            if share.is_some() || is_short || demand >= DEMAND_MIN || returned_ns > 0 {
                lines.push(ScopeReport { scope: *scope, share, demand, is_short, returned_ns });
            }
            let is_in_use = share.is_some() || is_short || demand > Share::NONE;
            if !is_in_use {
                tracked.bucket.untrack();
            }
            is_in_use
        });
        ShareReport { node: self.node, taken: self.taken, default: self.default, scopes: lines }
    }

    /// Applies the leader's reply to the report that was built at `reported_at`.
    pub(crate) fn take(&mut self, told: Shares, reported_at: Duration, now: Duration) {
        let now_ns = nanos(now);
        let valid_until_ns = nanos(reported_at + NODE_LEASE);
        // If the reported shares expired in the meantime, the leader may have given them to another node.
        let is_late = self.claimed && !self.buckets.is_valid(now_ns);
        if is_late || now_ns >= valid_until_ns {
            return;
        }
        let Shares { round, default, scopes } = told;
        self.taken = round;
        if default != self.default {
            self.default = default;
            let own = &self.scopes;
            let has_own = |scope: &ScopeId| own.get(scope).is_some_and(|tracked| tracked.share.is_some());
            self.buckets.set_default(now_ns, default, has_own);
        }
        for ScopeShare { scope, share, gift_ns } in scopes {
            let tracked = self.tracked(scope);
            tracked.share = share;
            tracked.returned_ns += tracked.bucket.set_share(now_ns, share.unwrap_or(default), u64::from(gift_ns));
        }
        self.buckets.extend(valid_until_ns);
    }

    /// Drops all shares. Without a valid lease, the leader may have given them to other nodes.
    fn lose_all(&mut self, now_ns: u64) {
        self.default = Share::NONE;
        self.taken = Round::default();
        for tracked in self.scopes.values_mut() {
            tracked.share = None;
            tracked.returned_ns = 0;
        }
        self.buckets.set_default(now_ns, Share::NONE, |_| false);
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
