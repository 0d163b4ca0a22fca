//! Decides when a process *suspects* that the current cache generation has lost its majority, and when enough processes
//! suspect it to drop it (`ARCHITECTURE.md`, the volatile group, rule 6).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use parking_lot::Mutex;
use state::{
    ids::NodeId,
    registry::{RegistryState, Standing},
};

use crate::timing::{SUSPICION_AGE_MAX, SUSPICION_GAP_MAX};

/// The suspicions that the nodes have reported to the leader of the `values` group.
#[derive(Debug, Default)]
pub(crate) struct SuspicionReports {
    reports: BTreeMap<NodeId, (u64, Duration)>,
}

impl SuspicionReports {
    /// Records the generation that a node suspects, or that it suspects none.
    pub(crate) fn report(&mut self, node: NodeId, suspects: Option<u64>, now: Duration) {
        match suspects {
            Some(generation) => drop(self.reports.insert(node, (generation, now))),
            None => drop(self.reports.remove(&node)),
        }
    }

    /// Returns the current generation if it should be dropped. That is the case when the nodes that suspect it,
    /// together with the registered nodes outside it, are a majority of the node set.
    pub(crate) fn generation_to_drop(&self, registry: &RegistryState, now: Duration) -> Option<u64> {
        let generation = registry.generation;
        let suspects = |node: &NodeId| {
            let recent = self.reports.get(node).filter(|(_, at)| now.saturating_sub(*at) <= SUSPICION_AGE_MAX);
            recent.is_some_and(|(suspected, _)| *suspected == generation)
        };
        let counts = |(node, standing): &(&NodeId, &Standing)| match standing {
            Standing::Out { .. } => true,
            Standing::In { .. } => suspects(node),
            Standing::Unregistered => false,
        };
        let count = registry.nodes.iter().filter(counts).count();
        (2 * count > registry.nodes.len()).then_some(generation)
    }
}

/// Tracks whether this process suspects the current generation.
#[derive(Debug, Default)]
pub(crate) struct OwnSuspicion {
    /// The generation, and since when it has lacked a leader with a quorum. Only time during which this process knew of
    /// a working `values` leader counts.
    since: Option<(u64, Duration)>,
    /// The time of the previous observation.
    observed_at: Duration,
    /// The registered nodes that were outside the generation at the previous observation.
    nodes_out: BTreeSet<NodeId>,
}

impl OwnSuspicion {
    /// Restarts the timer if a further node has registered. That node may reach members which cannot reach each other,
    /// and needs time to restore their quorum (`relay.rs`).
    pub(crate) fn note_nodes_out(&mut self, registry: &RegistryState) {
        let out = registry.nodes.iter().filter(|(_, standing)| matches!(standing, Standing::Out { .. }));
        let out: BTreeSet<NodeId> = out.map(|(node, _)| *node).collect();
        if !out.is_subset(&self.nodes_out) {
            self.since = None;
        }
        self.nodes_out = out;
    }

    /// Records an observation, and returns whether the generation is suspected. `quorum_age` is the time since its
    /// leader last had a quorum, as far as this process knows. The generation is suspected once that time reaches
    /// `after`, with a confirmed `values` leader throughout.
    ///
    /// An outage that silences both groups says nothing about the cache, whose members may all be alive when it ends.
    /// So time without a `values` leader does not count. Nor does most of a long gap between two observations: this
    /// process was paused then, and may have unread messages.
    pub(crate) fn observe(
        &mut self,
        generation: u64,
        quorum_age: Option<Duration>,
        values_confirmed: bool,
        now: Duration,
        after: Duration,
    ) -> bool {
        let good_at = quorum_age.map(|age| now.saturating_sub(age));
        let slept = now.saturating_sub(self.observed_at).saturating_sub(SUSPICION_GAP_MAX);
        self.observed_at = now;
        let since = match (self.since, good_at) {
            (Some((known, since)), Some(good_at)) if values_confirmed && known == generation => {
                (since + slept).max(good_at)
            }
            (Some((known, since)), None) if values_confirmed && known == generation => since + slept,
            // Restart the timer for a new generation, and while `values` has no confirmed leader.
            _ => now,
        };
        self.since = Some((generation, since));
        now.saturating_sub(since) >= after
    }
}

/// The mailbox between the driver and the renewal task. Renewals carry the driver's suspicion to the `values` leader,
/// and bring back the leader's order to drop a generation.
#[derive(Debug, Default)]
pub(crate) struct SuspicionExchange {
    mailbox: Mutex<Mailbox>,
}

#[derive(Debug, Default)]
struct Mailbox {
    suspects: Option<u64>,
    drop_generation: Option<u64>,
}

