//! The last flush of each scope that this process has applied. The history learns of a flush only seconds later, and never of one in the Cache.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use state::{command::Batch, history::Point, ids::ScopeId};

/// Beyond so many scopes, the oldest flush is forgotten.
const SCOPES_MAX: usize = 4_096;

#[derive(Default)]
pub(crate) struct RecentFlushes(Mutex<BTreeMap<ScopeId, Point>>);

impl RecentFlushes {
    pub(super) fn note(&self, index: u64, batch: &Batch) {
        for scope in batch.commands.iter().filter(|command| command.is_flush()).filter_map(|command| command.scope()) {
            let mut flushes = self.0.lock();
            flushes.insert(scope, Point { index, time_ms: batch.time_unix_ms });
            if flushes.len() > SCOPES_MAX {
                let oldest = flushes.values().map(|at| at.index).min();
                flushes.retain(|_, at| Some(at.index) != oldest);
            }
        }
    }

    pub(crate) fn of(&self, scope: ScopeId) -> Option<Point> {
        self.0.lock().get(&scope).copied()
    }
}
