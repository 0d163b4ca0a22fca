//! `CLIENT TRACKING`

use commands::{Command, channels::Kind, connection::Tracking};
use executor::{Attempt, Attempted, Error, Operation};
use pubsub::Closed;
use resp::reply::Version;

use super::Pipeline;
use crate::session::NEEDS_RESP3;

struct StartTracking;

impl Operation<Pipeline<'_>> for StartTracking {
    type Reply = ();

    async fn attempt(&mut self, pipeline: &mut Pipeline<'_>, attempt: &mut Attempt) -> Attempted<()> {
        let Pipeline { redis, session, .. } = pipeline;
        let subscriptions = session.join_hub(redis)?.0;
        subscriptions.track();
        let caught_up = subscriptions.catch_up(&redis.service, (Kind::Channel, &[]), attempt.deadline).await;
        Ok(Some(caught_up.inspect_err(|_| session.stop_tracking())?))
    }
}

impl Pipeline<'_> {
    pub(super) async fn set_tracking(&mut self, tracking: Option<Tracking>) -> Result<(), Error> {
        const SWITCH: &str = "You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling \
                              it with a different mode.";
        match (self.session.tracking, tracking) {
            (_, None) => self.session.stop_tracking(),
            _ if self.session.version == Version::Resp2 => return Err(NEEDS_RESP3.into()),
            (Some(Tracking::OptIn), Some(Tracking::OptOut)) | (Some(Tracking::OptOut), Some(Tracking::OptIn)) => {
                return Err(commands::Error::text(SWITCH).into());
            }
            (Some(_), Some(_)) => {}
            (None, Some(_)) => {
                self.admit().await?;
                self.submit(&mut StartTracking, self.policy()).await?;
            }
        }
        self.session.tracking = tracking;
        Ok(())
    }

    /// As [`Session::track`](crate::session::Session::track).
    pub(super) fn track(&mut self, command: &Command<'_>) {
        // The relay may have passed a change that an earlier view does not show.
        if self.session.track(command) {
            self.views.clear();
        }
    }

    pub(super) async fn track_again(&mut self) -> Result<(), Closed> {
        self.session.stop_tracking();
        self.budget.restart();
        self.submit(&mut StartTracking, self.policy()).await.map_err(|_| Closed::Missed)?;
        self.session.subscriptions.iter_mut().flat_map(|it| &mut it.tracked).for_each(|tracked| tracked.flush());
        Ok(())
    }
}
