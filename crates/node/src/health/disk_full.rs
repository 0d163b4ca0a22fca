//! The rules for full disks. One full disk must not stop the writes of the whole cluster.
//!
//! 1. Every node tells the leader with its lease renewals whether its disk is full ([`DiskReports`]).
//! 2. A leader whose own disk is full transfers its leadership to a voter with free space.
//! 3. The leader stays if no majority has free space. A new leader could not commit its first entry, and so could not
//!    serve reads, while the current one still can. It refuses writes that need disk space at once, and refuses to
//!    remove a node whose disk space the majority needs.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use consensus::{Member, types::MemberId};
use state::ids::NodeId;

use crate::{cluster::is_responsive, timing::CONTACT_AGE_MAX};

/// The latest disk status that each node has reported.
#[derive(Debug, Default)]
pub(crate) struct DiskReports {
    nodes: BTreeMap<NodeId, Report>,
}

#[derive(Debug)]
struct Report {
    is_disk_full: bool,
    at: Duration,
}

impl Report {
    fn is_recent(&self, now: Duration) -> bool {
        now.saturating_sub(self.at) <= CONTACT_AGE_MAX
    }
}

/// Whether writes cannot commit for lack of disk space: at least one voter is full, and the responsive voters with free
/// space are not a majority.
pub(crate) fn lacks_disk_space(own: MemberId, members: &[Member], full: &BTreeSet<NodeId>) -> bool {
    let voters = || members.iter().filter(|member| member.is_voter);
    let is_full = |member: &Member| full.contains(&member.id.node);
    let fit = voters().filter(|member| (member.id == own || is_responsive(member)) && !is_full(member)).count();
    voters().any(is_full) && 2 * fit <= voters().count()
}

impl DiskReports {
    /// Records the disk status from a node's lease renewal.
    pub(crate) fn report(&mut self, node: NodeId, is_disk_full: bool, now: Duration) {
        self.nodes.insert(node, Report { is_disk_full, at: now });
    }

    fn has_disk_space(&self, node: NodeId, now: Duration) -> bool {
        self.nodes.get(&node).is_some_and(|report| report.is_recent(now) && !report.is_disk_full)
    }

    /// The nodes that have recently reported a full disk.
    pub(crate) fn full(&self, now: Duration) -> BTreeSet<NodeId> {
        let full = self.nodes.iter().filter(|(_, report)| report.is_recent(now) && report.is_disk_full);
        full.map(|(node, _)| *node).collect()
    }

    /// Chooses the voter that takes over from a leader with a full disk. Returns `None` unless a majority of the voters
    /// is responsive and has free space.
    pub(crate) fn successor(&self, own: MemberId, members: &[Member], now: Duration) -> Option<MemberId> {
        let voters = || members.iter().filter(|member| member.is_voter);
        let fit = || {
            let others = voters().filter(|member| member.id != own && is_responsive(member));
            others.filter(|member| self.has_disk_space(member.id.node, now))
        };
        let is_majority = fit().count() * 2 > voters().count();
        is_majority.then(fit)?.max_by_key(|member| member.matched_index).map(|member| member.id)
    }
}

#[cfg(test)]
mod tests {
    use consensus::types::Peer;

    use super::*;

    #[test]
    fn who_has_said_it_lately_is_full() {
        let now = Duration::from_secs(60);
        let mut reports = DiskReports::default();
        for (node, is_disk_full) in [(1, true), (2, false), (3, true)] {
            reports.report(NodeId(node), is_disk_full, now);
        }
        assert_eq!(reports.full(now), [NodeId(1), NodeId(3)].into());
        assert_eq!(reports.full(now + CONTACT_AGE_MAX * 2), BTreeSet::new(), "that was a while ago");
    }

    #[test]
    fn a_majority_needs_room_and_life() {
        // Node 1 is the leader. Nodes 1 and 3 are full, 8 and 9 are unresponsive, and 8 is a learner.
        let (own, full) = (MemberId::from(1), [NodeId(1), NodeId(3)].into());
        let member = |node: &u64| Member {
            id: MemberId::from(*node),
            peer: Peer::default(),
            is_voter: *node != 8,
            matched_index: Some(1),
            last_contact: (*node < 8).then_some(Duration::from_millis(10)),
        };
        for (nodes, expected) in [
            (&[1][..], true),
            (&[1, 2], true),
            (&[1, 2, 4], false),
            (&[1, 2, 4, 8], false),
            (&[1, 2, 3], true),
            (&[1, 2, 9], true),
            (&[1, 2, 4, 5, 9], false),
            (&[1, 2, 3, 4], true),
            (&[1, 2, 3, 4, 5], false),
        ] {
            let members: Vec<Member> = nodes.iter().map(member).collect();
            assert_eq!(lacks_disk_space(own, &members, &full), expected, "{nodes:?}");
        }
        let none_is_full: Vec<Member> = [1, 9, 9].iter().map(member).collect();
        assert!(!lacks_disk_space(own, &none_is_full, &BTreeSet::new()), "that is a lack of another kind");
    }

    #[test]
    fn who_has_room_and_is_furthest_takes_over() {
        let now = Duration::from_secs(60);
        let member = |node: u64, matched_index, last_contact_ms| Member {
            id: MemberId::from(node),
            peer: Peer::default(),
            is_voter: node != 5,
            matched_index: Some(matched_index),
            last_contact: Some(Duration::from_millis(last_contact_ms)),
        };
        let members =
            [member(1, 9, 0), member(2, 8, 10), member(3, 7, 10), member(4, 9, 10), member(5, 9, 10), member(6, 6, 10)];
        let mut reports = DiskReports::default();
        let own = MemberId::from(1);
        assert_eq!(reports.successor(own, &members, now), None, "nobody has said that it has room");
        for (node, is_disk_full) in [(2, false), (3, false), (4, true), (5, false), (6, false)] {
            reports.report(NodeId(node), is_disk_full, now);
        }
        assert_eq!(reports.successor(own, &members, now), Some(MemberId::from(2)));
        reports.report(NodeId(2), true, now);
        assert_eq!(reports.successor(own, &members, now), None, "two of five voters could not commit anything");
        reports.report(NodeId(4), false, now);
        assert_eq!(reports.successor(own, &members, now), Some(MemberId::from(4)));
        assert_eq!(reports.successor(own, &members, now + CONTACT_AGE_MAX * 2), None, "that was a while ago");
    }
}
