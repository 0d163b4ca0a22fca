//! The two ends of a `REDIRECT` to a connection on another node. The executor carries the messages between them.

use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use service::{Service, ledger::Reservation};
use state::{ids::ScopeId, kv::Key};
use tokio::time::Instant;

use crate::{
    Closed, Hubs,
    mailbox::{Cause, DELIVERY_BYTES, Delivery, Encoded, Mailbox},
};

/// A message takes no further key once it has this many bytes.
const MESSAGE_BYTES_MAX: usize = 512 * 1024;

/// The state of the connection that a `REDIRECT` names. The order of the variants is the peers' format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// It gets invalidations.
    Listens,
    /// It speaks RESP2, and gets them once it has subscribed.
    MaySubscribe,
    /// It speaks RESP3, and has not joined its hub yet.
    Deaf,
    /// The tenant has no such connection on the node.
    Absent,
}

/// The invalidations on their way to one connection of another node.
pub struct Route {
    pub(crate) mailbox: Arc<Mailbox>,
    until: Mutex<Instant>,
}

impl Route {
    /// A route that is lost at `until`, unless it is extended.
    pub fn new(until: Instant) -> Self {
        Self { mailbox: Mailbox::new(), until: Mutex::new(until) }
    }

    /// Whether the target may have been told that no further invalidation comes. A lost route stays lost.
    pub fn is_lost(&self) -> bool {
        Instant::now() >= *self.until.lock() || self.mailbox.count().is_err()
    }

    /// Moves the time at which it is lost.
    pub fn extend(&self, until: Instant) {
        if !self.is_lost() {
            *self.until.lock() = until;
        }
    }

    /// Makes it lost.
    pub fn close(&self) {
        self.mailbox.close(Closed::Missed);
    }

    /// Waits until it has an invalidation.
    pub async fn filled(&self) {
        self.mailbox.filled().await;
    }

    /// Takes the keys for the next message. `None` stands for all keys.
    pub fn take(&self) -> Vec<Option<Key>> {
        let (mut keys, mut bytes) = (Vec::new(), 0);
        while bytes < MESSAGE_BYTES_MAX
            && let Ok(Some(Delivery { message, .. })) = self.mailbox.pop()
        {
            bytes += message.bytes();
            keys.push(message.key.clone());
        }
        keys
    }
}

impl Hubs {
    /// Passes invalidations on to a connection of this node, and returns its state. Without memory for them, it gets a flush.
    pub fn redirect(&self, service: &Service, (scope, id): (ScopeId, u64), keys: &[Option<Key>]) -> Target {
        let meter = service.stats.meter(scope);
        let Some(mailbox) = self.find(scope).and_then(|hub| hub.index().members.get(&id).cloned()) else {
            return match meter.connection(id) {
                Some(connection) if connection.status().protocol == "resp2" => Target::MaySubscribe,
                Some(connection) => {
                    connection.summon();
                    Target::Deaf
                }
                None => Target::Absent,
            };
        };
        for key in keys {
            let (mut message, mut reserved) = (
                Encoded::invalidation(key.as_ref()),
                Reservation::new(&service.in_flight.answer_bytes, Some(meter.in_flight.clone())),
            );
            match reserved.add(message.bytes() + DELIVERY_BYTES) {
                Ok(()) => message.reserved = Some(reserved),
                Err(_) => message = Encoded::invalidation(None),
            }
            mailbox.push(Delivery { message: Arc::new(message), cause: Cause::Redirect });
        }
        Target::Listens
    }

    /// Tells the connections that use a route whether its target has missed an invalidation.
    pub fn note_route(&self, scope: ScopeId, route: &Arc<Route>, is_broken: bool) {
        self.find(scope).into_iter().for_each(|hub| hub.index().trackers.note_route(route, is_broken));
    }
}
