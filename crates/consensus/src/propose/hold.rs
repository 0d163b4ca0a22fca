//! Holds back one scope's writes, so that the leader can read that scope and write to it without a conflict.
//!
//! A transaction commits only if the keys that it read are unchanged. A steady stream of plain writes to one of those
//! keys would make it fail every time. So after a conflict its executor takes a hold: the scope's further writes wait
//! before they are queued, and only the holder's pass. A hold only helps a transaction to succeed. Its conditions
//! still decide whether it does.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;
use state::{command::Command, ids::ScopeId};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

/// The scopes whose writes are held back.
#[derive(Default)]
pub(crate) struct Holds {
    /// Whether `scopes` has an entry. It spares other writes the lock.
    is_any: AtomicBool,
    /// Dropping a scope's sender wakes its waiting writes.
    scopes: Mutex<HashMap<ScopeId, watch::Sender<()>>>,
}

/// Holds back a scope's writes on this member until it is dropped. Writes that were queued earlier still proceed.
pub struct WriteHold {
    holds: Arc<Holds>,
    scope: ScopeId,
}

/// The hold that a command must wait for.
pub(crate) struct Held(watch::Receiver<()>);

impl Holds {
    pub(crate) fn take(self: &Arc<Self>, scope: ScopeId) -> WriteHold {
        let mut scopes = self.scopes.lock();
        scopes.entry(scope).or_default();
        self.is_any.store(true, Ordering::Release);
        WriteHold { holds: self.clone(), scope }
    }

    /// The hold on the command's scope, if there is one.
    pub(crate) fn on(&self, command: &Command) -> Option<Held> {
        if !self.is_any.load(Ordering::Acquire) {
            return None;
        }
        self.scopes.lock().get(&command.scope()?).map(|released| Held(released.subscribe()))
    }
}

impl Held {
    /// Waits for the end of this hold, and not for a later one. Returns false if `until` comes first.
    pub(crate) async fn ends_by(mut self, until: Instant) -> bool {
        timeout_at(until, self.0.changed()).await.is_ok()
    }
}

impl Drop for WriteHold {
    fn drop(&mut self) {
        let mut scopes = self.holds.scopes.lock();
        scopes.remove(&self.scope);
        self.holds.is_any.store(!scopes.is_empty(), Ordering::Release);
    }
}
