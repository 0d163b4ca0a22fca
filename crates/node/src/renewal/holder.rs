//! The task that renews this node's lease, and takes part in what travels with the renewals: state hashes, health,
//! suspicions.

use std::sync::Arc;

use arc_swap::ArcSwap;
use consensus::Group;
use peer::message::{Ask, Renewal, Renewed, Sample, Told};
use storage::Engine;
use tokio::time::Instant;

use crate::{
    cache_group::suspicion::SuspicionExchange,
    cluster::{Cluster, Dispatch},
    lease::held::HeldLease,
    shutdown_reason::Ending,
    timing::{RENEWAL, RENEWAL_WAIT_MAX},
};

/// What the task works with.
pub(crate) struct Renewer {
    pub cluster: Arc<Cluster>,
    pub dispatch: Arc<dyn Dispatch>,
    pub lease: Arc<HeldLease>,
    pub(crate) suspicion_exchange: Arc<SuspicionExchange>,
    pub leader_url: Arc<ArcSwap<String>>,
    pub ending: Ending,
}

impl Renewer {
    /// Renews for as long as the task lives.
    pub(crate) async fn run(self) {
        loop {
            let began = Instant::now();
            let next = match self.renew().await {
                Asked::Settled => began + RENEWAL,
                Asked::Again => began,
            };
            if next > Instant::now() {
                tokio::time::sleep_until(next).await;
            } else {
                self.cluster.values.await_news(Instant::now() + RENEWAL).await;
            }
        }
    }

    /// Asks once.
    async fn renew(&self) -> Asked {
        let asked_at = self.cluster.now();
        let cache = self.cluster.cache.load_full();
        let renewal = Renewal {
            node: self.cluster.values.member().node,
            values: sample(&self.cluster.values),
            cache: cache.and_then(|cache| Some((cache.generation, sample(&cache.group)?))),
            suspects: self.suspicion_exchange.suspects(),
            process: self.cluster.process,
            // Not the sample's index: a new state is visible a moment before its control version is, which makes the
            // node look up its callers again.
            applied: self.cluster.values.status().applied_index,
            is_disk_full: self.cluster.values.is_disk_full(),
        };
        let told = self.cluster.ask_leader(&*self.dispatch, Ask::Renew(renewal), RENEWAL_WAIT_MAX).await;
        let Told::Renewed(renewed) = told else {
            // The word to drop a generation is about those who suspect it now.
            self.suspicion_exchange.told_to_drop(None);
            return Asked::Again;
        };
        let Renewed { granted, floor: _, leader_public_url, drop_generation, condemned, is_doubted } = renewed;
        if let Some(condemned) = condemned {
            self.lease.give_up();
            self.ending.send_replace(Some(condemned.into()));
            return Asked::Settled;
        }
        if is_doubted {
            self.lease.suspend();
        }
        self.suspicion_exchange.told_to_drop(drop_generation);
        if **self.leader_url.load() != leader_public_url {
            self.leader_url.store(Arc::new(leader_public_url));
        }
        if granted {
            self.lease.granted(asked_at);
        }
        if granted || is_doubted { Asked::Settled } else { Asked::Again }
    }
}

/// When to ask next.
enum Asked {
    /// When it is time to.
    Settled,
    /// As soon as something may be new.
    Again,
}

fn sample<E: Engine>(group: &Group<E>) -> Option<Sample> {
    let applied = group.local().applied().ok()?;
    Some(Sample { index: applied.position?.index, hash: applied.state_hash })
}
