//! `SUBSCRIBE`, `UNSUBSCRIBE`, their forms for patterns, and `PUBSUB`. Also sends a subscriber its messages.

use std::io;

use commands::{
    Args, Command, Op,
    channels::{Kind, Topic},
    connection::Control,
};
use executor::{Error, Retry};
use resp::reply::{Version, Writer};
use tokio::time::Instant;

use super::{Pipeline, REPLIES_BYTES};
use crate::pubsub::{Closed, Mailbox, Question, Subscriptions};

impl Pipeline<'_> {
    /// Applies the rules for a subscriber that speaks RESP2, whose client cannot tell most replies from messages. Returns
    /// whether it has answered the command.
    pub(super) fn restrict(&mut self, command: &Command<'_>) -> Result<bool, commands::Error> {
        use Control::{Quit, Reset, Subscribe, Unsubscribe};
        match &command.op {
            _ if self.session.version == Version::Resp3 => Ok(false),
            Op::Control(Subscribe(..) | Unsubscribe(..) | Quit | Reset) => Ok(false),
            Op::Invalid(error) if command.spec.name == "ping" => Err(error.clone()),
            Op::Ping(message) => {
                let mut reply = self.reply();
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

    pub(super) async fn subscribe(&mut self, kind: Kind, names: Args<'_>) -> Result<(), Error> {
        let rights = &self.caller()?.caller.rights;
        for name in names {
            kind.check(name, self.redis.service.bounds.value_bytes_max)?;
            if !kind.is_permitted(name, rights) {
                return Err(commands::Error::NOT_PERMITTED.into());
            }
        }
        self.admit().await?;
        let (deadline, mut retry) = (self.budget.deadline(), Retry::default());
        let counts = loop {
            let added = self.try_subscribe(kind, names, deadline).await;
            self.tidy_subscriptions();
            match added {
                Ok(counts) => break counts,
                Err(error) => retry.after(error, deadline).await?,
            }
        };
        let verb = if kind == Kind::Channel { "subscribe" } else { "psubscribe" };
        fair::paced(names).zip(counts).for_each(|(name, count)| self.confirm(verb, Some(name), count));
        Ok(())
    }

    async fn try_subscribe(&mut self, kind: Kind, names: Args<'_>, deadline: Instant) -> Result<Vec<usize>, Error> {
        let (service, session) = (&self.redis.service, &mut self.session);
        let caller = session.caller.as_mut().ok_or(Error::NoAuth)?;
        let subscriptions = match &mut session.subscriptions {
            Some(subscriptions) => subscriptions,
            none => none.insert(Box::new(Subscriptions::new(self.redis, session.connection.id, caller)?)),
        };
        subscriptions.catch_up(service, (kind, names), deadline).await?;
        service.callers.renew(caller)?;
        if !names.iter().all(|name| kind.is_permitted(name, &caller.caller.rights)) {
            return Err(commands::Error::NOT_PERMITTED.into());
        }
        subscriptions.add(kind, names)
    }

    /// Ends the named subscriptions, or all of this kind. Their messages so far are sent first.
    pub(super) async fn unsubscribe(&mut self, kind: Kind, names: Args<'_>) {
        let mut all = Vec::new();
        if let Some(subscriptions) = &self.session.subscriptions {
            all.extend(subscriptions.names(kind).filter(|_| names.is_empty()).cloned());
            // A client can unsubscribe without a leader. It then loses the messages that this node has not applied.
            drop(subscriptions.catch_up(&self.redis.service, (kind, &[]), self.budget.deadline()).await);
            if let Err(error) = self.deliver().await {
                return self.lose_link(error);
            }
        }
        let verb = if kind == Kind::Channel { "unsubscribe" } else { "punsubscribe" };
        let count = |this: &Self| this.session.subscriptions.as_deref().map_or(0, Subscriptions::count);
        if names.is_empty() && all.is_empty() {
            self.confirm(verb, None, count(self));
        }
        for name in fair::paced(names.iter().copied().chain(all.iter().map(|name| &**name))) {
            if let Some(subscriptions) = &mut self.session.subscriptions {
                subscriptions.remove(kind, name);
            }
            self.confirm(verb, Some(name), count(self));
        }
        self.tidy_subscriptions();
    }

    /// Leaves the hub if no subscription is left, and no key is tracked.
    pub(super) fn tidy_subscriptions(&mut self) {
        self.session
            .subscriptions
            .take_if(|subscriptions| subscriptions.count() == 0 && subscriptions.tracked.is_none());
        self.session.subscriptions.iter().for_each(|subscriptions| subscriptions.release_notifications());
    }

    fn confirm(&mut self, verb: &str, name: Option<&[u8]>, count: usize) {
        let mut reply = self.reply();
        reply.push(3);
        reply.bytes(verb.as_bytes());
        match name {
            Some(name) => reply.bytes(name),
            None => reply.null(),
        }
        reply.integer(count as i64);
    }

    /// `PUBSUB`
    pub(super) async fn census(&mut self, topic: Topic, args: Args<'_>) -> Result<(), Error> {
        let caller = self.session.caller.as_mut().ok_or(Error::NoAuth)?;
        self.redis.service.callers.renew(caller)?;
        let (question, start) = (Question::new(topic, args, caller.scope(), &caller.caller.rights)?, self.out.len());
        question.ask(self.redis, &mut Writer::new(&mut self.out, self.session.version)).await?;
        let reserved = self.redis.executor.reserve_reply(caller.scope_in_flight(), self.out.len() - start);
        self.unread.extend(reserved.inspect_err(|_| self.out.truncate(start))?);
        Ok(())
    }

    /// Sends the messages that are in the mailbox now.
    ///
    /// # Errors
    /// If the subscriber must be disconnected, even while its client reads nothing.
    pub(crate) async fn deliver(&mut self) -> io::Result<()> {
        if self.has_missed_invalidations() {
            Box::pin(self.track_again()).await?;
        }
        let Some(subscriptions) = &self.session.subscriptions else { return Ok(()) };
        let mailbox = subscriptions.mailbox.clone();
        tokio::select! {
            biased;
            sent = self.send_messages(&mailbox) => sent,
            closed = mailbox.closed() => Err(closed.into()),
        }
    }

    async fn send_messages(&mut self, mailbox: &Mailbox) -> io::Result<()> {
        let mut count = mailbox.count()?;
        loop {
            let (Some(subscriptions), Some(caller)) = (&mut self.session.subscriptions, &mut self.session.caller)
            else {
                return Err(Closed::NotPermitted.into());
            };
            // The caller is checked after the messages have arrived, so it hears none that followed the end of its right.
            if !subscriptions.check(&self.redis.service, caller)? || count == 0 {
                return Ok(());
            }
            let mut large = None;
            while count > 0 && large.is_none() && self.out.len() < REPLIES_BYTES {
                count -= 1;
                let Some(delivery) = subscriptions.take(&caller.caller.rights)? else { continue };
                delivery.write_head(&mut Writer::new(&mut self.out, self.session.version));
                if delivery.message.tail.len() < REPLIES_BYTES {
                    self.out.extend_from_slice(&delivery.message.tail);
                } else {
                    large = Some(delivery.message);
                }
            }
            self.send().await?;
            // A large message is sent from the bytes that all its receivers share.
            if let Some(message) = large {
                self.session.meter.pending.output_bytes += message.tail.len() as u64;
                self.link.write(&message.tail).await?;
            }
            mailbox.sent();
        }
    }
}
