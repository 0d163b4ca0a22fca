//! Starts copies of the nodes' directories on separate machines while the original nodes keep running, as when someone
//! tests a backup. All machines can reach each other.

use insidb_testkit::Random;

use super::{
    REMOVED, World,
    faults::{End, Trial},
    redacted,
};
use crate::{
    host::Host,
    invariants::{Invariant, Violation, holds},
};

/// Part of the error of a node that finds its directory to be a copy.
const COPY: &str = " copy";

/// The machines with copies.
#[derive(Default)]
pub(super) struct Copies {
    pub(super) hosts: Vec<Host>,
    /// The `join` addresses of the copies.
    join: Vec<String>,
    /// How many copies were made so far. Each gets a new index on the network.
    made: usize,
}

impl World {
    /// Copies the directories of all nodes, or of some, as they run or after a stop.
    pub(super) fn copy_nodes(&mut self, random: &mut Random) {
        let (all, stops) = (random.chance(700), random.chance(500));
        for place in 0..self.hosts.len() {
            if !all && random.chance(500) {
                continue;
            }
            if stops {
                let torn = random.chance(500).then(|| random.next());
                self.hosts[place].end(&self.net, torn);
                self.later(20, 1_000, End::Start(place));
            }
            // The clients have the first index after the nodes.
            let copy = self.hosts[place].copied_to(self.hosts.len() + 1 + self.copies.made, random.next());
            self.net.name(copy.address(), copy.place);
            self.copies.made += 1;
            self.copies.hosts.push(copy);
        }
        let copies = self.copies.hosts.iter().map(|copy| copy.address().to_owned()).collect();
        self.copies.join = if random.chance(500) { copies } else { self.addresses() };
        // If a node were down or cut off meanwhile, its copy could not be told from it.
        self.later(300, 2_500, End::Begin(Trial::Copies));
    }

    pub(super) fn start_copies(&mut self) {
        for copy in 0..self.copies.hosts.len() {
            self.start_copy(copy);
        }
        self.later(1_000, 6_000, End::RemoveCopies);
    }

    pub(super) fn start_copy(&mut self, copy: usize) {
        if let Some(host) = self.copies.hosts.get_mut(copy).filter(|host| !host.is_up()) {
            host.start(&self.net, &self.copies.join);
        }
    }

    pub(super) fn remove_copies(&mut self) {
        self.trial = None;
        // Cancel pending starts, which would start the next trial's copies before their originals are back.
        self.ends.retain(|_, end| !matches!(end, End::StartCopy(_)));
        for mut host in self.copies.hosts.drain(..) {
            host.end(&self.net, None);
            self.net.unname(host.address());
        }
    }

    /// Checks that no copy serves clients and that each exits as a copy, and restarts it as a supervisor would.
    pub(super) fn mind_copies(&mut self) -> Result<(), Violation> {
        for copy in 0..self.copies.hosts.len() {
            let host = &mut self.copies.hosts[copy];
            let node = host.node();
            holds(!host.has_served(), Invariant::CopiesStayOut, || format!("a copy of node {node} serves"))?;
            let Some(reason) = host.ended() else { continue };
            host.end(&self.net, None);
            self.trace.note(self.now_ns, &format!("a copy of node {node} has ended: {}", redacted(&reason)));
            // The original node may have left the cluster. Its copy then exits as a removed node.
            let has_left = reason.contains(REMOVED) && !self.hosts.iter().any(|host| host.node() == node);
            holds(reason.contains(COPY) || has_left, Invariant::CopiesStayOut, || {
                format!("a copy of node {node} has ended, and does not say why: {reason}")
            })?;
            self.later(100, 1_500, End::StartCopy(copy));
        }
        Ok(())
    }
}
