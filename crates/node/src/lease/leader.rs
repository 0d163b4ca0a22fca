//! The leader's answers to the nodes: it renews their leases, and delays the acknowledgement of a change until it is in
//! force on all of them.

use std::time::Duration;

use consensus::types::MemberId;
use futures_util::future::join_all;
use peer::message::{Ask, Condemned, Renewal, Renewed, Told};
use state::registry::RegistryState;
use tokio::time::{Instant, sleep};

use super::{NodeProcess, granted::Barrier};
use crate::{
    peer_service::PeerService,
    timing::{LOOK, RENEWAL_WAIT_MAX},
};

impl PeerService {
    pub(crate) async fn renew(&self, renewal: Renewal) -> Told {
        let Some(confirmed) = self.leadership.confirm(RENEWAL_WAIT_MAX).await else { return self.leader() };
        let process = NodeProcess { node: renewal.node, id: renewal.process };
        // A group judges only its own members. A copied directory may have founded a group under this node's name, and
        // its only voter would be a majority.
        let is_member = self.leadership.member_nodes().contains(&renewal.node);
        if is_member {
            self.compare(process, &renewal).await;
        }
        let now = self.now();
        let seen = is_member.then(|| {
            let mut health = self.health();
            health.disks.report(renewal.node, renewal.is_disk_full, now);
            health.processes.report(process, now)
        });
        let gone_back_age = self.values.gone_back_age(MemberId { node: renewal.node, incarnation: 0 });
        let (granted, condemned, is_doubted) = {
            let mut leases = self.leadership.leases();
            if !leases.enter(confirmed.term, confirmed.applied, now) {
                return self.leader();
            }
            // Of a process before it that says nothing: what it found may be another directory.
            if seen.is_some_and(|seen| gone_back_age.is_some_and(|age| age < seen.known_for)) {
                leases.condemn(process, Condemned::LogWentBack);
            } else if seen.is_some_and(|seen| seen.runs_twice) {
                leases.condemn(process, Condemned::RunsTwice);
            }
            // Under the lock, so that who has left meanwhile is seen to have.
            let is_member = self.leadership.member_nodes().contains(&renewal.node);
            let granted = leases.renew(process, renewal.applied, is_member, now);
            (granted, leases.condemned(process), leases.is_doubted(process))
        };
        let is_removed = !is_member && self.has_removed(renewal.node);
        let condemned = condemned.or(is_removed.then_some(Condemned::Removed));
        let registry = self.values.local().registry().unwrap_or_default();
        Told::Renewed(Renewed {
            granted: granted.granted,
            floor: granted.floor,
            leader_public_url: self.public_url.clone(),
            drop_generation: self.suspected(&renewal, &registry, now),
            condemned,
            is_doubted,
        })
    }

    fn suspected(&self, renewal: &Renewal, registry: &RegistryState, now: Duration) -> Option<u64> {
        let mut suspicions = self.suspicions();
        suspicions.report(renewal.node, renewal.suspects, now);
        suspicions.generation_to_drop(registry, now)
    }

    /// Answers once everything applied now is in force on every node that may serve.
    pub(crate) async fn barrier(&self, wait_max: Duration) -> Told {
        let until = Instant::now() + wait_max;
        let Some(confirmed) = self.leadership.confirm(wait_max).await else { return self.leader() };
        let (term, index) = (confirmed.term, confirmed.applied);
        let members = {
            let mut leases = self.leadership.leases();
            if !leases.enter(term, index, self.now()) {
                return self.leader();
            }
            leases.raise_floor(index);
            self.leadership.member_nodes()
        };
        loop {
            let now = self.now();
            let barrier = {
                let mut leases = self.leadership.leases();
                if !leases.enter(term, index, now) {
                    return self.leader();
                }
                leases.barrier(index, &members, now)
            };
            match barrier {
                Barrier::Passed => return Told::InForce { index },
                _ if Instant::now() >= until => return Told::Unknown,
                // Until then every member may ask for its lease, which is sooner.
                Barrier::TooEarly(at) => sleep(LOOK.min(at.saturating_sub(now))).await,
                Barrier::Waits(processes) => self.await_processes(&processes, index, now, until).await,
            }
        }
    }

    /// Asks those who are behind; returns when each has answered, or its lease has run out.
    async fn await_processes(&self, processes: &[(NodeProcess, Duration)], index: u64, now: Duration, until: Instant) {
        let members = self.values.members();
        join_all(processes.iter().map(async |(process, ends_at)| {
            let wait = ends_at.saturating_sub(now).min(until.saturating_duration_since(Instant::now()));
            let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
            let answer = if process.node == self.node {
                Some(self.await_applied(index, wait).await)
            } else {
                let member = members.members.iter().find(|member| member.id.node == process.node);
                let ask = Ask::AwaitApplied { index, wait_ms };
                match member {
                    Some(member) => self.peers.ask(&self.address_of(member), &ask, wait).await.ok(),
                    None => None,
                }
            };
            let answered = match answer {
                Some(Told::Applied { process: id }) => Some(NodeProcess { node: process.node, id }),
                _ => None,
            };
            if let Some(answered) = answered {
                self.leadership.leases().applied(answered, index);
            }
            if answered != Some(*process) {
                // A refused question may come back at once, and a process that has ended never answers. So do not ask
                // again before the next look.
                sleep(LOOK.min(wait)).await;
            }
        }))
        .await;
    }
}
