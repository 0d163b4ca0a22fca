//! Limits the bytes of queued commands on one member, in total and, for large commands, per scope.

use std::collections::{HashMap, hash_map::Entry};

use parking_lot::Mutex;
use state::ids::ScopeId;

/// Bytes of commands that may wait to be proposed.
const QUEUED_BYTES_MAX: usize = 128 * 1_048_576;
/// A command of this size is large. Smaller ones are bounded well enough by the number of requests in flight.
const LARGE_BYTES: usize = 4_096;

/// Counts the queued bytes, and refuses commands that would exceed the limit.
pub(crate) struct QueueLimit {
    queued: Mutex<QueuedBytes>,
    bytes_max: usize,
}

#[derive(Default)]
struct QueuedBytes {
    all: usize,
    /// The bytes of each scope's large commands.
    of_scopes: HashMap<ScopeId, usize>,
}

/// A reservation of queue bytes, released on drop.
pub(crate) struct QueueSlot<'a> {
    limit: &'a QueueLimit,
    /// The scope that the bytes count against, if any.
    scope: Option<ScopeId>,
    bytes: usize,
}

impl QueueLimit {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self { queued: Mutex::default(), bytes_max: bytes_max.min(QUEUED_BYTES_MAX as u64) as usize }
    }

    /// Reserves `bytes` in the queue. Returns `None` if the queue is full, or if the scope's large commands would
    /// occupy more than remains free and are more than one. So the large commands of one tenant take at most half of the queue, and leave
    /// space for another tenant. Small commands count only against the total. `service::ledger` applies
    /// the same rule per node; this queue also receives the commands that other nodes forward.
    pub(crate) fn take(&self, scope: Option<ScopeId>, bytes: usize) -> Option<QueueSlot<'_>> {
        let scope = scope.filter(|_| bytes >= LARGE_BYTES);
        let mut queued = self.queued.lock();
        let left = self.bytes_max.checked_sub(queued.all + bytes)?;
        if let Some(scope) = scope {
            let of_scope = queued.of_scopes.get(&scope).copied().unwrap_or_default() + bytes;
            if of_scope > left.max(bytes) {
                return None;
            }
            queued.of_scopes.insert(scope, of_scope);
        }
        queued.all += bytes;
        Some(QueueSlot { limit: self, scope, bytes })
    }
}

impl Drop for QueueSlot<'_> {
    fn drop(&mut self) {
        let mut queued = self.limit.queued.lock();
        queued.all -= self.bytes;
        if let Some(scope) = self.scope
            && let Entry::Occupied(mut of_scope) = queued.of_scopes.entry(scope)
        {
            *of_scope.get_mut() -= self.bytes;
            if *of_scope.get() == 0 {
                of_scope.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn no_scopes_large_commands_hold_more_than_they_leave() {
        const LARGE: usize = 1 << 20;
        let limit = QueueLimit::new(u64::MAX);
        let scope = |number: u128| Some(ScopeId(Uuid::from_u128(number)));
        let fill = |scope: Option<ScopeId>, bytes: usize| -> Vec<QueueSlot<'_>> {
            std::iter::from_fn(|| limit.take(scope, bytes)).collect()
        };
        let alone = fill(scope(1), LARGE);
        assert_eq!(alone.len(), QUEUED_BYTES_MAX / LARGE / 2, "half of it");
        assert_eq!(fill(scope(2), LARGE).len(), QUEUED_BYTES_MAX / LARGE / 4, "there is room for the next tenant");
        assert!(limit.take(scope(1), 100).is_some(), "small ones are accepted");
        assert!(limit.take(None, LARGE).is_some(), "what is nobody's counts against all alone");
        drop(alone);
        assert_eq!(limit.queued.lock().all, 0);
        assert!(limit.queued.lock().of_scopes.is_empty());
        assert_eq!(fill(scope(3), 100).len(), QUEUED_BYTES_MAX / 100, "the bound on all");
    }
}
