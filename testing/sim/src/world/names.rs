//! Simulates a DNS outage: names fail to resolve or resolve slowly, and one node crashes meanwhile. The remaining nodes
//! must carry on without DNS.

use server::embed::Embedded;

use super::{MS_NS, World, faults::End};
use crate::{
    invariants::{Invariant, Violation, holds},
    network::NameService,
};

/// The time within which the remaining nodes must elect a leader.
const ELECTION_MS: u64 = 3_000;

impl World {
    /// Whether every node is in the leader's term, which must hold before the outage begins. If a majority of the nodes
    /// has moved, a node that stayed accepts them only after 15 s. A crash before then would leave no majority, even
    /// with working DNS.
    pub(super) fn all_follow(&self) -> bool {
        let term = |place: usize| self.hosts[place].look(Embedded::group_states).map(|(values, _)| values.term);
        self.leader().is_some_and(|leader| (0..self.hosts.len()).all(|place| term(place) == term(leader)))
    }

    pub(super) fn lose_names(&mut self) {
        let fails = self.random.chance(500);
        self.net.set_name_service(if fails { NameService::Fails } else { NameService::IsSlow });
        let leader = self.leader().filter(|_| self.random.chance(700));
        let dies = leader.unwrap_or_else(|| self.clients.any_node());
        let torn = self.random.chance(500).then(|| self.random.next());
        self.hosts[dies].end(&self.net, torn);
        self.later(20, 2 * ELECTION_MS, End::Start(dies));
        self.names_judged_ns = Some(self.now_ns + ELECTION_MS * MS_NS);
    }

    /// Once `ELECTION_MS` has passed, checks that the remaining nodes have a leader if they are a majority, and ends
    /// the outage.
    pub(super) fn mind_names(&mut self) -> Result<(), Violation> {
        if self.names_judged_ns.is_some_and(|at| at <= self.now_ns) {
            let is_majority_up = 2 * self.hosts.iter().filter(|host| host.is_up()).count() > self.hosts.len();
            holds(self.leader().is_some() || !is_majority_up, Invariant::ServesAgain, || {
                format!("while names do not resolve, the nodes that are left have no leader after {ELECTION_MS} ms")
            })?;
            self.restore_names();
        }
        Ok(())
    }

    pub(super) fn restore_names(&mut self) {
        if self.names_judged_ns.take().is_some() {
            self.net.set_name_service(NameService::Works);
            self.trial = None;
        }
    }
}
