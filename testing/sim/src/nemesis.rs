//! The schedule of faults. It is drawn from the seed, so that each run has different ones.

use clap::ValueEnum;
use insidb_testkit::Random;

const MS_NS: u64 = 1_000_000;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[non_exhaustive]
pub enum Fault {
    /// A machine loses its power, and what was not synced.
    Crash,
    /// A machine loses its power in the middle of a disk operation.
    CrashWhileWriting,
    /// A process is killed. The operating system keeps its writes.
    Kill,
    /// All machines lose their power at once.
    CrashAll,
    /// A process does not run for a while.
    Pause,
    /// A machine is suspended: it does not run for a while, and its monotonic clock does not either.
    Suspend,
    /// A machine is cut off.
    Isolate,
    /// One direction of one link is cut.
    CutOneWay,
    /// The network is slow.
    SlowNetwork,
    /// The network loses messages, and delivers some twice.
    LossyNetwork,
    /// A disk stands still.
    StallDisk,
    /// A disk is full.
    FillDisk,
    /// An operation of a disk fails.
    FailDisk,
    /// A sync fails; the node ends by it and starts again, and later its machine loses its power.
    FailSync,
    /// A bit of what a crashed machine has stored is not what it was.
    RotDisk,
    /// A machine gets an empty disk.
    LoseDisk,
    /// A wall clock is set wrong.
    SetWallClock,
    /// A node is removed from the cluster; it comes back as another.
    RemoveNode,
    /// A further node joins as a learner, crashes, and is removed.
    Newcomer,
    /// A node is restarted in order.
    Restart,
    /// The leadership is handed over.
    Transfer,
    /// A tenant's quotas are changed.
    ChangeLimits,
    /// A tenant is deleted.
    DeleteTenant,
    /// Copies of the nodes' directories are started at other addresses, while the nodes go on.
    CopyNodes,
    /// Nodes, often all of them, come back at other addresses.
    MoveNodes,
    /// Names do not resolve, or take seconds to; and a node dies meanwhile, often the leader.
    LoseNames,
    /// An API key gets a new secret.
    RotateKey,
    /// The leadership is handed over, and the target's requests for votes arrive late, often after another election.
    DelayTransferVotes,
    /// A leader is cut off. The last acknowledgements of its followers arrive when they may have elected another.
    DelayAcks,
    /// A node's peer port is closed for long, while the connections that it opens work.
    ClosePort,
    /// The link between two nodes is down for long.
    CutLink,
    /// The link between two nodes is down for long, and a third node restarts meanwhile.
    CutLinkAndRestart,
    /// The leader's machine fails, and later the others. All reboot, and only the former leader's wall clock is right.
    RebootWithWrongClocks,
    /// The syncs of all disks take up to a second.
    SlowDisks,
    /// All links have little bandwidth.
    SlowLinks,
}

/// Every fault, with its weight in the random choice.
const FAULTS: &[(Fault, u64)] = &[
    (Fault::Crash, 10),
    (Fault::CrashWhileWriting, 10),
    (Fault::Kill, 8),
    (Fault::CrashAll, 2),
    (Fault::Pause, 10),
    (Fault::Isolate, 10),
    (Fault::CutOneWay, 8),
    (Fault::SlowNetwork, 5),
    (Fault::LossyNetwork, 5),
    (Fault::StallDisk, 6),
    (Fault::FillDisk, 4),
    (Fault::FailDisk, 3),
    (Fault::RotDisk, 3),
    (Fault::LoseDisk, 2),
    (Fault::SetWallClock, 3),
    (Fault::RemoveNode, 3),
    (Fault::Newcomer, 5),
    (Fault::Restart, 5),
    (Fault::Transfer, 5),
    (Fault::ChangeLimits, 6),
    (Fault::DeleteTenant, 2),
    (Fault::CopyNodes, 3),
    (Fault::MoveNodes, 3),
    (Fault::Suspend, 8),
    (Fault::LoseNames, 3),
    (Fault::FailSync, 4),
    (Fault::RotateKey, 5),
    (Fault::DelayTransferVotes, 5),
    (Fault::DelayAcks, 5),
    (Fault::ClosePort, 3),
    (Fault::CutLink, 2),
    (Fault::CutLinkAndRestart, 2),
    (Fault::RebootWithWrongClocks, 3),
    (Fault::SlowDisks, 6),
    (Fault::SlowLinks, 3),
];

/// Faults to come.
pub(crate) struct Nemesis {
    pub(crate) random: Random,
    next_at: u64,
    until: u64,
    /// The kinds of faults in this run. There are only a few, so that each run has a focus.
    kinds: Vec<(Fault, u64)>,
}

impl Nemesis {
    /// Injects the kinds of faults in `wanted`, or randomly chosen kinds if it is empty.
    pub(crate) fn new(mut random: Random, wanted: &[Fault], from: u64, until: u64) -> Self {
        let mut kinds: Vec<(Fault, u64)> = if wanted.is_empty() {
            FAULTS.iter().filter(|_| random.chance(400)).copied().collect()
        } else {
            FAULTS.iter().filter(|(fault, _)| wanted.contains(fault)).copied().collect()
        };
        if kinds.is_empty() {
            kinds = FAULTS.to_vec();
        }
        let next_at = from + random.between(50, 800) * MS_NS;
        Self { random, next_at, until, kinds }
    }

    /// The time of the next fault.
    pub(crate) fn next_at(&self) -> u64 {
        self.next_at
    }

    /// The fault that begins now, if one does.
    pub(crate) fn next(&mut self, now: u64) -> Option<Fault> {
        if now < self.next_at || now >= self.until {
            return None;
        }
        self.next_at = now + self.random.between(50, 1_500) * MS_NS;
        let mut at = self.random.below(self.kinds.iter().map(|(_, weight)| weight).sum());
        for (fault, weight) in &self.kinds {
            if at < *weight {
                return Some(*fault);
            }
            at -= weight;
        }
        unreachable!("the weights' sum is above every draw")
    }
}
