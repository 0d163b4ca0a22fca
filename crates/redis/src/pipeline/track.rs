//! `CLIENT TRACKING`

use std::sync::Arc;

use commands::{
    Command, Load, Op, Outcome, Route, Step,
    channels::Kind,
    tracking::{Reads, Tracking},
};
use executor::{Attempt, Attempted, Error, Operation};
use pubsub::{Closed, Footprint};
use resp::reply::Version;

use super::Pipeline;
use crate::session::NEEDS_RESP3;

struct StartTracking(Arc<Tracking>, Option<Arc<pubsub::Route>>);

impl Operation<Pipeline<'_>> for StartTracking {
    type Reply = ();

    async fn attempt(&mut self, pipeline: &mut Pipeline<'_>, attempt: &mut Attempt) -> Attempted<()> {
        let Pipeline { redis, session, .. } = pipeline;
        let subscriptions = session.join_hub(redis)?.0;
        subscriptions.track();
        let caught_up = subscriptions.catch_up(&redis.service, (Kind::Channel, &[]), attempt.deadline).await;
        let started = caught_up
            .map_err(Error::from)
            .and_then(|()| Ok(subscriptions.track().configure(&self.0, self.1.clone())?));
        Ok(Some(started.inspect_err(|_| session.stop_tracking())?))
    }
}

impl Pipeline<'_> {
    pub(super) async fn set_tracking(&mut self, tracking: Option<Box<Tracking>>) -> Result<(), Error> {
        let Some(mut tracking) = tracking else {
            self.session.stop_tracking();
            (self.session.tracking, self.session.route) = (None, None);
            return Ok(());
        };
        let route = match tracking.redirect {
            Some(target) if target != self.session.connection.id => {
                self.admit().await?;
                self.redis.executor.route_to(self.session.caller()?.scope(), target).await?
            }
            None if self.session.version == Version::Resp2 => return Err(NEEDS_RESP3.into()),
            Some(_) | None => None,
        };
        tracking.follow(self.session.tracking.as_deref())?;
        let tracking = Arc::from(tracking);
        if let Some(tracked) = self.session.tracked() {
            tracked.configure(&tracking, route.clone())?;
        } else {
            self.admit().await?;
            self.submit(&mut StartTracking(tracking.clone(), route.clone()), self.listening_policy()).await?;
        }
        (self.session.tracking, self.session.route) = (Some(tracking), route);
        Ok(())
    }

    /// Whether tracking needs the [`Footprint`] of a command.
    pub(super) fn observes(&self, command: &Command<'_>) -> bool {
        let Some(tracking) = &self.session.tracking else { return false };
        match command.op {
            Op::Eval(_) | Op::Call(_) => tracking.no_loop || self.session.caches,
            _ => tracking.no_loop && command.route() != Route::Read,
        }
    }

    /// Executes a step alone, and tracks what it has read. Returns its outcome.
    pub(super) async fn observe(&mut self, step: Step, load: Load) -> Option<Outcome> {
        self.settle_earlier().await;
        self.session.tracked()?.hold();
        self.gather(step, load);
        let outcome = self.settle().await;
        if let Some(tracked) = self.session.tracked().filter(|tracked| tracked.is_holding()) {
            tracked.release(Footprint { reads: Reads::default(), commit: None });
            // The reply comes from a receipt.
            if outcome == Some(Outcome::Reply) {
                tracked.flush();
            }
        }
        outcome
    }

    /// As [`Session::track`](crate::session::Session::track).
    pub(super) fn track(&mut self, command: &Command<'_>, is_observed: bool) {
        // The relay may have passed a change that an earlier view does not show.
        if self.session.track(command, is_observed) {
            self.views.clear();
        }
    }

    pub(super) async fn track_again(&mut self) -> Result<(), Closed> {
        let tracking = self.session.tracking.clone().ok_or(Closed::Missed)?;
        self.session.stop_tracking();
        self.context.restart();
        self.submit(&mut StartTracking(tracking, self.session.route.clone()), self.policy())
            .await
            .map_err(|_| Closed::Missed)?;
        self.context.next_turn();
        self.session.tracked().iter().for_each(|tracked| tracked.flush());
        Ok(())
    }
}
