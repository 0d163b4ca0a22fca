//! Detects two processes with the same node id, which happens when a data directory was copied.
//!
//! The leader sees their lease renewals alternate. After a normal restart the old process sends nothing more, but its
//! last few messages may arrive late. So the leader is certain only after [`RETURNS_MAX`] alternations.

use std::{collections::BTreeMap, time::Duration};

use state::ids::NodeId;

use crate::lease::NodeProcess;

/// How many times in a row a node's renewals must switch back to the previous process to prove that both are running.
const RETURNS_MAX: u32 = 4;

/// For each node, the process that sent the latest renewal.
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

/// What the leader knows about a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProcessSeen {
    /// How long ago the node's renewals last switched to this process.
    pub(crate) known_for: Duration,
    /// Whether another process runs with the same node id.
    pub(crate) runs_twice: bool,
}

impl NewestProcesses {
    /// Records a lease renewal of the process.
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
        // Restarts, each followed by a late renewal of the previous process.
        for id in 1..20 {
            for asks in [id, id, id - 1, id] {
                assert!(!processes.report(process(asks), now).runs_twice);
            }
        }
        assert!((0..20).any(|turn| processes.report(process(30 + turn % 2), now).runs_twice));
    }
}
