//! A further node that joins while its machine keeps crashing, and that the operator then removes. It advertises an
//! address at which nobody reaches it, so it stays a learner and never receives an entry.

use api::path;
use axum::http::Method;
use insidb_testkit::Random;
use serde_json::json;

use super::{EPOCH_MS, MS_NS, RECOVERY_MS, REMOVED, TICK_NS, World, redacted};
use crate::{
    host::Host,
    invariants::{Invariant, Violation, holds},
};

/// The newcomer's index on the network, beyond those of nodes, clients and copies, and below that of the watchers.
const PLACE: usize = 900;
/// The pause between the operator's last attempts to remove it.
const ASK_AGAIN_NS: u64 = 2_000 * MS_NS;

/// The newcomer's machine, and the progress of its removal.
pub(super) struct Newcomer {
    pub(super) host: Host,
    /// When its supervisor starts it, if it is down.
    starts_at_ns: u64,
    /// The requests to remove it.
    removals: Vec<u64>,
    /// Whether the cluster has acknowledged the removal.
    is_removed: bool,
    /// Whether a process has exited because of the removal.
    has_exited: bool,
}

impl World {
    /// Sets up the newcomer. Later calls crash it, remove it, or both.
    pub(super) fn trouble_newcomer(&mut self, random: &mut Random) {
        let Some(newcomer) = &mut self.newcomer else {
            let mut host = Host::new(PLACE, self.home.path(), random.fork("newcomer"), 0);
            self.net.name("not-its-address:8082", PLACE);
            host.format(false);
            host.start(&self.net, &self.addresses());
            host.crash_after(random.below(60), random.next());
            let removals = Vec::new();
            self.newcomer = Some(Newcomer { host, starts_at_ns: 0, removals, is_removed: false, has_exited: false });
            return;
        };
        if random.chance(600) {
            newcomer.host.end(&self.net, random.chance(500).then(|| random.next()));
            newcomer.starts_at_ns = self.now_ns + random.between(20, 2_000) * MS_NS;
        }
        if random.chance(500) {
            self.remove_newcomer();
        }
    }

    /// Restarts the newcomer, whose `join` list is out of date. It has no membership from which to learn new addresses.
    pub(super) fn reconfigure_newcomer(&mut self) {
        if let Some(newcomer) = &mut self.newcomer {
            newcomer.host.end(&self.net, None);
        }
    }

    fn remove_newcomer(&mut self) {
        let Some(newcomer) = self.newcomer.as_mut().filter(|newcomer| !newcomer.is_removed) else { return };
        let node = json!({ "node": format!("{:016x}", newcomer.host.node()) });
        let asked = newcomer.removals.len() % self.hosts.len();
        let call = (Method::POST, path::CLUSTER_REMOVE, Some(node));
        newcomer.removals.push(self.clients.administer(self.now_ns, asked, call));
    }

    /// Runs the newcomer for one tick. It may exit only by a crash or its removal, and is then restarted.
    pub(super) fn tick_newcomer(&mut self) -> Result<(), Violation> {
        let join = self.newcomer.as_ref().filter(|newcomer| !newcomer.host.is_up()).map(|_| self.addresses());
        let Some(newcomer) = &mut self.newcomer else { return Ok(()) };
        if let Some(join) = join.filter(|_| self.now_ns >= newcomer.starts_at_ns) {
            newcomer.host.start(&self.net, &join);
        }
        newcomer.host.tick(&self.net, TICK_NS, EPOCH_MS + self.now_ns / MS_NS);
        for id in &newcomer.removals {
            newcomer.is_removed |= self.clients.take_answer(*id).flatten().is_some_and(|answer| answer.status == 200);
        }
        let Some(reason) = newcomer.host.ended() else { return Ok(()) };
        self.trace.note(self.now_ns, &format!("the newcomer has ended: {}", redacted(&reason)));
        let is_removed = reason.contains(REMOVED) && !newcomer.removals.is_empty();
        holds(reason.is_empty() || is_removed, Invariant::NoPanic, || format!("the newcomer has ended: {reason}"))?;
        newcomer.has_exited |= is_removed;
        newcomer.host.end(&self.net, None);
        newcomer.starts_at_ns = self.now_ns + self.random.between(100, 1_500) * MS_NS;
        Ok(())
    }

    /// Removes the newcomer unless that was acknowledged already, and checks that it exits and is not a member.
    pub(super) fn check_newcomer(&mut self) -> Result<(), Violation> {
        let Some(newcomer) = &mut self.newcomer else { return Ok(()) };
        // A process that has exited before must exit again after its restart.
        newcomer.has_exited = false;
        let (node, began_ns) = (format!("{:016x}", newcomer.host.node()), self.now_ns);
        while self.newcomer.as_ref().is_some_and(|newcomer| !newcomer.has_exited) {
            let waited_ns = self.now_ns - began_ns;
            holds(waited_ns < RECOVERY_MS * MS_NS, Invariant::RemovedStayOut, || {
                format!("the removed learner {node} still runs after {RECOVERY_MS} ms")
            })?;
            if waited_ns.is_multiple_of(ASK_AGAIN_NS) {
                self.remove_newcomer();
            }
            self.tick(false)?;
        }
        let asked = self.leader().unwrap_or(0);
        let nodes = self.insist(asked, None, (Method::GET, path::CLUSTER_STATUS, None))?["nodes"].to_string();
        *self.clients.counts.entry("learners removed").or_default() += 1;
        holds(!nodes.contains(&node), Invariant::RemovedStayOut, || format!("{node} is a member again: {nodes}"))
    }
}
