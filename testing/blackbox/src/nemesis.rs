//! Injects the scheduled faults one after another, sometimes two together. After each step it waits for the cluster to
//! recover, and records the Cache's generation for the judge.
//!
//! It has its own thread and runtime, because its actions on processes, disks and networks block, and clients must not
//! wait.

use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use insidb_testkit::{Random, streams::Liveness};
use tokio::{runtime::Runtime, time::sleep};

use crate::{
    clients::World,
    cluster::{Cluster, NODES},
    record::{CacheFate, Event},
    schedule::{Action, HalfCut, Role, Schedule, Step},
    watch::Watch,
};

/// How long the cluster may take to recover after a fault ends.
pub(crate) const WHOLE_WAIT_MAX: Duration = Duration::from_secs(60);
/// How long the remaining nodes may take to accept writes after one node fails.
const GO_ON_WAIT_MAX: Duration = Duration::from_secs(20);
/// The number of writes that shows that the remaining nodes are available.
const GO_ON_WRITES: u64 = 5;
const PACE: Duration = Duration::from_millis(20);

pub(crate) struct Nemesis<'a> {
    pub(crate) cluster: Cluster,
    pub(crate) watch: Watch,
    pub(crate) world: &'a World,
    pub(crate) root_key: &'a str,
    pub(crate) runtime: Runtime,
}

/// A fault that was begun.
struct Begun {
    /// The nodes that the fault takes out.
    victims: Vec<usize>,
    /// Whether the unaffected nodes must accept writes during the fault.
    others_go_on: bool,
    /// The expected effect on the Cache.
    cache: CacheFate,
}

