//! Two processes that run under one identity: somebody has copied a data directory.
//!
//! The leader notices them because both keep renewing their lease, in turn. A process that has ended does not come
//! back. A message or two of its last moment may arrive late, so it takes [`RETURNS_MAX`] returns to be sure.

use std::{collections::BTreeMap, time::Duration};

use state::ids::NodeId;

use crate::lease::NodeProcess;

/// How often a former process of a node may ask after its successor has, before it is certain that both run.
const RETURNS_MAX: u32 = 4;

/// The newest process of each node, as far as the leader has heard.
#[derive(Debug, Default)]
pub(crate) struct NewestProcesses {
    nodes: BTreeMap<NodeId, Newest>,
}

#[derive(Debug)]
struct Newest {
    process: u64,
    former: Option<u64>,
    returns: u32,
    since: Duration,
}

/// What is known of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProcessSeen {
    /// For how long it has been the node's newest.
    pub(crate) known_for: Duration,
    /// Whether another one runs under the same identity.
    pub(crate) runs_twice: bool,
}

impl NewestProcesses {
    /// Takes note of a process that asks for its lease.
    pub(crate) fn report(&mut self, process: NodeProcess, now: Duration) -> ProcessSeen {
        let NodeProcess { node, id } = process;
        let first = Newest { process: id, former: None, returns: 0, since: now };
        let newest = self.nodes.entry(node).or_insert(first);
        if id != newest.process {
            newest.returns = if newest.former == Some(id) { newest.returns + 1 } else { 0 };
            newest.former = Some(std::mem::replace(&mut newest.process, id));
            newest.since = now;
        }
        ProcessSeen { known_for: now.saturating_sub(newest.since), runs_twice: newest.returns >= RETURNS_MAX }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(id: u64) -> NodeProcess {
        NodeProcess { node: NodeId(2), id }
    }

    #[test]
    fn processes_of_one_node_that_ask_in_turn_are_two_that_run() {
        let now = Duration::ZERO;
        let mut processes = NewestProcesses::default();
        // Restarts, each with a late word of the one before.
        for id in 1..20 {
            for asks in [id, id, id - 1, id] {
                assert!(!processes.report(process(asks), now).runs_twice);
            }
        }
        assert!((0..20).any(|turn| processes.report(process(30 + turn % 2), now).runs_twice));
    }
}
