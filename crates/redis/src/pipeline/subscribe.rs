//! `SUBSCRIBE`, `UNSUBSCRIBE`, their forms for patterns, and `PUBSUB`. Also sends a subscriber its messages.

use std::io;

use resp::reply::{Version, Writer};
use tokio::time::{Instant, sleep};

use super::{Args, Command, Error, Handler, PAUSE, Pipeline, REPLIES_BYTES, Special, write_all};
use crate::{
    executor::Part,
    executor::PeerMessage,
    pubsub::{Closed, Kind, Mailbox, Question, Subscriptions, Topic},
    words::Words,
};

impl Pipeline<'_> {
    /// Prepares a `PUBLISH`, so that any node can run it. Its reply counts the receivers on this node.
    pub(super) fn publication(&self, args: Args<'_>) -> Result<Part, Error> {
        Ok(Part::Publish { words: Words::new(args), receivers: self.redis.hubs.receivers(self.scope()?, args[1]) })
    }

    /// Applies the rules for a subscriber that speaks RESP2, whose client cannot tell most replies from messages. Returns
    /// whether it has answered the command.
    pub(super) fn restrict(&mut self, command: &Command, args: Args<'_>) -> Result<bool, Error> {
        use Special::{Quit, Reset, Subscribe, Unsubscribe};
        match (command.handler, command.name) {
            _ if self.session.version == Version::Resp3 => Ok(false),
            (Handler::Connection(Subscribe(_) | Unsubscribe(_) | Quit | Reset), _) => Ok(false),
            (_, "ping") if args.len() > 2 => Err(Error::arity("ping")),
            (_, "ping") => {
                let mut reply = Writer::new(&mut self.out, Version::Resp2);
                reply.array(2);
                reply.bytes(b"pong");
                reply.bytes(args.get(1).copied().unwrap_or_default());
                Ok(true)
            }
            (_, name) => Err(Error::invalid(format!(
                "Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in \
                 this context"
            ))),
        }
    }

    pub(super) async fn subscribe(&mut self, kind: Kind, names: Args<'_>) -> Result<(), Error> {
        let rights = &self.session.caller.as_ref().ok_or(Error::NoAuth)?.caller.rights;
        for name in names {
            kind.check(name, self.redis.service.bounds.value_bytes_max)?;
            if !kind.is_permitted(name, rights) {
                return Err(Error::NOT_PERMITTED);
            }
        }
        self.admit().await?;
        let deadline = self.budget.deadline();
        let counts = loop {
            let added = self.try_subscribe(kind, names, deadline).await;
            self.tidy_subscriptions();
            match added {
                Err(error) if error.is_transient() && Instant::now() + PAUSE < deadline => sleep(PAUSE).await,
                added => break added?,
            }
        };
        let verb = if kind == Kind::Channel { "subscribe" } else { "psubscribe" };
        names.iter().zip(counts).for_each(|(name, count)| self.confirm(verb, Some(name), count));
        Ok(())
    }

    async fn try_subscribe(&mut self, kind: Kind, names: Args<'_>, deadline: Instant) -> Result<Vec<usize>, Error> {
        let (service, session) = (&self.redis.service, &mut self.session);
        let caller = session.caller.as_mut().ok_or(Error::NoAuth)?;
        let subscriptions = match &mut session.subscriptions {
            Some(subscriptions) => subscriptions,
            none => none.insert(Box::new(Subscriptions::new(self.redis, session.id, caller)?)),
        };
        subscriptions.catch_up(service, (kind, names), deadline).await?;
        service.callers.renew(caller)?;
        if !names.iter().all(|name| kind.is_permitted(name, &caller.caller.rights)) {
            return Err(Error::NOT_PERMITTED);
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
                return self.lose_stream(error);
            }
        }
        let verb = if kind == Kind::Channel { "unsubscribe" } else { "punsubscribe" };
        let count = |this: &Self| this.session.subscriptions.as_deref().map_or(0, Subscriptions::count);
        if names.is_empty() && all.is_empty() {
            self.confirm(verb, None, count(self));
        }
        for name in names.iter().copied().chain(all.iter().map(|name| &**name)) {
            if let Some(subscriptions) = &mut self.session.subscriptions {
                subscriptions.remove(kind, name);
            }
            self.confirm(verb, Some(name), count(self));
        }
        self.tidy_subscriptions();
    }

    /// Leaves the hub if no subscription is left.
    fn tidy_subscriptions(&mut self) {
        self.session.subscriptions.take_if(|subscriptions| subscriptions.count() == 0);
        self.session.subscriptions.iter().for_each(|subscriptions| subscriptions.release_notifications());
    }

    fn confirm(&mut self, verb: &str, name: Option<&[u8]>, count: usize) {
        let mut reply = Writer::new(&mut self.out, self.session.version);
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
        let message = PeerMessage::Census(question.clone()).encode();
        question.ask(self.redis, message, &mut Writer::new(&mut self.out, self.session.version)).await?;
        let reserved = self.redis.reserve_reply(caller.scope_in_flight(), self.out.len() - start);
        self.unread.extend(reserved.inspect_err(|_| self.out.truncate(start))?);
        Ok(())
    }

    /// Sends the messages that are in the mailbox now.
    ///
    /// # Errors
    /// If the subscriber must be disconnected, even while its client reads nothing.
    pub(crate) async fn deliver(&mut self) -> io::Result<()> {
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
                write_all(&mut self.stream, &message.tail, self.write_stall_max).await?;
            }
            mailbox.sent();
        }
    }
}
