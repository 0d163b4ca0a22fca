//! The schedule of faults to inject. It depends only on the seed and the enabled kinds of fault.

use std::{collections::BTreeSet, fmt, time::Duration};

use clap::ValueEnum;
use insidb_testkit::Random;
use serde::{Deserialize, Serialize};

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// One, two or all processes are killed without warning.
    Kill,
    /// Processes are suspended and later resumed.
    Pause,
    /// Packets between nodes are dropped, in one direction or both.
    Partition,
    /// One node's disk is full.
    DiskFull,
    /// Wall clocks jump.
    Clock,
    /// Nodes are shut down gracefully and restarted.
    Restart,
    /// Leadership is transferred to another node.
    Transfer,
    /// A node comes back with an empty disk.
    Wipe,
    /// A node's peer port is closed or one link is down, until the cluster has shown that it stays live.
    HalfCut,
}

impl FaultKind {
    /// All kinds of fault.
    pub const ALL: [Self; 9] = [
        Self::Kill,
        Self::Pause,
        Self::Partition,
        Self::DiskFull,
        Self::Clock,
        Self::Restart,
        Self::Transfer,
        Self::Wipe,
        Self::HalfCut,
    ];
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value();
        f.write_str(value.as_ref().map_or("", |value| value.get_name()))
    }
}

/// Selects the node that a fault hits. The role is resolved to a node when the fault is injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The leader of the Value Store's group.
    Leader,
    /// The leader of the Cache's group.
    CacheLeader,
    /// A node that does not lead the Value Store, and if possible not the Cache either.
    Follower,
}

const ROLES: [Role; 3] = [Role::Leader, Role::CacheLeader, Role::Follower];

/// A fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    KillOne(Role),
    /// Kills this node and one other.
    KillTwo(Role),
    KillAll,
    PauseOne(Role),
    /// Pauses this node and one other.
    PauseTwo(Role),
    PauseAll,
    /// Cuts all links between this node and the others, in both directions.
    Isolate(Role),
    /// Drops the packets that this node sends to the others.
    Mute(Role),
    /// Drops the packets that the others send to this node.
    Deafen(Role),
    /// Cuts the link between this node and one other, in both directions.
    CutLink(Role),
    /// Cuts all links between nodes.
    Split,
    FillDisk,
    /// Shifts this node's wall clock by this many seconds.
    MoveClock(Role, i64),
    /// Shifts the wall clocks of all nodes by this many seconds.
    MoveClocks(i64),
    RestartOne(Role),
    RestartAllInTurn,
    /// Transfers leadership this many times.
    Transfer(u64),
    Wipe(Role),
    /// Lasts until the liveness checks have passed, instead of for the step's time.
    HalfCut(Role, HalfCut),
}

/// A cut that leaves a majority able to talk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HalfCut {
    /// Drops the packets for this node's peer port. The connections that it opens still work.
    ClosePort,
    /// Cuts the link between this node and one other.
    Link,
    /// Cuts that link, and restarts the third node.
    LinkAndRestart,
}

impl Action {
    pub(crate) fn kind(self) -> FaultKind {
        match self {
            Self::KillOne(_) | Self::KillTwo(_) | Self::KillAll => FaultKind::Kill,
            Self::PauseOne(_) | Self::PauseTwo(_) | Self::PauseAll => FaultKind::Pause,
            Self::Isolate(_) | Self::Mute(_) | Self::Deafen(_) | Self::CutLink(_) | Self::Split => FaultKind::Partition,
            Self::FillDisk => FaultKind::DiskFull,
            Self::MoveClock(..) | Self::MoveClocks(_) => FaultKind::Clock,
            Self::RestartOne(_) | Self::RestartAllInTurn => FaultKind::Restart,
            Self::Transfer(_) => FaultKind::Transfer,
            Self::Wipe(_) => FaultKind::Wipe,
            Self::HalfCut(..) => FaultKind::HalfCut,
        }
    }
}

/// One fault, with the fault-free period before it (`calm`) and its duration (`hold`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) calm: Duration,
    pub(crate) action: Action,
    /// A second fault, injected while the first one lasts.
    pub(crate) also: Option<Action>,
    pub(crate) hold: Duration,
}

/// An endless sequence of steps: first each enabled kind of fault once, then random kinds.
pub(crate) struct Schedule {
    random: Random,
    kinds: Vec<FaultKind>,
    first: Vec<FaultKind>,
}