impl Nemesis<'_> {
    /// Injects faults for `duration`, and returns the cluster after it has recovered as far as it can.
    pub(crate) fn run(mut self, mut schedule: Option<Schedule>, duration: Duration) -> anyhow::Result<Cluster> {
        let end = Instant::now() + duration;
        while Instant::now() < end && !self.world.is_over() {
            let Some(step) = schedule.as_mut().map(Schedule::next) else {
                self.calm(PACE);
                continue;
            };
            self.calm(step.calm);
            let Ok(generation_before) = self.await_whole("before a fault")? else { break };
            let at_ns = self.world.recorder.now_ns();
            let also = step.also.map(|also| format!(", with {also:?}")).unwrap_or_default();
            let what = format!("{:?}{also}, for {:?}", step.action, step.hold);
            self.world.recorder.event(&Event::Fault { at_ns, kind: step.action.kind(), what })?;
            let cache = self.perform(step).with_context(|| format!("at {step:?}"))?;
            let healed = Instant::now();
            let Ok(generation) = self.await_whole(&format!("after {:?}", step.action))? else { break };
            self.world.recorder.event(&Event::Healed {
                at_ns: self.world.recorder.now_ns(),
                kind: step.action.kind(),
                after_ms: u64::try_from(healed.elapsed().as_millis()).unwrap_or(u64::MAX),
                cache,
                generation_before,
                generation,
            })?;
        }
        Ok(self.cluster)
    }

    fn calm(&self, time: Duration) {
        self.runtime.block_on(async { sleep(time).await });
    }

    /// Waits until the cluster has recovered. The inner error has already been recorded.
    fn await_whole(&mut self, when: &str) -> anyhow::Result<Result<u64, ()>> {
        let whole = self.runtime.block_on(self.watch.await_whole(WHOLE_WAIT_MAX));
        while let Some((number, status)) = self.cluster.ended() {
            self.world.recorder.wrong(format!("node {number} ended by itself {when}, with {status}"))?;
        }
        Ok(match whole {
            Ok(generation) => Ok(generation),
            Err(missing) => {
                self.world.recorder.wrong(format!("not whole within {WHOLE_WAIT_MAX:?} {when}: {missing}"))?;
                Err(())
            }
        })
    }

    fn place(&self, role: Role) -> usize {
        self.runtime.block_on(self.watch.place(role))
    }

    /// Makes a fault, holds it, and ends it.
    fn perform(&mut self, Step { action, also, hold, .. }: Step) -> anyhow::Result<CacheFate> {
        if let Action::HalfCut(..) = action {
            return self.perform_until_live(action);
        }
        let Begun { victims, others_go_on, cache } = self.begin(action)?;
        let begun = Instant::now();
        if others_go_on {
            self.others_go_on(&victims, action)?;
        }
        let Some(also) = also else {
            self.calm(hold.saturating_sub(begun.elapsed()));
            self.end(action, &victims)?;
            return Ok(cache);
        };
        self.calm((hold / 2).saturating_sub(begun.elapsed()));
        let second = self.begin(also)?;
        self.calm(hold.saturating_sub(begun.elapsed()));
        // End the faults in the order in which they began, so that each is active alone and both are active together.
        self.end(action, &victims)?;
        self.calm(hold / 4);
        self.end(also, &second.victims)?;
        Ok(match (cache, second.victims.is_empty()) {
            // With two nodes down, or a node lost during a transfer of leadership, the Cache may or may not survive.
            (CacheFate::Kept, false) => CacheFate::Either,
            (cache, _) => cache,
        })
    }

    /// Makes a fault, and holds it until the liveness checks have passed or failed.
    fn perform_until_live(&mut self, action: Action) -> anyhow::Result<CacheFate> {
        let (world, random) = (self.world, Random::new(self.world.seed).fork("liveness"));
        let checked = match self.runtime.block_on(Liveness::prepare(world, self.root_key, random)) {
            Ok(mut liveness) => {
                let begun = self.begin(action)?;
                let checked = self.runtime.block_on(liveness.check());
                self.end(action, &begun.victims)?;
                checked.and(self.runtime.block_on(liveness.finish()))
            }
            Err(violation) => Err(violation),
        };
        checked.or_else(|violation| world.recorder.wrong(format!("during {action:?}: {violation}")))?;
        Ok(CacheFate::Kept)
    }

    /// The node with this role, and the next node.
    fn pair(&self, role: Role) -> Vec<usize> {
        let first = self.place(role);
        vec![first, (first + 1) % NODES]
    }

    fn begin(&mut self, action: Action) -> anyhow::Result<Begun> {
        use CacheFate::{Either, Kept, Lost};
        let (victims, others_go_on, cache) = match action {
            Action::KillOne(role)
            | Action::Wipe(role)
            | Action::PauseOne(role)
            | Action::Isolate(role)
            | Action::Mute(role)
            | Action::Deafen(role)
            | Action::HalfCut(role, _)
            | Action::RestartOne(role) => (vec![self.place(role)], true, Kept),
            Action::MoveClock(role, _) => (vec![self.place(role)], true, Kept),
            Action::KillTwo(role) => (self.pair(role), false, Lost),
            Action::KillAll => ((0..NODES).collect(), false, Lost),
            Action::PauseTwo(role) => (self.pair(role), false, Kept),
            Action::PauseAll => ((0..NODES).collect(), false, Kept),
            // There is no fixed victim: the cluster decides which end of a cut link stays with the majority.
            Action::CutLink(_) | Action::FillDisk | Action::MoveClocks(_) => (Vec::new(), true, Kept),
            // No side has a majority, so none may declare the Cache lost. After the split, the Value Store may recover
            // first, and the Cache may then be reset.
            Action::Split => (Vec::new(), false, Either),
            Action::RestartAllInTurn | Action::Transfer(_) => (Vec::new(), true, Kept),
        };
        match action {
            Action::KillOne(_) | Action::Wipe(_) | Action::KillTwo(_) | Action::KillAll => {
                victims.iter().for_each(|number| self.cluster.kill(*number));
            }
            Action::PauseOne(_) | Action::PauseTwo(_) | Action::PauseAll => {
                victims.iter().for_each(|number| self.cluster.signal(*number, "STOP"));
            }
            Action::Isolate(_) => self.cut(|from, to| victims.contains(&from) || victims.contains(&to))?,
            Action::Mute(_) => self.cut(|from, _| victims.contains(&from))?,
            Action::Deafen(_) => self.cut(|_, to| victims.contains(&to))?,
            Action::CutLink(role) => {
                let ends = self.pair(role);
                self.cut(|from, to| ends.contains(&from) && ends.contains(&to))?;
            }
            Action::Split => self.cut(|_, _| true)?,
            Action::HalfCut(_, cut) => self.cut_half(victims[0], cut)?,
            Action::FillDisk => {
                if let Some((_, disk)) = &self.cluster.means.disk {
                    disk.fill()?;
                }
                self.world.is_flooding.store(true, Ordering::Relaxed);
            }
            Action::MoveClock(_, seconds) => victims.iter().try_for_each(|number| self.set_clock(*number, seconds))?,
            Action::MoveClocks(seconds) => (0..NODES).try_for_each(|number| self.set_clock(number, seconds))?,
            Action::RestartOne(_) => victims.iter().try_for_each(|number| self.stop(*number))?,
            Action::RestartAllInTurn => {
                for number in 0..NODES {
                    self.stop(number)?;
                    self.cluster.spawn(number);
                    if self.await_whole(&format!("after node {number} was stopped in order"))?.is_err() {
                        break;
                    }
                }
            }
            Action::Transfer(times) => (0..times).for_each(|n| self.transfer(n)),
        }
        Ok(Begun { victims, others_go_on, cache })
    }

    fn end(&mut self, action: Action, victims: &[usize]) -> anyhow::Result<()> {
        match action {
            Action::Wipe(_) => {
                victims.iter().for_each(|number| self.cluster.nodes.wipe(*number));
                self.cluster.spawn_missing();
                Ok(())
            }
            Action::KillOne(_) | Action::KillTwo(_) | Action::KillAll | Action::RestartOne(_) => {
                self.cluster.spawn_missing();
                Ok(())
            }
            Action::PauseOne(_) | Action::PauseTwo(_) | Action::PauseAll => {
                victims.iter().for_each(|number| self.cluster.signal(*number, "CONT"));
                Ok(())
            }
            Action::Isolate(_)
            | Action::Mute(_)
            | Action::Deafen(_)
            | Action::CutLink(_)
            | Action::Split
            | Action::HalfCut(..) => self.cluster.means.network.as_mut().map_or(Ok(()), |network| Ok(network.mend()?)),
            Action::FillDisk => {
                self.world.is_flooding.store(false, Ordering::Relaxed);
                self.cluster.means.disk.as_ref().map_or(Ok(()), |(_, disk)| disk.free())
            }
            Action::MoveClock(..) | Action::MoveClocks(_) => {
                (0..NODES).try_for_each(|number| self.set_clock(number, 0))
            }
            Action::RestartAllInTurn | Action::Transfer(_) => Ok(()),
        }
    }

    /// Cuts the links for which `which` returns true.
    fn cut(&mut self, which: impl Fn(usize, usize) -> bool) -> anyhow::Result<()> {
        let Some(network) = &mut self.cluster.means.network else { return Ok(()) };
        let ways = (0..NODES).flat_map(|from| (0..NODES).map(move |to| (from, to)));
        Ok(ways
            .filter(|(from, to)| from != to && which(*from, *to))
            .try_for_each(|(from, to)| network.cut(from, to))?)
    }

    fn cut_half(&mut self, victim: usize, cut: HalfCut) -> anyhow::Result<()> {
        let (next, third, port) = ((victim + 1) % NODES, (victim + 2) % NODES, self.world.nodes[victim].peer);
        match (cut, &mut self.cluster.means.network) {
            (HalfCut::ClosePort, Some(network)) => {
                [next, third].into_iter().try_for_each(|from| network.close_port(from, port))?
            }
            _ => self.cut(|from, to| from != third && to != third)?,
        }
        if cut == HalfCut::LinkAndRestart {
            self.cluster.kill(third);
            self.cluster.spawn_missing();
        }
        Ok(())
    }

    fn set_clock(&self, number: usize, seconds: i64) -> anyhow::Result<()> {
        self.cluster.means.clock.as_ref().map_or(Ok(()), |clock| clock.set(number, seconds))
    }

    /// Stops a node gracefully, and requires exit code 0.
    fn stop(&mut self, number: usize) -> anyhow::Result<()> {
        match self.cluster.stop(number) {
            Some(status) if status.success() => Ok(()),
            Some(status) => {
                self.world.recorder.wrong(format!("node {number} was stopped in order, and ended with {status}"))
            }
            None => self.world.recorder.wrong(format!("node {number} did not stop in time")),
        }
    }

    /// Transfers the leadership to a follower, or to the cluster's choice. A refusal is acceptable, since a transfer
    /// may be in progress.
    fn transfer(&self, n: u64) {
        self.runtime.block_on(async {
            let to = if n == 0 { None } else { self.watch.id(self.watch.place(Role::Follower).await).await };
            for client in &self.watch.clients {
                if client.admin().transfer_leadership(to.clone()).await.is_ok() {
                    break;
                }
            }
        });
    }

    /// Checks that the remaining nodes accept writes.
    fn others_go_on(&self, victims: &[usize], action: Action) -> anyhow::Result<()> {
        let writes = || self.world.recorder.writes_through((0..NODES).filter(|number| !victims.contains(number)));
        let before = writes();
        let deadline = Instant::now() + GO_ON_WAIT_MAX;
        // If the run ends early, the clients stop too, so no more writes will come.
        while writes() < before + GO_ON_WRITES && !self.world.is_over() {
            if Instant::now() > deadline {
                return self
                    .world
                    .recorder
                    .wrong(format!("no writes within {GO_ON_WAIT_MAX:?} during {action:?} of {victims:?}"));
            }
            self.calm(PACE);
        }
        Ok(())
    }
}
