//! Cancels checkpoints and compaction when the member shuts down.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

/// The cancellation flags of a member's background work. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cancellation(Arc<Flags>);

#[derive(Debug, Default)]
struct Flags {
    compaction: AtomicBool,
    checkpoints: AtomicBool,
}

impl Cancellation {
    /// Cancels the running compaction and all later ones.
    pub(crate) fn cancel_compaction(&self) {
        self.0.compaction.store(true, Ordering::Relaxed);
    }

    /// Cancels both compaction and checkpoints.
    pub(crate) fn cancel_all(&self) {
        self.cancel_compaction();
        self.0.checkpoints.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_compaction_cancelled(&self) -> bool {
        self.0.compaction.load(Ordering::Relaxed)
    }

    pub(crate) fn are_checkpoints_cancelled(&self) -> bool {
        self.0.checkpoints.load(Ordering::Relaxed)
    }
}
