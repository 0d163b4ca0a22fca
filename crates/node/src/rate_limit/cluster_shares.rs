//! The leader's side of rate limiting: the shares that each node holds, and the shares that it should get.
//!
//! For every node the leader keeps the reported share (`held`) and an upper bound on the share in use (`most`). The
//! bound also covers shares granted since the report, and shares in reports that did not acknowledge the latest reply.
//! A share is raised only as far as the bounds of all other nodes allow. `rate_limit.rs` explains why this is safe.

#[cfg(test)]
mod model;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use peer::message::{Round, ScopeReport, ScopeShare, ShareReport, Shares};
use state::ids::{NodeId, ScopeId};

use super::{
    SCOPES_MAX, Share,
    bucket::SECOND_NS,
    divide::{divide, sum_max},
};
use crate::timing::{NODE_LEASE, NODE_LEASE_MARGIN};

/// How long a scope without demand keeps the shares that it has.
const IDLE_TIME_MAX: Duration = Duration::from_secs(60);
/// 1/32 of the limit. Demand changes the target shares only if one of them would move by this much, so that single
/// requests do not move the shares.
const STEP: Share = Share(Share::WHOLE.0 / 32);

/// The leader's record of all shares, for one term.
#[derive(Debug, Default)]
pub(crate) struct ClusterShares {
    term: u64,
    began_at: Duration,
    report_count: u64,
    nodes: Nodes,
    records: HashMap<ScopeId, ScopeRecord>,
}

/// The nodes whose shares have not expired.
type Nodes = BTreeMap<NodeId, NodeRecord>;

/// The leader's record of one node.
#[derive(Debug, Default)]
struct NodeRecord {
    /// The number of the node's latest report.
    report_number: u64,
    /// The number of the latest reply to the node, or 0 before the first.
    answer: u64,
    /// Whether the latest report acknowledged the latest reply. Only then is the report known to be current.
    is_acknowledged: bool,
    /// When the node's shares expire unless it reports again.
    ends_at: Duration,
    /// The node's default share as reported, and the upper bound on it.
    held: Share,
    most: Share,
}

/// The leader's record of a scope whose limit is divided by demand.
#[derive(Debug)]
struct ScopeRecord {
    parts: BTreeMap<NodeId, NodePart>,
    /// Tokens that nodes have returned and the leader has not passed on, in nanoseconds of virtual time.
    kept_ns: u64,
    /// When the scope last had demand.
    wanted_at: Duration,
}

/// One node's share of one scope's limit.
#[derive(Debug)]
struct NodePart {
    /// The reported share, or `None` if the node uses its default.
    held: Option<Share>,
    /// The upper bound on the node's scope-specific share, or `None` if it has no such share.
    own_most: Option<Share>,
    /// Whether the node may be using its default share for this scope.
    may_be_default: bool,
    demand: Share,
    /// The share that the node should get, or `None` to leave it unchanged.
    target: Option<Share>,
}

impl NodePart {
    fn at_default() -> Self {
        Self { held: None, own_most: None, may_be_default: true, demand: Share::NONE, target: None }
    }
}

/// The result of recording a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Recorded {
    /// The report's number, which its reply will carry.
    pub(crate) report_number: u64,
    /// Whether the report may have changed the shares of other nodes.
    pub(crate) is_news: bool,
}

impl ClusterShares {
    /// Discards all records if `term` is not the recorded term.
    pub(crate) fn enter(&mut self, term: u64, now: Duration) {
        if term != self.term {
            *self = Self { term, began_at: now, ..Self::default() };
        }
    }

    /// Records a report. The caller must have confirmed its leadership after receiving it.
    pub(crate) fn record_report(&mut self, report: &ShareReport, now: Duration) -> Recorded {
        let mut is_news = self.expire(now);
        self.report_count += 1;
        let report_number = self.report_count;
        let is_new = !self.nodes.contains_key(&report.node);
        let node_record = self.nodes.entry(report.node).or_default();
        node_record.report_number = report_number;
        node_record.ends_at = now + NODE_LEASE + NODE_LEASE_MARGIN;
        node_record.is_acknowledged =
            node_record.answer != 0 && report.taken == Round { term: self.term, number: node_record.answer };
        is_news |= is_new || node_record.held != report.default;
        node_record.held = report.default;
        node_record.most =
            if node_record.is_acknowledged { report.default } else { node_record.most.max(report.default) };
        is_news |= self.record_scopes(report, now);
        if is_new {
            for record in self.records.values_mut() {
                record.retarget(&self.nodes, true);
            }
        }
        Recorded { report_number, is_news }
    }

