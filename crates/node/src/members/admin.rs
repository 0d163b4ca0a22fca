//! Changes of the cluster that an operator or a starting node asks for. The leader of the `values` group makes them.
//!
//! 1. [`PeerService::change`] passes a request on to its kind: `admission.rs`, `removal.rs` or `transfer.rs`.
//! 2. The kind decides on the present members whether the change is made, is done already, or is refused with a reason.
//! 3. [`PeerService::carry_out`] makes the change in a task of its own. It goes on when the asker goes away.

use std::{collections::BTreeSet, sync::Arc};

use consensus::{ChangeError, MemberChange, Members};
use peer::message::Told;
use state::ids::NodeId;
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    time::{Instant, sleep},
};

use super::change::change;
use crate::{
    cluster::Cluster,
    health::HealthReports,
    lease::leadership::Leadership,
    timing::{CONTACT_AGE_MAX, LOOK, RENEWAL_WAIT_MAX, STEP_WAIT_MAX},
};

const UNHEARD: &str = "the leader does not hear from a majority of the voters; bring nodes back first";
pub(crate) const UNDER_WAY: &str = "another change of the cluster's members is under way; try again when it is done";

/// Why a change is not made.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// It is done already.
    Done,
    /// It must not be made, with the reason.
    Refused(String),
    /// It is half done: it is decided when that has come to an end.
    HalfDone,
}

/// The state that admissions, removals and leadership transfers share.
pub(crate) struct Admin {
    leadership: Leadership,
    health: Arc<HealthReports>,
    /// Held during a removal. A removal waits for the node's lease to expire before its final decision, so two
    /// concurrent removals would each be decided without regard to the other.
    removal: Arc<Mutex<()>>,
}

impl Admin {
    pub(crate) fn new(leadership: Leadership, health: Arc<HealthReports>) -> Self {
        Self { leadership, health, removal: Arc::default() }
    }

    pub(super) fn cluster(&self) -> &Cluster {
        self.leadership.cluster()
    }

    /// Takes the removal lock. Returns `None` if another removal is in progress.
    pub(super) fn begin_removal(&self) -> Option<OwnedMutexGuard<()>> {
        self.removal.clone().try_lock_owned().ok()
    }

    /// Returns a function that lists the nodes whose disks are full at the time of each call.
    pub(super) fn full_nodes(&self) -> impl Fn() -> BTreeSet<NodeId> + Send + Sync + 'static {
        let (health, leadership) = (self.health.clone(), self.leadership.clone());
        move || health.disks().full(leadership.cluster().now())
    }

    /// Waits a moment until enough members have answered. A leader that has just begun has not heard from all of them
    /// yet, and must not say that they do not answer.
    pub(crate) async fn await_answers(&self, are_enough: impl Fn(&Members) -> bool) {
        let cluster = self.cluster();
        let until = Instant::now() + CONTACT_AGE_MAX;
        while !are_enough(&cluster.values.members()) && cluster.values.status().is_leader && Instant::now() < until {
            sleep(LOOK).await;
        }
    }

    /// Makes one change of the members, in a task of its own: see `Leadership::change`.
    pub(crate) async fn carry_out(
        &self,
        decide: impl Fn(&Members) -> Result<MemberChange, Stop> + Send + Sync + 'static,
    ) -> Told {
        let cluster = self.cluster();
        if self.leadership.confirm(RENEWAL_WAIT_MAX).await.is_none() {
            return if cluster.values.status().is_leader {
                Told::Refused(UNHEARD.to_owned())
            } else {
                cluster.not_leader()
            };
        }
        let (leadership, values) = (self.leadership.clone(), cluster.values.clone());
        let changed = tokio::spawn(async move {
            let until = Instant::now() + STEP_WAIT_MAX;
            loop {
                match change(&leadership, &decide).await {
                    // Somebody else was quicker: what is to be done is decided anew.
                    Ok(Err(ChangeError::Overtaken)) => {}
                    // It may be the second half of this one, of which no refusal must be made.
                    Ok(Err(ChangeError::UnderWay)) | Err(Stop::HalfDone)
                        if values.status().is_leader && Instant::now() < until =>
                    {
                        sleep(LOOK).await;
                    }
                    other => return other,
                }
            }
        });
        match changed.await {
            Ok(Ok(Ok(())) | Err(Stop::Done)) => Told::Done,
            Ok(Ok(Err(ChangeError::NotLeader | ChangeError::Overtaken))) => cluster.not_leader(),
            Ok(Err(Stop::Refused(reason))) => Told::Refused(reason),
            Ok(Ok(Err(ChangeError::UnderWay | ChangeError::OutcomeUnknown)) | Err(Stop::HalfDone)) | Err(_) => {
                Told::Unknown
            }
        }
    }
}
