//! The snapshot type that openraft passes around. [`state::snapshot`] defines the format and its verification.

use std::{io, sync::Arc};

use state::{
    ids::Store,
    snapshot::{Export, Staged},
};

use crate::{backpressure::transfers::Transfer, log::pins::LogPin, types::TypeConfig};

/// A group's snapshot.
pub(crate) type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// The content of a snapshot.
#[derive(Clone)]
pub(crate) enum SnapshotData {
    /// This member's state, exported on demand. The pin keeps the log entries that follow it from being purged.
    Own { store: Store, transfer: Arc<Transfer>, _pin: Option<Arc<LogPin>> },
    /// A verified snapshot of another member.
    Staged(Staged),
    /// Stands for a snapshot that this member has applied already, which openraft does not read.
    Known,
}

impl SnapshotData {
    /// The bytes of an own snapshot, in pieces. Blocks while the disk reads.
    pub(crate) fn pieces(self) -> Box<dyn Iterator<Item = io::Result<Vec<u8>>> + Send> {
        match self {
            Self::Own { store, transfer, .. } => {
                let mut bytes = 0;
                Box::new(Export::new(store, transfer.rows.clone()).map(move |piece| {
                    bytes += piece.as_ref().map_or(0, Vec::len) as u64;
                    transfer.note_sent(bytes);
                    piece.map_err(io::Error::other)
                }))
            }
            Self::Staged(_) | Self::Known => Box::new(std::iter::empty()),
        }
    }

    /// Whether it can no longer be sent.
    pub(crate) fn is_abandoned(&self) -> bool {
        matches!(self, Self::Own { transfer, .. } if transfer.is_abandoned())
    }
}