    fn record_scopes(&mut self, report: &ShareReport, now: Duration) -> bool {
        let mut is_news = false;
        let mut lines: HashMap<ScopeId, &ScopeReport> = report.scopes.iter().map(|line| (line.scope, line)).collect();
        let nodes = &self.nodes;
        self.records.retain(|scope, record| {
            is_news |= record.record_report(report.node, lines.remove(scope), nodes, now);
            !record.is_over(nodes, now)
        });
        for (scope, line) in lines {
            // Always track shares that an earlier leader assigned, even beyond `SCOPES_MAX`. That leader was subject to
            // the same bound.
            if line.share.is_some() || (line.is_short && self.records.len() < SCOPES_MAX) {
                let mut record = ScopeRecord { parts: BTreeMap::new(), kept_ns: 0, wanted_at: now };
                record.record_report(report.node, Some(line), nodes, now);
                self.records.insert(scope, record);
                is_news = true;
            }
        }
        is_news
    }

    /// Forgets the nodes whose shares have expired. Returns whether there were any.
    fn expire(&mut self, now: Duration) -> bool {
        let before = self.nodes.len();
        self.nodes.retain(|_, node_record| now < node_record.ends_at);
        let is_news = self.nodes.len() != before;
        if is_news {
            for record in self.records.values_mut() {
                record.parts.retain(|node, _| self.nodes.contains_key(node));
                record.retarget(&self.nodes, true);
            }
        }
        is_news
    }

    /// Whether the leader knows all shares that may be in use. A removed node may still hold shares, but cannot use
    /// them: its node lease expired before it was removed.
    fn is_ready(&self, members: &BTreeSet<NodeId>, now: Duration) -> bool {
        now >= self.began_at + NODE_LEASE + NODE_LEASE_MARGIN
            || members.iter().all(|member| self.nodes.contains_key(member))
    }

    /// Whether this is the node's latest report. Only that one gets a reply with shares.
    pub(crate) fn is_last(&self, node: NodeId, report_number: u64) -> bool {
        self.nodes.get(&node).is_some_and(|node_record| node_record.report_number == report_number)
    }

    /// Whether the node needs a reply now: a share should change, or it has not acknowledged the latest reply.
    pub(crate) fn has_news(&self, node: NodeId, members: &BTreeSet<NodeId>, now: Duration) -> bool {
        let Some(node_record) = self.nodes.get(&node) else { return false };
        let is_ready = self.is_ready(members, now);
        !node_record.is_acknowledged
            || self.next_default(node, is_ready).is_some()
            || self.records.values().any(|record| record.next_share(node, &self.nodes, is_ready, now).is_some())
    }

    /// Builds the reply to the node's latest report. The caller must have confirmed its leadership after receiving that
    /// report.
    pub(crate) fn answer(&mut self, node: NodeId, members: &BTreeSet<NodeId>, now: Duration) -> Option<Shares> {
        self.expire(now);
        let is_ready = self.is_ready(members, now);
        let next_share = self.nodes.contains_key(&node).then(|| self.next_default(node, is_ready)).flatten();
        let node_record = self.nodes.get_mut(&node)?;
        node_record.answer = node_record.report_number;
        let round = Round { term: self.term, number: node_record.answer };
        let default = next_share.unwrap_or(node_record.held);
        node_record.most = node_record.most.max(default);
        let nodes = &self.nodes;
        let told = self.records.iter_mut().filter_map(|(scope, record)| {
            let share = record.next_share(node, nodes, is_ready, now)?;
            let gift_ns = record.tell(node, share, nodes);
            Some(ScopeShare { scope: *scope, share, gift_ns })
        });
        Some(Shares { round, default, scopes: told.collect() })
    }

    /// The node's next default share, or `None` if it stays the same.
    fn next_default(&self, node: NodeId, is_ready: bool) -> Option<Share> {
        let node_record = self.nodes.get(&node)?;
        let target = Share::even(self.nodes.len());
        if !is_ready || target == node_record.held {
            return None;
        }
        if target < node_record.held {
            return Some(target);
        }
        let others: Share = self.nodes.iter().filter(|(other, _)| **other != node).map(|(_, other)| other.most).sum();
        let by_records = self.records.values().filter(|record| record.may_be_default(node));
        let headroom = by_records.map(|record| record.headroom(node, &self.nodes)).min().unwrap_or(Share::WHOLE);
        raised(node_record.held, target, headroom.min(Share::WHOLE.minus(others)))
    }
}

/// The next share on the way up to `target`, within `headroom`. Returns `None` if the increase would be too small.
fn raised(held: Share, target: Share, headroom: Share) -> Option<Share> {
    let share = target.min(headroom);
    (share > held && (share == target || share.minus(held) >= STEP)).then_some(share)
}

impl ScopeRecord {
    fn record_report(&mut self, node: NodeId, line: Option<&ScopeReport>, nodes: &Nodes, now: Duration) -> bool {
        let part = self.parts.entry(node).or_insert_with(NodePart::at_default);
        let share = line.and_then(|line| line.share);
        let is_acknowledged = nodes.get(&node).is_some_and(|node_record| node_record.is_acknowledged);
        let mut is_news = part.held != share || !is_acknowledged;
        part.held = share;
        part.own_most = if is_acknowledged { share } else { part.own_most.max(share) };
        part.may_be_default = share.is_none() || (part.may_be_default && !is_acknowledged);
        part.demand = line.map_or(Share::NONE, |line| line.demand);
        if let Some(line) = line {
            if line.is_short || line.demand > Share::NONE {
                self.wanted_at = now;
            }
            self.kept_ns += u64::from(line.returned_ns);
            if line.is_short {
                is_news |= self.retarget(nodes, false);
            }
        }
        self.cap_kept_tokens(nodes);
        is_news
    }

