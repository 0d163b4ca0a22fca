//! `CLIENT TRACKING` and `CLIENT CACHING`: decides which keys of a command are tracked. `pubsub/tracked.rs` has the rest.

use commands::{
    Command, Op,
    channels::Kind,
    connection::{Control, Tracking},
};
use executor::{Error, Retry};
use resp::reply::Version;

use super::Pipeline;
use crate::pubsub::{Closed, Subscriptions};

pub(super) const NEEDS_RESP3: commands::Error =
    commands::Error::text("CLIENT TRACKING needs RESP3, because REDIRECT is not supported: use HELLO 3");

impl Pipeline<'_> {
    /// `CLIENT TRACKING`
    pub(super) async fn set_tracking(&mut self, tracking: Option<Tracking>) -> Result<(), Error> {
        const SWITCH: &str = "You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling \
                              it with a different mode.";
        match (self.session.tracking, tracking) {
            (_, None) => self.stop_tracking(),
            _ if self.session.version == Version::Resp2 => return Err(NEEDS_RESP3.into()),
            (Some(Tracking::OptIn), Some(Tracking::OptOut)) | (Some(Tracking::OptOut), Some(Tracking::OptIn)) => {
                return Err(commands::Error::text(SWITCH).into());
            }
            (Some(_), Some(_)) => {}
            (None, Some(_)) => {
                self.admit().await?;
                self.start_tracking().await?;
            }
        }
        self.session.tracking = tracking;
        Ok(())
    }

    async fn start_tracking(&mut self) -> Result<(), Error> {
        let (deadline, mut retry) = (self.budget.deadline(), Retry::default());
        while let Err(error) = self.try_tracking().await {
            self.stop_tracking();
            retry.after(error, deadline).await?;
        }
        Ok(())
    }

    async fn try_tracking(&mut self) -> Result<(), Error> {
        let caller = self.session.caller.as_ref().ok_or(Error::NoAuth)?;
        let subscriptions = match &mut self.session.subscriptions {
            Some(subscriptions) => subscriptions,
            none => none.insert(Box::new(Subscriptions::new(self.redis, self.session.connection.id, caller)?)),
        };
        subscriptions.track();
        subscriptions.catch_up(&self.redis.service, (Kind::Channel, &[]), self.budget.deadline()).await
    }

    fn stop_tracking(&mut self) {
        self.session.subscriptions.iter_mut().for_each(|subscriptions| subscriptions.tracked = None);
        self.tidy_subscriptions();
    }

    /// `CLIENT CACHING`
    pub(super) fn set_caching(&mut self, caches: Option<bool>) -> Result<(), commands::Error> {
        Err(commands::Error::text(match (self.session.tracking, caches) {
            (None, _) => {
                "CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled"
            }
            (_, None) => return Err(commands::Error::SYNTAX),
            (Some(Tracking::OptIn), Some(true)) | (Some(Tracking::OptOut), Some(false)) => {
                self.session.caches_next = caches;
                return Ok(());
            }
            (_, Some(true)) => "CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
            (_, Some(false)) => "CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
        }))
    }

    /// Applies the last `CLIENT CACHING` to a command outside a transaction. If that is `MULTI`, it covers the transaction.
    pub(super) fn decide_caching(&mut self, command: &Command<'_>) {
        if self.queue.is_none() && !matches!(command.op, Op::Local(_) | Op::Control(Control::Caching(_))) {
            self.session.caches =
                self.session.caches_next.take().unwrap_or(self.session.tracking != Some(Tracking::OptIn));
        }
    }

    /// Tracks the keys that a command is about to read, and invalidates those that it is about to write.
    pub(super) fn track(&mut self, command: &Command<'_>) {
        let Some(tracked) = self.session.subscriptions.as_mut().and_then(|it| it.tracked.as_mut()) else { return };
        // A script may name keys that its caller has no right to.
        let may_read = |key| self.session.caller.as_ref().is_some_and(|known| known.caller.rights.may_read(key));
        if matches!(command.op, Op::Flush) {
            tracked.flush();
        }
        for (key, is_written) in fair::paced(command.keys()) {
            if is_written {
                tracked.invalidate(key);
            } else if self.session.caches
                && (command.spec.is_readonly() || matches!(command.op, Op::Eval(_)))
                && may_read(key)
            {
                tracked.add(key);
                // The relay may have passed a change that an earlier view does not show.
                self.views.clear();
            }
        }
    }

    /// Whether the relay has had a gap that a flush makes up for. A subscriber is disconnected instead.
    pub(super) fn has_missed_invalidations(&self) -> bool {
        self.session
            .subscriptions
            .as_ref()
            .is_some_and(|it| it.count() == 0 && it.mailbox.count() == Err(Closed::Missed))
    }

    pub(super) async fn track_again(&mut self) -> Result<(), Closed> {
        self.stop_tracking();
        self.budget.sent();
        self.start_tracking().await.map_err(|_| Closed::Missed)?;
        self.session.subscriptions.iter_mut().flat_map(|it| &mut it.tracked).for_each(|tracked| tracked.flush());
        Ok(())
    }
}
