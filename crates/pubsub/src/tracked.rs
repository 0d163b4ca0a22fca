//! The keys that one connection has read under `CLIENT TRACKING`, and that its client may have cached.
//!
//! 1. A key is tracked before it is read, so the relay sees every change that the read does not.
//! 2. The relay turns the key's next change into an invalidation in the connection's mailbox.
//! 3. The connection sends that only when no reply is outstanding, so it never overtakes the reply that it outdates.
//! 4. The client then drops the key, and so does the connection. A *flush* does that for all keys.

use std::{collections::BTreeMap, sync::Arc};

use service::ledger::Reservation;
use state::kv::Key;

use crate::{
    Name,
    hub::Hub,
    mailbox::{Cause, Delivery, Encoded, Mailbox},
};

/// A connection's tracked keys. Dropping it forgets them.
pub struct Tracked {
    /// The id of the connection.
    id: u64,
    hub: Arc<Hub>,
    mailbox: Arc<Mailbox>,
    keys: BTreeMap<Name, Reservation>,
    /// Whether the mailbox has a flush.
    is_flushing: bool,
}

impl Tracked {
    pub(crate) fn new(id: u64, hub: Arc<Hub>, mailbox: Arc<Mailbox>) -> Self {
        Self { id, hub, mailbox, keys: BTreeMap::new(), is_flushing: false }
    }

    /// Tracks a key that is about to be read. Without memory for that, the client gets a flush after its reply.
    pub fn add(&mut self, key: &[u8]) {
        if self.is_flushing || self.keys.contains_key(key) {
            return;
        }
        let Some(reserved) = self.hub.reserve_tracked(key) else { return self.flush() };
        let key = Name::from(key);
        self.hub.index().tracked.entry(key.clone()).or_default().insert(self.id, self.mailbox.clone());
        self.keys.insert(key, reserved);
    }

    /// Invalidates a key that this connection is about to write, so that its client need not wait for the relay.
    pub fn invalidate(&self, key: &[u8]) {
        if self.keys.contains_key(key)
            && self.hub.index().untrack(key, self.id)
            && let Ok(key) = Key::new(key, usize::MAX)
        {
            self.push(Some(&key));
        }
    }

    /// Tells the client to drop all keys.
    pub fn flush(&mut self) {
        if !std::mem::replace(&mut self.is_flushing, true) {
            self.push(None);
        }
    }

    fn push(&self, key: Option<&Key>) {
        self.mailbox.push(Delivery { message: Arc::new(Encoded::invalidation(key)), cause: Cause::Tracking });
    }

    /// Forgets the key of an invalidation that is being sent, or all keys.
    pub(crate) fn forget(&mut self, key: Option<&Key>) {
        let forgotten = match key {
            Some(key) => self.keys.remove_entry(key.as_bytes()).into_iter().collect(),
            None => std::mem::take(&mut self.keys),
        };
        self.is_flushing &= key.is_some();
        fair::paced(forgotten).for_each(|(key, _)| _ = self.hub.index().untrack(&key, self.id));
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        self.forget(None);
    }
}