    /// Recomputes the target shares from the demand, and returns whether it changed them. Unless `is_forced`, it keeps
    /// the old targets if none would move by [`STEP`].
    fn retarget(&mut self, nodes: &Nodes, is_forced: bool) -> bool {
        let demands: Vec<Share> =
            nodes.keys().map(|node| self.parts.get(node).map_or(Share::NONE, |part| part.demand)).collect();
        let targets = divide(&demands);
        let differs = |(node, target): (&NodeId, &Share)| {
            let now = self.parts.get(node).and_then(|part| part.target);
            now.is_none_or(|now| now.0.abs_diff(target.0) >= STEP.0)
        };
        let is_news = is_forced || nodes.keys().zip(&targets).any(differs);
        if is_news {
            for (node, target) in nodes.keys().zip(targets) {
                self.parts.entry(*node).or_insert_with(NodePart::at_default).target = Some(target);
            }
        }
        is_news
    }

    /// Whether the scope has had no demand for so long that its shares return to the default.
    fn is_idle(&self, now: Duration) -> bool {
        now >= self.wanted_at + IDLE_TIME_MAX
    }

    /// Whether the scope is idle and every node is back at its default share, so that the record can be dropped.
    fn is_over(&self, nodes: &Nodes, now: Duration) -> bool {
        let is_back = |part: &NodePart| part.held.is_none() && part.own_most.is_none() && part.may_be_default;
        self.is_idle(now) && nodes.keys().all(|node| self.parts.get(node).is_none_or(is_back))
    }

    fn may_be_default(&self, node: NodeId) -> bool {
        self.parts.get(&node).is_none_or(|part| part.may_be_default)
    }

    /// The upper bound on the share that a node is using.
    fn most(&self, node: NodeId, node_record: &NodeRecord) -> Share {
        let own = self.parts.get(&node).and_then(|part| part.own_most).unwrap_or(Share::NONE);
        if self.may_be_default(node) { own.max(node_record.most) } else { own }
    }

    /// The largest share that the other nodes' upper bounds leave for this node.
    fn headroom(&self, node: NodeId, nodes: &Nodes) -> Share {
        let others = nodes.iter().filter(|(other, _)| **other != node);
        sum_max(nodes.len()).minus(others.map(|(other, node_record)| self.most(*other, node_record)).sum())
    }

    fn cap_kept_tokens(&mut self, nodes: &Nodes) {
        let used: Share = nodes.iter().map(|(node, node_record)| self.most(*node, node_record)).sum();
        self.kept_ns = self.kept_ns.min(sum_max(nodes.len()).minus(used).of(SECOND_NS));
    }

    /// The node's next share of this scope. Returns `None` for no change, and `Some(None)` for a return to the default.
    fn next_share(&self, node: NodeId, nodes: &Nodes, is_ready: bool, now: Duration) -> Option<Option<Share>> {
        let node_record = nodes.get(&node)?;
        let own = self.parts.get(&node).and_then(|part| part.held);
        if !is_ready || (self.is_idle(now) && own.is_none()) {
            return None;
        }
        let held = own.unwrap_or(node_record.held);
        let headroom = self.headroom(node, nodes);
        let target = if self.is_idle(now) {
            if own == Some(node_record.held) {
                // Back at the default, the share may be as large as the default's upper bound, so that must fit.
                return (node_record.most <= headroom).then_some(None);
            }
            node_record.held
        } else {
            self.parts.get(&node).and_then(|part| part.target)?
        };
        let share = if target < held { Some(target) } else { raised(held, target, headroom) };
        // Give the node a scope-specific share even if the value is unchanged. Otherwise this scope would limit how far
        // the node's default can be raised.
        share.or_else(|| own.is_none().then_some(held)).map(Some)
    }

    /// Records the share that is sent to a node. Returns the tokens to send with it, in nanoseconds of virtual time.
    fn tell(&mut self, node: NodeId, share: Option<Share>, nodes: &Nodes) -> u32 {
        let part = self.parts.entry(node).or_insert_with(NodePart::at_default);
        let default = nodes.get(&node).map_or(Share::NONE, |node_record| node_record.held);
        let rise = share.unwrap_or(default).minus(part.held.unwrap_or(default));
        match share {
            Some(_) => part.own_most = part.own_most.max(share),
            None => part.may_be_default = true,
        }
        let gift_ns = self.kept_ns.min(rise.of(SECOND_NS));
        self.kept_ns -= gift_ns;
        self.cap_kept_tokens(nodes);
        u32::try_from(gift_ns).unwrap_or(u32::MAX)
    }
}
