//! Bounds the connections beyond a listener's limit, while their protocol finds out whose they are.

use std::{
    collections::VecDeque,
    sync::{Arc, OnceLock},
};

use tokio::task::AbortHandle;

/// So many surplus connections at a time may always be there without being admitted.
const SURPLUS_MIN: usize = 64;

/// A connection beyond the limit. Until it is admitted, a newer one may evict it.
#[derive(Clone, Debug, Default)]
pub struct Surplus(Arc<OnceLock<bool>>);

impl Surplus {
    /// Admits or refuses the connection, and returns whether it is admitted. Only the first decision counts. The protocol must
    /// bound the connections that it admits.
    pub fn decide(&self, admits: bool) -> bool {
        *self.0.get_or_init(|| admits)
    }
}

/// The surplus connections, oldest first. Normally each is decided within moments. If they pile up, a refused one is evicted,
/// or else the oldest, because the newest is the most likely to have a client waiting.
#[derive(Default)]
pub(super) struct Surpluses(VecDeque<(Surplus, AbortHandle)>);

impl Surpluses {
    pub(super) fn push(&mut self, surplus: Surplus, task: AbortHandle, more_max: usize) {
        self.0.retain(|(surplus, task)| !task.is_finished() && surplus.0.get() != Some(&true));
        let refused = self.0.iter().position(|(surplus, _)| surplus.0.get().is_some());
        if self.0.len() == SURPLUS_MIN + more_max
            && let Some((evicted, task)) = self.0.remove(refused.unwrap_or(0))
            && !evicted.decide(false)
        {
            task.abort();
        }
        self.0.push_back((surplus, task));
    }
}
