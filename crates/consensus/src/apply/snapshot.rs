//! The snapshot type that openraft passes around. [`state::snapshot`] defines the format and its verification.

use std::{io, sync::Arc};

use state::query::Reader;
use storage::Engine;

use crate::{log::pins::LogPin, transport::spool::Spool, types::TypeConfig};

/// A group's snapshot.
pub(crate) type Snapshot<E> = openraft::alias::SnapshotOf<TypeConfig, SnapshotData<E>>;

/// The source of a snapshot's bytes.
pub(crate) struct SnapshotData<E: Engine>(Content<E>);

enum Content<E: Engine> {
    /// A view of this member's state, exported on demand. While it is being sent to another member, the pin keeps the
    /// log entries that follow it from being purged.
    Pinned(Reader<E::View>, Option<Arc<LogPin>>),
    /// A complete, verified snapshot received from another member.
    Received(Arc<Spool>),
}

impl<E: Engine> SnapshotData<E> {
    pub(crate) fn pinned(reader: Reader<E::View>, pin: Option<LogPin>) -> Self {
        Self(Content::Pinned(reader, pin.map(Arc::new)))
    }

    pub(crate) fn received(spool: Arc<Spool>) -> Self {
        Self(Content::Received(spool))
    }

    /// The snapshot's bytes, in pieces. Blocks while the disk reads.
    pub(crate) fn pieces(self) -> Box<dyn Iterator<Item = io::Result<Vec<u8>>> + Send> {
        match self.0 {
            Content::Pinned(reader, _) => Box::new(reader.export().map(|piece| piece.map_err(io::Error::other))),
            Content::Received(spool) => Box::new(spool.pieces()),
        }
    }
}

// `derive(Clone)` would require `E: Clone`.
impl<E: Engine> Clone for SnapshotData<E> {
    fn clone(&self) -> Self {
        Self(match &self.0 {
            Content::Pinned(reader, pin) => Content::Pinned(reader.clone(), pin.clone()),
            Content::Received(spool) => Content::Received(spool.clone()),
        })
    }
}
