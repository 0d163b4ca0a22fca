//! Changes of the cluster that an operator or a starting node asks for. The leader of the `values` group makes them.
//!
//! 1. [`PeerService::change`] passes a request on to its kind: `admission.rs`, `removal.rs` or `transfer.rs`.
//! 2. The kind decides on the present members whether the change is made, is done already, or is refused with a reason.
//! 3. [`PeerService::carry_out`] makes the change in a task of its own. It goes on when the asker goes away.

use consensus::{ChangeError, MemberChange, Members};
use peer::message::{Change, Told};
use tokio::time::{Instant, sleep};

use crate::{
    peer_service::PeerService,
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

impl PeerService {
    pub(crate) async fn change(&self, change: Change) -> Told {
        match change {
            Change::Add { address } => self.add(&address).await,
            Change::Remove { node } => self.remove(node).await,
            Change::Transfer { node } => self.transfer(node).await,
        }
    }

    /// Waits a moment until enough members have answered. A leader that has just begun has not heard from all of them
    /// yet, and must not say that they do not answer.
    pub(crate) async fn await_answers(&self, are_enough: impl Fn(&Members) -> bool) {
        let until = Instant::now() + CONTACT_AGE_MAX;
        while !are_enough(&self.values.members()) && self.values.status().is_leader && Instant::now() < until {
            sleep(LOOK).await;
        }
    }

    /// Makes one change of the members, in a task of its own: see `Leadership::change`.
    pub(crate) async fn carry_out(
        &self,
        decide: impl Fn(&Members) -> Result<MemberChange, Stop> + Send + Sync + 'static,
    ) -> Told {
        if self.leadership.confirm(RENEWAL_WAIT_MAX).await.is_none() {
            return if self.values.status().is_leader { Told::Refused(UNHEARD.to_owned()) } else { self.leader() };
        }
        let (leadership, values) = (self.leadership.clone(), self.values.clone());
        let changed = tokio::spawn(async move {
            let until = Instant::now() + STEP_WAIT_MAX;
            loop {
                match leadership.change(&decide).await {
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
            Ok(Ok(Err(ChangeError::NotLeader | ChangeError::Overtaken))) => self.leader(),
            Ok(Err(Stop::Refused(reason))) => Told::Refused(reason),
            Ok(Ok(Err(ChangeError::UnderWay | ChangeError::OutcomeUnknown)) | Err(Stop::HalfDone)) | Err(_) => {
                Told::Unknown
            }
        }
    }
}