impl Schedule {
    /// Returns `None` if `kinds` is empty.
    pub(crate) fn new(seed: u64, kinds: &BTreeSet<FaultKind>) -> Option<Self> {
        let mut random = Random::new(seed).fork("schedule");
        let kinds: Vec<FaultKind> = kinds.iter().copied().collect();
        let mut left = kinds.clone();
        let mut first = Vec::new();
        while !left.is_empty() {
            first.push(left.swap_remove(usize::try_from(random.below(left.len() as u64)).unwrap_or(0)));
        }
        (!kinds.is_empty()).then_some(Self { random, kinds, first })
    }

    pub(crate) fn next(&mut self) -> Step {
        let is_first = !self.first.is_empty();
        let kind = self.first.pop().unwrap_or_else(|| *self.random.pick(&self.kinds));
        let action = self.action(kind);
        let also =
            (!is_first && kind != FaultKind::HalfCut && self.random.below(3) == 0).then(|| self.also()).flatten();
        let calm = Duration::from_millis(200 + self.random.below(1_800));
        // The durations range from shorter than an election to longer than an election, a lease, and the Cache's reset
        // timeout.
        let mut hold = *self.random.pick(&[300, 1_000, 2_000, 4_000, 7_000]) + self.random.below(500);
        if kind == FaultKind::DiskFull {
            // Hold a full disk longer, because the log keeps writing into its preallocated space for a while.
            hold += 2_000;
        }
        Step { calm, action, also, hold: Duration::from_millis(hold) }
    }

    /// Picks a fault that can be combined with any other. Returns `None` if its kind is not enabled.
    fn also(&mut self) -> Option<Action> {
        let role = *self.random.pick(&ROLES);
        let action = match self.random.below(4) {
            0 => Action::KillOne(role),
            1 => Action::PauseOne(role),
            2 => Action::Isolate(role),
            _ => Action::Transfer(1),
        };
        self.kinds.contains(&action.kind()).then_some(action)
    }

    fn action(&mut self, kind: FaultKind) -> Action {
        let role = *self.random.pick(&ROLES);
        let which = self.random.below(10);
        let seconds = *self.random.pick(&[-86_400, -3_600, -5, 5, 3_600, 86_400 * 400]);
        match (kind, which) {
            (FaultKind::Kill, 0..=5) => Action::KillOne(role),
            (FaultKind::Kill, 6..=7) => Action::KillTwo(role),
            (FaultKind::Kill, _) => Action::KillAll,
            (FaultKind::Pause, 0..=6) => Action::PauseOne(role),
            (FaultKind::Pause, 7..=8) => Action::PauseTwo(role),
            (FaultKind::Pause, _) => Action::PauseAll,
            (FaultKind::Partition, 0..=3) => Action::Isolate(role),
            (FaultKind::Partition, 4..=5) => Action::Mute(role),
            (FaultKind::Partition, 6) => Action::Deafen(role),
            (FaultKind::Partition, 7..=8) => Action::CutLink(role),
            (FaultKind::Partition, _) => Action::Split,
            (FaultKind::DiskFull, _) => Action::FillDisk,
            (FaultKind::Clock, 0..=6) => Action::MoveClock(role, seconds),
            (FaultKind::Clock, _) => Action::MoveClocks(seconds),
            (FaultKind::Restart, 0..=7) => Action::RestartOne(role),
            (FaultKind::Restart, _) => Action::RestartAllInTurn,
            (FaultKind::Transfer, _) => Action::Transfer(1 + which % 3),
            (FaultKind::Wipe, _) => Action::Wipe(role),
            (FaultKind::HalfCut, 0..=4) => Action::HalfCut(role, HalfCut::ClosePort),
            (FaultKind::HalfCut, 5..=6) => Action::HalfCut(role, HalfCut::Link),
            (FaultKind::HalfCut, _) => Action::HalfCut(role, HalfCut::LinkAndRestart),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_repeats_its_schedule_and_every_kind_comes_first() {
        let kinds = BTreeSet::from(FaultKind::ALL);
        let steps = |seed| {
            let mut schedule = Schedule::new(seed, &kinds).unwrap();
            (0..200).map(|_| schedule.next()).collect::<Vec<_>>()
        };
        assert_eq!(steps(7), steps(7));
        assert_ne!(steps(7), steps(8));
        let first: BTreeSet<FaultKind> = steps(7)[..kinds.len()].iter().map(|step| step.action.kind()).collect();
        assert_eq!(first, kinds);
        let few = BTreeSet::from([FaultKind::Kill]);
        let mut schedule = Schedule::new(1, &few).unwrap();
        assert!((0..50).all(|_| schedule.next().action.kind() == FaultKind::Kill));
        assert!(Schedule::new(1, &BTreeSet::new()).is_none());
    }
}
