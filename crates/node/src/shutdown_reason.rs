//! The reasons for which a node shuts itself down.

use std::fmt;

use peer::message::Condemned;
use tokio::sync::watch;

/// The channel on which a task requests the node's shutdown.
pub(super) type ShutdownSender = watch::Sender<Option<End>>;

/// Why a node shuts itself down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The node has failed and stops serving at once. The text says what happened, where, and what to do.
    Fault(String),
    /// An operator has removed the node. Requests in flight still complete, since the removal request may be one of
    /// them.
    Removed,
}

impl From<Condemned> for End {
    fn from(condemned: Condemned) -> Self {
        match condemned {
            Condemned::Removed => Self::Removed,
            Condemned::Differs(_)
            | Condemned::LogWentBack
            | Condemned::RunsTwice
            | Condemned::Copied { .. }
            | Condemned::StayedBehind => Self::Fault(condemned.to_string()),
        }
    }
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fault(what) => f.write_str(what),
            Self::Removed => Condemned::Removed.fmt(f),
        }
    }
}
