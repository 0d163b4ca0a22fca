//! Cuts a cluster in a way that leaves a majority able to talk, until the [liveness checks](Liveness) have passed. The Cache
//! must keep its generation. A run has at most one such fault, because it takes longer than all the others together.

use std::{cell::Cell, rc::Rc};

use futures_util::{FutureExt, future::LocalBoxFuture};
use insidb_testkit::streams::Liveness;
use server::embed::Embedded;

use super::{World, faults::End};
use crate::{
    host::SECRET,
    invariants::{Invariant, Violation, holds},
    nemesis::Fault,
    network::Place,
    streams::Machine,
};

/// The machine of the checks' clients.
const PLACE: Place = 1_001;

/// A lasting fault, and its checks.
pub(super) struct Lasting {
    fault: Fault,
    machine: Rc<Machine>,
    /// Returns the number of nodes that have served during the fault, and that of idle pops with an unknown outcome.
    checks: LocalBoxFuture<'static, Result<(usize, u64), String>>,
    /// The checks set this once their clients wait, and the fault then begins.
    is_due: Rc<Cell<bool>>,
    generation: u64,
}

impl World {
    /// Whether every node votes in the Cache's newest generation, so that the Cache survives the loss of any one.
    pub(super) fn all_vote(&self) -> bool {
        let votes = |app: &Embedded| {
            app.cache_generation() == Some(self.generations) && app.settled_cache_voters() == Some(self.hosts.len())
        };
        self.hosts.iter().all(|host| host.look(votes) == Some(true))
    }

    pub(super) fn prepare_lasting(&mut self, fault: Fault) {
        let (machine, is_due) = (Machine::new(self.net.clone(), PLACE, self.hosts.len()), Rc::<Cell<bool>>::default());
        let (own_machine, own_is_due, random) = (machine.clone(), is_due.clone(), self.random.fork("liveness"));
        let checks = async move {
            let root_key = server::embed::root_key(SECRET);
            let mut liveness = Liveness::prepare(&*own_machine, &root_key, random).await?;
            own_is_due.set(true);
            let counts = (liveness.check().await?, liveness.unknown_idle_pops().await);
            liveness.finish().await.map(|()| counts)
        };
        self.lasting =
            Some(Lasting { fault, machine, checks: checks.boxed_local(), is_due, generation: self.generations });
    }

    /// Advances the checks. It begins the fault when they are ready, and ends it when they have passed.
    pub(super) fn mind_lasting(&mut self) -> Result<(), Violation> {
        let Some(Lasting { fault, machine, checks, is_due, generation }) = &mut self.lasting else { return Ok(()) };
        let (fault, generation) = (*fault, *generation);
        machine.advance(self.now_ns);
        let Some(checked) = checks.now_or_never() else {
            if is_due.take() {
                self.begin_lasting(fault);
            }
            return Ok(());
        };
        let (serving, unknown_pops) = checked
            .map_err(|detail| Violation { invariant: Invariant::Live, detail: format!("{fault:?}: {detail}") })?;
        holds(self.generations == generation, Invariant::Live, || format!("{fault:?} has emptied the Cache"))?;
        *self.clients.counts.entry("lasting faults").or_default() += 1;
        *self.clients.counts.entry("lasting faults that took a node out").or_default() +=
            u64::from(serving < self.hosts.len());
        *self.clients.counts.entry("idle pops with unknown outcome").or_default() += unknown_pops;
        self.net.heal();
        self.streams.iter().for_each(|streams| streams.spare_leases(false));
        (self.lasting, self.trial) = (None, None);
        Ok(())
    }

    fn begin_lasting(&mut self, fault: Fault) {
        let leads_cache = |place: &Place| {
            let states = self.hosts[*place].look(Embedded::group_states);
            states.and_then(|(_, cache)| cache).is_some_and(|cache| cache.is_leader)
        };
        let mut others: Vec<Place> = (0..self.hosts.len()).collect();
        let victims = [self.leader(), others.iter().copied().find(leads_cache), None];
        let victim = self.random.pick(&victims).unwrap_or_else(|| *self.random.pick(&others));
        others.retain(|other| *other != victim);
        let peer = *self.random.pick(&others);
        // In half of the runs, a node that gets no log keeps its lease.
        let spares = *self.random.pick(&[true, false]);
        self.streams.iter().for_each(|streams| streams.spare_leases(spares));
        self.trace.note(self.now_ns, &format!("lasting {fault:?} at {victim}, {peer}"));
        if fault == Fault::ClosePort {
            return others.iter().for_each(|other| self.net.close_port(*other, victim));
        }
        self.net.cut(victim, peer);
        self.net.cut(peer, victim);
        if fault == Fault::CutLinkAndRestart {
            others.retain(|other| *other != peer);
            let third = *self.random.pick(&others);
            self.later(0, 3_400, End::Kill(third));
        }
    }
}
