//! Decides which commands a subscriber may send, and which keys of a command are tracked. The crate [`pubsub`] has the rest.

use std::sync::Arc;

use commands::{
    Command, Op,
    connection::Control,
    tracking::{self, Mode},
};
use executor::Error;
use pubsub::{Closed, Footprint, Subscriptions, Tracked};
use resp::reply::{Sink, Version, Writer};
use service::admission::callers::KnownCaller;

use super::Session;
use crate::Redis;

pub(crate) const NEEDS_RESP3: commands::Error =
    commands::Error::text("CLIENT TRACKING needs RESP3 or REDIRECT, to send its invalidations: use HELLO 3");

impl Session {
    /// Applies the rules for a subscriber that speaks RESP2, whose client cannot tell most replies from messages. Returns
    /// whether it has answered the command.
    pub(crate) fn restrict(&self, command: &Command<'_>, mut reply: Writer<'_>) -> Result<bool, commands::Error> {
        use Control::{Quit, Reset, Subscribe, Unsubscribe};
        match &command.op {
            _ if self.version == Version::Resp3 || self.subscriptions.as_ref().is_none_or(|it| it.count() == 0) => {
                Ok(false)
            }
            Op::Control(Subscribe(..) | Unsubscribe(..) | Quit | Reset) => Ok(false),
            Op::Invalid(error) if command.spec.name == "ping" => Err(error.clone()),
            Op::Ping(message) => {
                reply.array(2);
                reply.bytes(b"pong");
                reply.bytes(message.unwrap_or_default());
                Ok(true)
            }
            _ => Err(commands::Error::invalid(format!(
                "Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this \
                 context",
                command.spec.name
            ))),
        }
    }

    /// Joins the hub of the caller's scope, unless the connection has done so. Returns the caller too.
    pub(crate) fn join_hub(&mut self, redis: &Redis) -> Result<(&mut Subscriptions, &mut Arc<KnownCaller>), Error> {
        let (caller, hubs) = (self.caller.as_mut().ok_or(Error::NoAuth)?, &redis.executor.hubs);
        let subscriptions = match &mut self.subscriptions {
            Some(subscriptions) => subscriptions,
            none => none.insert(Box::new(Subscriptions::new(&redis.service, hubs, self.connection.id, caller)?)),
        };
        Ok((subscriptions, caller))
    }

    /// Leaves the hub if no subscription is left, and no key is tracked.
    pub(crate) fn tidy_subscriptions(&mut self) {
        self.subscriptions.take_if(|it| it.count() == 0 && it.tracked.is_none() && !self.is_summoned);
        self.subscriptions.iter().for_each(|subscriptions| subscriptions.release_notifications());
    }

    pub(crate) fn tracked(&mut self) -> Option<&mut Tracked> {
        self.subscriptions.as_mut()?.tracked.as_mut()
    }

    pub(crate) fn stop_tracking(&mut self) {
        self.subscriptions.iter_mut().for_each(|subscriptions| subscriptions.tracked = None);
        self.tidy_subscriptions();
    }

    fn mode(&self) -> Option<Mode> {
        self.tracking.as_ref().map(|tracking| tracking.mode)
    }

    /// `CLIENT GETREDIR`
    pub(crate) fn redirect(&self) -> i64 {
        tracking::redirect(self.tracking.as_deref())
    }

    /// `CLIENT TRACKINGINFO`
    pub(crate) fn describe_tracking(&mut self, reply: &mut dyn Sink) {
        let is_broken = self.tracked().is_some_and(|tracked| tracked.is_broken());
        let prefixes = tracking::describe(self.tracking.as_deref(), self.caches_next.is_some(), is_broken, reply);
        fair::paced(prefixes).for_each(|prefix| reply.bytes(prefix));
    }

    /// `CLIENT CACHING`
    pub(crate) fn set_caching(&mut self, caches: Option<bool>) -> Result<(), commands::Error> {
        tracking::check_caching(self.tracking.as_deref(), caches).map(|()| self.caches_next = caches)
    }

    /// Applies the last `CLIENT CACHING` to a command outside a transaction. If that is `MULTI`, it covers the transaction.
    pub(crate) fn decide_caching(&mut self, command: &Command<'_>) {
        if self.queue.is_none() && !matches!(command.op, Op::Local(_) | Op::Control(Control::Caching(_))) {
            self.caches = self.caches_next.take().unwrap_or(matches!(self.mode(), Some(Mode::All | Mode::OptOut)));
        }
    }

    /// Tracks the keys that a command is about to read, and invalidates those that it is about to write. Returns whether it has
    /// tracked any. A script without a footprint counts as reading the keys that it names.
    pub(crate) fn track(&self, command: &Command<'_>, is_observed: bool) -> bool {
        let tracked = self.subscriptions.as_ref().and_then(|it| it.tracked.as_ref());
        let (Some(tracked), Some(tracking)) = (tracked, &self.tracking) else { return false };
        let reads = if command.op.runs_lua() { !is_observed } else { command.spec.is_readonly() };
        // The target of a redirect would be told before the write.
        let tells_at_once = !tracking.no_loop && tracking.redirect.is_none();
        let mut has_tracked = false;
        // A script may name keys that its caller has no right to.
        let may_read = |key| self.caller.as_ref().is_some_and(|known| known.caller.rights.may_read(key));
        if matches!(command.op, Op::Flush | Op::FlushAll) && tracking.redirect.is_none() {
            tracked.flush();
        }
        for (key, is_written) in fair::paced(command.keys()) {
            if is_written && tells_at_once {
                tracked.invalidate(key);
            } else if !is_written && self.caches && reads && may_read(key) {
                tracked.add(key);
                has_tracked = true;
            }
        }
        has_tracked
    }

    /// Tracks what an observed step has read.
    pub(crate) fn take_footprint(&mut self, mut footprint: Footprint) {
        if !self.caches {
            footprint.reads.0.clear();
        }
        if let Some(tracked) = self.tracked() {
            tracked.release(footprint);
        }
    }

    /// Tells the client if its invalidations no longer reach their target. Over RESP2 only the end of the connection can say that.
    pub(crate) fn check_route(&mut self) -> Result<(), Closed> {
        match self.route.as_ref().filter(|route| route.is_lost()) {
            Some(_) if self.version == Version::Resp2 => return Err(Closed::LostRoute),
            Some(_) => self.tracked().iter().for_each(|tracked| tracked.lose_route()),
            None => {}
        }
        Ok(())
    }

    /// Whether the relay has had a gap that a flush makes up for. A subscriber is disconnected instead.
    pub(crate) fn has_missed_invalidations(&self) -> bool {
        self.subscriptions.as_ref().is_some_and(|it| it.count() == 0 && it.mailbox.count() == Err(Closed::Missed))
    }
}
