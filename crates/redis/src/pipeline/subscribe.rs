//! `SUBSCRIBE`, `UNSUBSCRIBE`, and their forms for patterns and sharded channels. Also sends a subscriber its messages.

use std::io;

use commands::{Args, channels::Kind};
use executor::{Attempt, Attempted, Error, Operation};
use pubsub::{Closed, Mailbox};
use tokio::time::Instant;

use super::Pipeline;
use crate::{link::FLOODED, replies::REPLIES_BYTES};

/// Subscribes to channels or patterns, and returns the number of subscriptions after each.
struct Subscribe<'a>(Kind, Args<'a>);

impl Operation<Pipeline<'_>> for Subscribe<'_> {
    type Reply = Vec<usize>;

    async fn attempt(&mut self, pipeline: &mut Pipeline<'_>, attempt: &mut Attempt) -> Attempted<Vec<usize>> {
        let added = pipeline.try_subscribe(self.0, self.1, attempt.deadline).await;
        pipeline.session.tidy_subscriptions();
        added.map(Some)
    }
}

impl Pipeline<'_> {
    pub(super) async fn subscribe(&mut self, kind: Kind, names: Args<'_>) -> Result<(), Error> {
        let rights = &self.session.caller()?.caller.rights;
        for name in names {
            kind.check(name, self.redis.service.bounds.value_bytes_max)?;
            if !kind.is_permitted(name, rights) {
                return Err(commands::Error::NOT_PERMITTED.into());
            }
        }
        self.admit().await?;
        if self.session.subscriptions.is_none() || self.session.notified_slots.is_none() {
            self.session.notified_slots =
                self.session.is_cluster_client().then(|| self.own_slots().unwrap_or_default());
        }
        let counts = self.submit(&mut Subscribe(kind, names), self.listening_policy()).await?;
        self.await_announced().await;
        let (verb, mode) = (&format!("{}subscribe", kind.letter()), self.replies.unmute());
        fair::paced(names).zip(counts).for_each(|(name, count)| self.confirm(verb, Some(name), count));
        self.mute(mode).await;
        Ok(())
    }

    async fn try_subscribe(&mut self, kind: Kind, names: Args<'_>, deadline: Instant) -> Result<Vec<usize>, Error> {
        let (service, (subscriptions, caller)) = (&self.redis.service, self.session.join_hub(self.redis)?);
        subscriptions.catch_up(service, (kind, names), deadline).await?;
        service.callers.renew(caller)?;
        if !names.iter().all(|name| kind.is_permitted(name, &caller.caller.rights)) {
            return Err(commands::Error::NOT_PERMITTED.into());
        }
        Ok(subscriptions.add(kind, names)?)
    }

    /// Ends the named subscriptions, or all of this kind. Their messages so far are sent first.
    pub(super) async fn unsubscribe(&mut self, kind: Kind, names: Args<'_>) {
        let mut all = Vec::new();
        if let Some(subscriptions) = &self.session.subscriptions {
            all.extend(subscriptions.names(kind).filter(|_| names.is_empty()).cloned());
            // A client can unsubscribe without a leader. It then loses the messages that this node has not applied.
            drop(subscriptions.catch_up(&self.redis.service, (kind, &[]), self.context.deadline()).await);
            if let Err(error) = self.deliver().await {
                return drop(self.lose_link(error));
            }
        }
        let verb = &format!("{}unsubscribe", kind.letter());
        let count = |this: &Self| this.session.subscriptions.as_deref().map_or(0, |it| it.count_beside(kind));
        if names.is_empty() && all.is_empty() {
            self.confirm(verb, None, count(self));
        }
        for name in fair::paced(names.iter().copied().chain(all.iter().map(|name| &**name))) {
            if let Some(subscriptions) = &mut self.session.subscriptions {
                subscriptions.remove(kind, name);
            }
            self.confirm(verb, Some(name), count(self));
        }
        self.session.tidy_subscriptions();
        self.await_announced().await;
    }

    /// Lets the next `PUBLISH` on any node count the connection's present subscriptions.
    async fn await_announced(&mut self) {
        if !self.redis.service.values().is_alone() && !self.session.is_cluster_client() {
            self.redis.executor.hubs.changes.await_announced().await;
        }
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

    /// Sends the messages that are in the mailbox now.
    ///
    /// # Errors
    /// If the subscriber must be disconnected, even while its client reads nothing.
    pub(crate) async fn deliver(&mut self) -> io::Result<()> {
        if self.session.has_missed_invalidations() {
            Box::pin(self.track_again()).await?;
        }
        self.session.check_route()?;
        let Some(subscriptions) = &self.session.subscriptions else { return Ok(()) };
        let (mailbox, mode) = (subscriptions.mailbox.clone(), self.replies.unmute());
        let sent = tokio::select! {
            biased;
            sent = self.send_messages(&mailbox) => sent,
            closed = mailbox.closed() => Err(closed.into()),
        };
        self.replies.replying = mode;
        sent
    }

    async fn send_messages(&mut self, mailbox: &Mailbox) -> io::Result<()> {
        let (mut count, mut slots) = (mailbox.count()?, None);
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
            while count > 0 && large.is_none() && self.replies.bytes.len() < REPLIES_BYTES {
                count -= 1;
                let Some(delivery) = subscriptions.take(&caller.caller, self.session.version)? else { continue };
                // A cluster client gets each notification from the master of its key. It may have subscribed only at the former main master.
                if let (Some(key), Some(known)) = (delivery.message.notified_key(), &mut self.session.notified_slots) {
                    let now =
                        slots.get_or_insert_with(|| self.redis.roster.own_slots().unwrap_or_else(|| known.clone()));
                    match (now.has(key.as_bytes()), known.counts_keys() && !now.counts_keys()) {
                        (_, true) => return Err(Closed::Missed.into()),
                        (true, false) => known.clone_from(now),
                        (false, false) => continue,
                    }
                }
                delivery.write_head(&mut self.replies.writer(self.session.version));
                if delivery.message.tail.len() < REPLIES_BYTES {
                    self.replies.bytes.extend_from_slice(&delivery.message.tail);
                } else {
                    large = Some(delivery.message);
                }
            }
            self.send().await?;
            // A large message is sent from the bytes that all its receivers share.
            if let Some(message) = large {
                self.recorder.traffic.output_bytes += message.tail.len() as u64;
                let account = self.session.input_account(&self.redis.service);
                self.link.write(&message.tail, account, || self.views.clear()).await?;
            }
            if self.link.is_flooded {
                return Err(io::Error::other(FLOODED.text));
            }
            mailbox.sent();
        }
    }
}
