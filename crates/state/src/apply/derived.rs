//! What a replica derives from its state and keeps in memory, so that readers need no lookup. Replicas may differ in it.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use crate::layout::twins::Twins;

#[derive(Debug, Default)]
pub(super) struct Derived {
    /// See [`Shared::control_version`](super::Shared::control_version).
    pub(super) control_version: AtomicU64,
    /// See [`Shared::scripts_version`](super::Shared::scripts_version).
    pub(super) scripts_version: AtomicU64,
    /// See [`Shared::held_bytes`](super::Shared::held_bytes).
    pub(super) held_bytes: AtomicU64,
    /// See [`Footprint::replaced_bytes`](super::Footprint::replaced_bytes).
    pub(super) replaced_bytes: AtomicU64,
    /// Odd from before the engine may show a flushed row until after it shows none. It only grows.
    flush_epoch: AtomicU64,
    /// The bits of [`Twins`]. A bit is set before the engine shows its twin, and stays.
    twins: AtomicU64,
}

impl Derived {
    pub(super) fn set_may_have_flushed(&self, may: bool) {
        if may != self.may_have_flushed() {
            self.flush_epoch.fetch_add(1, SeqCst);
        }
    }

    pub(super) fn may_have_flushed(&self) -> bool {
        self.flush_epoch.load(SeqCst) % 2 == 1
    }

    pub(super) fn twins(&self) -> Twins {
        Twins(self.twins.load(SeqCst))
    }

    pub(super) fn set_twins(&self, twins: Twins) {
        self.twins.store(twins.0, SeqCst);
    }

    /// Takes a view, and tells whether it may have flushed rows.
    #[inline]
    pub(super) fn view<V>(&self, take: impl FnOnce() -> V) -> (V, bool) {
        let (epoch, view) = (self.flush_epoch.load(SeqCst), take());
        (view, epoch % 2 == 1 || self.flush_epoch.load(SeqCst) != epoch)
    }
}
