//! The task that renews this node's lease. Each renewal also reports the node's state hashes, its disk status, and
//! whether it suspects the cache group.

use std::sync::Arc;

use arc_swap::ArcSwap;
use consensus::{Group, Rest};
use peer::message::{Ask, Renewal, Renewed, Sample, Told};
use storage::Engine;
use tokio::time::{Instant, timeout};

use crate::{
    cache_group::suspicion::SuspicionExchange,
    cluster::{Cluster, Dispatch},
    data_dir::format::Format,
    health::HealthReports,
    lease::held::HeldLease,
    migration,
    shutdown_reason::ShutdownSender,
    timing::{RENEWAL_INTERVAL, RENEWAL_WAIT_MAX},
    volume,
};

/// The renewal task.
pub(crate) struct Renewer {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) dispatch: Arc<dyn Dispatch>,
    pub(crate) lease: Arc<HeldLease>,
    pub(crate) health: Arc<HealthReports>,
    pub(crate) suspicion_exchange: Arc<SuspicionExchange>,
    pub(crate) leader_url: Arc<ArcSwap<String>>,
    pub(crate) format: Arc<Format>,
    pub(crate) shutdown: ShutdownSender,
}

impl Renewer {
    /// Renews the lease until the task is aborted.
    pub(crate) async fn run(self) {
        tokio::join!(biased; self.keep_lease(), volume::announce(&self.cluster, &self.health));
    }

    async fn keep_lease(&self) {
        let mut timer = self.cluster.timer(RENEWAL_INTERVAL);
        loop {
            let began = Instant::now();
            let stage = self.cluster.values.poll_rebuild(|| {
                self.lease.suspend();
                // The last release would take a discarded store for a whole one.
                !self.format.is_of_last_release()
            });
            let renewal = async { if stage.serves() { self.renew().await } else { NextRenewal::AfterInterval } };
            let next =
                match tokio::join!(biased; renewal, volume::ask_for_help(&self.cluster, &*self.dispatch, stage)).0 {
                    NextRenewal::AfterInterval => began + RENEWAL_INTERVAL,
                    NextRenewal::OnChange => began,
                    NextRenewal::AtBaseLevel => {
                        let _ = timeout(RENEWAL_INTERVAL, migration::await_base_level(&self.cluster.values)).await;
                        continue;
                    }
                };
            if next > Instant::now() {
                // A solitary node has no election for which its lease must last.
                timer.wait(Rest::Second.only_if(self.cluster.values.is_solitary())).await;
            } else {
                self.cluster.values.await_leader_change(Instant::now() + RENEWAL_INTERVAL).await;
            }
        }
    }

    /// Sends one renewal and acts on the reply.
    async fn renew(&self) -> NextRenewal {
        let asked_at = self.cluster.now();
        let cache = self.cluster.cache.load_full();
        let renewal = Renewal {
            node: self.cluster.values.member().node,
            values: sample(&self.cluster.values),
            cache: cache.and_then(|cache| Some((cache.generation, sample(&cache.group)?))),
            suspects: self.suspicion_exchange.suspects(),
            process: self.cluster.process,
            // Do not use the sample's index here. A new state becomes visible shortly before its control version, and
            // only the control version makes the node reload its cached API keys.
            applied: self.cluster.values.status().applied_index,
            is_disk_full: self.cluster.values.is_disk_full(),
        };
        let told = self.cluster.ask_leader(&*self.dispatch, Ask::Renew(renewal), RENEWAL_WAIT_MAX).await;
        let Told::Renewed(renewed) = told else {
            // An order to drop a generation rests on current suspicions, so it lapses with a failed renewal.
            self.suspicion_exchange.told_to_drop(None);
            return NextRenewal::OnChange;
        };
        let Renewed { granted, floor: _, leader_public_url, drop_generation, condemned, is_doubted } = renewed;
        if let Some(condemned) = condemned {
            self.lease.give_up();
            self.shutdown.send_replace(Some(condemned.into()));
            return NextRenewal::AfterInterval;
        }
        if is_doubted {
            self.lease.suspend();
        }
        self.suspicion_exchange.told_to_drop(drop_generation);
        if **self.leader_url.load() != leader_public_url {
            self.leader_url.store(Arc::new(leader_public_url));
        }
        if granted && !self.cluster.values.has_base_level() {
            return NextRenewal::AtBaseLevel;
        } else if granted {
            self.lease.granted(asked_at);
        }
        if granted || is_doubted { NextRenewal::AfterInterval } else { NextRenewal::OnChange }
    }
}

/// When to send the next renewal.
enum NextRenewal {
    /// After the regular interval.
    AfterInterval,
    /// After a short pause, which ends early if the `values` group's leader or membership changes.
    OnChange,
    /// Once the node may serve clients, or after the regular interval.
    AtBaseLevel,
}

fn sample<E: Engine>(group: &Group<E>) -> Option<Sample> {
    let applied = group.local().applied().ok()?;
    Some(Sample { index: applied.position?.index, hash: applied.state_hash })
}
