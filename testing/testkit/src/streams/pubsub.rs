//! The publishers and the subscribers.

use insidb_oracle::{
    Store,
    streams::{Message, Subscriber, Verb},
};

use super::{
    Caller, Clients, Cluster, Listener, SUBSCRIBED, push,
    watching::KEYS,
    wire::{Connection, TIMEOUT_MS},
};
use crate::redis::Reply;

const CHANNEL: &str = "a/news";

fn is_success(reply: &Reply) -> bool {
    match reply {
        Reply::Error(_) | Reply::Null => false,
        Reply::Integer(_) | Reply::Text(_) => true,
        Reply::Aggregate(replies) => replies.iter().all(is_success),
    }
}

impl<'a, C: Cluster> Clients<'a, C> {
    pub(super) async fn log_in(&self, key: &str) -> Option<Connection<'a, C>> {
        let mut connection = self.connect(self.node(None), Listener::Redis).await?;
        connection.commands(&[format!("AUTH {key}")]).await;
        is_success(&connection.reply().await?).then_some(connection)
    }

    pub(super) async fn keep_publishing(&self, tenant: usize) {
        loop {
            self.publish(tenant).await;
            self.pause(10, 100).await;
        }
    }

    /// Sends a few pipelines of messages over one connection, and goes on after errors.
    async fn publish(&self, tenant: usize) -> Option<()> {
        let mut connection = self.log_in(&self.tenants[tenant]).await?;
        // The index of its first message is the number of the connection.
        let mut publisher = None;
        for _ in 0..self.between(2, 12) {
            let (mut commands, mut sent) = (Vec::new(), Vec::new());
            for _ in 0..self.between(1, 3) {
                let index = self.transcript.borrow().messages.len();
                let (publisher, called_ns) = (*publisher.get_or_insert(index), self.cluster.now_ns());
                let message = Message { tenant, publisher, called_ns, is_acknowledged: false };
                self.transcript.borrow_mut().messages.push(message);
                let own = self.commands_for(tenant, index);
                sent.push((index, own.len()));
                commands.extend(own);
            }
            connection.commands(&commands).await;
            connection.until_ns = self.after(TIMEOUT_MS);
            for (index, replies) in sent {
                let mut is_acknowledged = true;
                for _ in 0..replies {
                    is_acknowledged &= is_success(&connection.reply().await?);
                }
                self.transcript.borrow_mut().messages[index].is_acknowledged = is_acknowledged;
            }
            self.pause(50, 450).await;
        }
        Some(())
    }

    /// The commands that publish one message: alone, or in a transaction that writes to either store. So a publisher's
    /// messages alternate between both logs, and either may lag on a subscriber's node.
    fn commands_for(&self, tenant: usize, index: usize) -> Vec<String> {
        let publish = format!("PUBLISH {CHANNEL} {index}");
        let Some((database, store)) = self.pick(&[None, Some((0, Store::Values)), Some((1, Store::Cache))]) else {
            return vec![publish];
        };
        let key = self.pick(&KEYS);
        let set = format!("SET {key} {}", self.note_write((tenant, store), &[key], Verb::Set));
        vec![format!("SELECT {database}"), "MULTI".to_owned(), set, publish, "EXEC".to_owned()]
    }

    pub(super) async fn keep_subscribing(&self, slot: usize) {
        let note_message = |called_ns| {
            if self.calm_ns.get().is_some_and(|calm_ns| called_ns >= calm_ns) {
                self.have_received[slot].set(true);
            }
        };
        loop {
            self.subscribe(self.tenant(SUBSCRIBED[slot]), SUBSCRIBED[slot], note_message).await;
            self.pause(10, 100).await;
        }
    }

    /// Subscribes for a while. It passes the time at which each message was sent to `observe`.
    pub(super) async fn subscribe(
        &self,
        Caller { key, alias }: Caller<'_>,
        tenant: usize,
        observe: impl Fn(u64),
    ) -> Option<()> {
        let mut connection = self.log_in(key).await?;
        connection.commands(&[self.pick(&["SUBSCRIBE a/news", "PSUBSCRIBE a/*"]).to_owned()]).await;
        is_success(&connection.reply().await?).then_some(())?;
        let subscriber = Subscriber { tenant, alias, subscribed_ns: self.cluster.now_ns(), received: Vec::new() };
        let number = push(&mut self.transcript.borrow_mut().subscribers, subscriber);
        connection.until_ns = self.after(if alias.is_some() { 1_500 } else { self.between(500, 6_000) });
        loop {
            let index = match payload(&connection.reply().await?) {
                Ok(index) => index?,
                Err(reply) => break self.violation(format!("subscriber {number} got {reply}")),
            };
            let mut transcript = self.transcript.borrow_mut();
            transcript.subscribers[number].received.push(index);
            transcript.messages.get(index).inspect(|message| observe(message.called_ns));
        }
        None
    }
}

/// Reads the payload of a message. `None` stands for an error, with which a node may end the connection.
fn payload(reply: &Reply) -> Result<Option<usize>, String> {
    let index = match reply {
        Reply::Error(_) => return Ok(None),
        Reply::Aggregate(parts) => match &parts[..] {
            [.., Reply::Text(channel), Reply::Text(payload)] if channel == CHANNEL => payload.parse().ok(),
            _ => None,
        },
        Reply::Null | Reply::Integer(_) | Reply::Text(_) => None,
    };
    index.map(Some).ok_or_else(|| format!("{reply:?}"))
}