impl SuspicionExchange {
    /// The generation that this process suspects.
    pub(crate) fn suspects(&self) -> Option<u64> {
        self.mailbox.lock().suspects
    }

    /// Stores the generation that the leader has ordered to be dropped, if any.
    pub(crate) fn told_to_drop(&self, generation: Option<u64>) {
        self.mailbox.lock().drop_generation = generation;
    }

    /// Stores this process's current suspicion, and returns the generation that it was ordered to drop.
    pub(crate) fn exchange(&self, suspects: Option<u64>) -> Option<u64> {
        let mut mailbox = self.mailbox.lock();
        mailbox.suspects = suspects;
        mailbox.drop_generation
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AFTER: Duration = Duration::from_secs(3);

    fn s(seconds: f64) -> Duration {
        Duration::from_secs_f64(seconds)
    }

    /// Observes the generation every 100 ms from `from` to `to`, with its last quorum at `good_at`. Returns whether it
    /// is suspected at the end.
    fn watch(suspicion: &mut OwnSuspicion, generation: u64, good_at: Option<f64>, from: f64, to: f64) -> bool {
        let ticks = (from * 10.0).round() as u32..=(to * 10.0).round() as u32;
        ticks.fold(false, |_, observe| {
            let now = s(0.1) * observe;
            suspicion.observe(generation, good_at.map(|at| now.saturating_sub(s(at))), true, now, AFTER)
        })
    }

    #[test]
    fn a_generation_is_suspected_when_nothing_good_was_heard_for_long() {
        let mut suspicion = OwnSuspicion::default();
        assert!(!watch(&mut suspicion, 1, None, 0.0, 2.9));
        assert!(watch(&mut suspicion, 1, None, 3.0, 3.0));
        assert!(!watch(&mut suspicion, 1, Some(3.0), 3.1, 5.9));
        // A leader that is reachable but has no quorum does not reset the timer.
        assert!(watch(&mut suspicion, 1, Some(3.0), 6.0, 6.0));
        assert!(!watch(&mut suspicion, 2, None, 6.1, 9.0), "a new generation gets its whole time");
        assert!(watch(&mut suspicion, 2, None, 9.1, 9.1));
    }

    #[test]
    fn an_outage_of_both_groups_casts_no_doubt_on_the_cache() {
        let mut suspicion = OwnSuspicion::default();
        assert!(!watch(&mut suspicion, 1, Some(0.0), 0.0, 1.0));
        assert!(!suspicion.observe(1, Some(s(5.0)), false, s(5.0), AFTER), "everyone was cut off");
        assert!(!watch(&mut suspicion, 1, Some(0.0), 5.1, 7.9), "`values` has a leader first");
        assert!(watch(&mut suspicion, 1, Some(0.0), 8.0, 8.0), "the cache has had its whole time");
    }

    /// After a pause, a process may hear from the `values` leader before the cache leader. A pause of all processes
    /// must not look like a lost majority.
    #[test]
    fn a_pause_of_the_process_casts_no_doubt_on_the_cache() {
        let mut suspicion = OwnSuspicion::default();
        assert!(!watch(&mut suspicion, 1, Some(1.0), 0.0, 1.0));
        assert!(!suspicion.observe(1, Some(s(5.0)), true, s(6.0), AFTER), "it says what it said before");
        assert!(!watch(&mut suspicion, 1, Some(1.0), 6.1, 8.0));
        assert!(watch(&mut suspicion, 1, Some(1.0), 8.1, 9.0), "but it does not wait for ever");
    }

    #[test]
    fn a_generation_is_dropped_when_out_and_suspecting_nodes_are_a_majority() {
        let inside = Standing::In { generation: 4, incarnation: 1 };
        let nodes = [(NodeId(1), inside), (NodeId(2), inside), (NodeId(3), Standing::Out { incarnation: 2 })];
        let registry = RegistryState { generation: 4, nodes: nodes.into(), ..RegistryState::default() };
        let mut suspicions = SuspicionReports::default();
        assert_eq!(suspicions.generation_to_drop(&registry, s(1.0)), None);
        suspicions.report(NodeId(1), Some(3), s(1.0));
        assert_eq!(suspicions.generation_to_drop(&registry, s(1.0)), None, "another generation");
        suspicions.report(NodeId(1), Some(4), s(1.0));
        assert_eq!(suspicions.generation_to_drop(&registry, s(1.0)), Some(4));
        assert_eq!(suspicions.generation_to_drop(&registry, s(3.0)), None, "an old report");
        suspicions.report(NodeId(1), Some(4), s(3.0));
        suspicions.report(NodeId(1), None, s(3.1));
        assert_eq!(suspicions.generation_to_drop(&registry, s(3.1)), None, "it has changed its mind");
    }
}
