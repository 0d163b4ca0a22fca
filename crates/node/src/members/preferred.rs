//! Moves both leaderships to the node whose settings prefer it, without flapping.
//!
//! 1. That node asks for them once it has served for a while without leading.
//! 2. A leader that is preferred itself keeps them, so nodes whose settings differ do not take turns.
//! 3. Each attempt doubles the leader's pause before its next. So a node that keeps failing gets them ever more rarely.

use std::{sync::Arc, time::Duration};

use consensus::Rest;
use parking_lot::Mutex;
use peer::message::{Ask, Told};
use state::ids::NodeId;
use tokio::time::Instant;

use super::{admin::Admin, transfer::transfer};
use crate::{
    cluster::{Cluster, Dispatch},
    lease::held::HeldLease,
    timing::STEP_WAIT_MAX,
};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const STEADY_TIME: Duration = Duration::from_secs(10);
const PAUSE_MIN: Duration = Duration::from_secs(30);
/// The longest pause. After twice this time without an attempt, the pauses begin anew.
const PAUSE_MAX: Duration = Duration::from_secs(1_800);

/// The task of the preferred node.
pub(crate) async fn claim(cluster: Arc<Cluster>, dispatch: Arc<dyn Dispatch>, lease: Arc<HeldLease>) {
    let (mut timer, mut since) = (cluster.timer(CHECK_INTERVAL), Instant::now());
    loop {
        timer.wait(Rest::Never).await;
        if !lease.is_valid(cluster.now()) || !is_ready_to_lead(&cluster).await {
            since = Instant::now();
        } else if since.elapsed() >= STEADY_TIME {
            let told = cluster.ask_leader(&*dispatch, Ask::Prefer(cluster.node), STEP_WAIT_MAX).await;
            tracing::debug!(?told, "asked for the leadership");
            since = Instant::now();
        }
    }
}

/// Whether this node lacks a leadership, and is a voter of both groups that keeps up with them.
async fn is_ready_to_lead(cluster: &Cluster) -> bool {
    let Some(cache) = cluster.cache.load_full() else { return false };
    let (values, cache, soon) = (&cluster.values, &cache.group, Instant::now() + 2 * CHECK_INTERVAL);
    !(values.status().is_leader && cache.status().is_leader)
        && values.members().voters.contains(&values.member())
        && cache.members().voters.contains(&cache.member())
        && values.read(soon).await.is_ok()
        && cache.read(soon).await.is_ok()
}

/// The leader's side.
pub(crate) struct Preference {
    is_preferred: bool,
    /// The last attempt, and the pause after it.
    last: Mutex<Option<(Instant, Duration)>>,
}

impl Preference {
    pub(crate) fn new(is_preferred: bool) -> Self {
        Self { is_preferred, last: Mutex::default() }
    }

    pub(crate) async fn grant(&self, admin: &Admin, node: NodeId) -> Told {
        if (self.is_preferred && node != admin.cluster().node) || !self.begin_attempt() {
            return Told::Refused("the leader is preferred too, or has handed over recently".to_owned());
        }
        tracing::info!(%node, "handing over to the preferred leader");
        transfer(admin, Some(node)).await
    }

    fn begin_attempt(&self) -> bool {
        let mut last = self.last.lock();
        let pause = match *last {
            Some((at, pause)) if at.elapsed() < pause => return false,
            Some((at, pause)) if at.elapsed() < 2 * PAUSE_MAX => PAUSE_MAX.min(2 * pause),
            Some(_) | None => PAUSE_MIN,
        };
        *last = Some((Instant::now(), pause));
        true
    }
}
