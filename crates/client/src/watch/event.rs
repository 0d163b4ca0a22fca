//! The events that a watch reports.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};

use crate::error::Error;

/// An event of a [`Watch`](crate::Watch). To resume in another process, pass the last `revision` to
/// [`WatchOptions::after`](crate::WatchOptions::after).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WatchEvent {
    /// All watched keys at one revision. The snapshot replaces all earlier events.
    #[non_exhaustive]
    Snapshot {
        /// One [`ChangeKind::Set`] for each key, in byte order.
        entries: Vec<Change>,
        /// The store's revision.
        revision: u64,
    },
    /// One write, or all the writes of one batch that concern the watched keys.
    #[non_exhaustive]
    Changes {
        /// At least one change, in order.
        changes: Vec<Change>,
        /// The store's revision after the batch.
        revision: u64,
    },
    /// The stream is connected. It comes first on each connection without a snapshot, and then about every 10 s.
    #[non_exhaustive]
    Alive {
        /// The revision up to which all changes were reported.
        revision: u64,
    },
    /// Changes may have been missed, so discard all that was derived from earlier events. The stream goes on from the
    /// present: with a snapshot, if it has [`WatchOptions::snapshot`](crate::WatchOptions::snapshot).
    Reset,
    /// A connection has failed, and the stream tries again. Changes are delayed, but none is missed without a reset.
    Disconnected(Error),
}

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The kind of change.
    pub kind: ChangeKind,
    /// The key.
    pub key: Vec<u8>,
    /// The value of a set, unless the watch leaves values out.
    pub value: Option<Vec<u8>>,
    /// The type and the number of members, if a set leaves the key with a collection.
    pub collection: Option<(String, u64)>,
    /// The revision of the change. In a snapshot, the revision at which the key was last written.
    pub revision: u64,
    /// The time to live that remained when the node sent the change. `None` if the key does not expire, or was deleted.
    pub ttl: Option<Duration>,
    /// The reason for a delete that no client asked for: `expired` or `evicted`. Later releases may add reasons.
    pub reason: Option<String>,
}

/// The kind of a [`Change`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChangeKind {
    /// The key was created or replaced.
    Set,
    /// The key got a new expiry, or none. It keeps its value.
    Touch,
    /// The key was deleted.
    Delete,
}

impl ChangeKind {
    /// The event's name in the HTTP API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Set => "set",
            Self::Touch => "touch",
            Self::Delete => "delete",
        }
    }
}

impl Change {
    /// The key, if it is text.
    #[must_use]
    pub fn key_text(&self) -> Option<&str> {
        std::str::from_utf8(&self.key).ok()
    }

    /// The value, if there is one and it is text.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        std::str::from_utf8(self.value.as_ref()?).ok()
    }

    /// `None` if the change is malformed.
    pub(super) fn read(kind: ChangeKind, change: api::watch::Change) -> Option<Self> {
        let collection = change.kind.clone().zip(change.length);
        let api::watch::Change { key, key_base64, value, value_base64, revision, ttl_ms, reason, .. } = change;
        let bytes = |text: Option<String>, base64: Option<String>| match base64 {
            Some(base64) => STANDARD.decode(base64).ok().map(Some),
            None => Some(text.map(String::into_bytes)),
        };
        let (key, value) = (bytes(key, key_base64)??, bytes(value, value_base64)?);
        Some(Self { kind, key, value, collection, revision, ttl: ttl_ms.map(Duration::from_millis), reason })
    }
}
