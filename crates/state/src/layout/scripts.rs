//! The rows of a tenant's scripts. They are no keys: they have no revision, and neither a restore nor a move touches them.
//!
//! The loaded scripts and the others are two queues, each with its own kind of row and its own bound.
//!
//! | rest of the key | value |
//! | --- | --- |
//! | | [`Scripts`] |
//! | `00`, a number | the digest of the script that arrived as this one |
//! | `01`, a digest | its text |

use serde::{Deserialize, Serialize};

use super::row;
use crate::ids::ScopeId;

/// The summary of one queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scripts {
    /// The number of the oldest.
    pub(crate) first: u64,
    /// The number that the next one gets.
    pub next: u64,
    /// What they count against [`SCRIPTS_BYTES_MAX`](crate::bounds::SCRIPTS_BYTES_MAX).
    pub bytes: u64,
    /// Rises with each step of a flush.
    pub flushes: u64,
}

/// One of a tenant's two queues.
#[derive(Clone, Copy)]
pub(crate) struct Queue {
    pub(crate) scope: ScopeId,
    pub(crate) is_loaded: bool,
}

impl Queue {
    pub(crate) fn key(self) -> Vec<u8> {
        if self.is_loaded { row::LOADED_SCRIPT } else { row::SCRIPT }.key(self.scope).to_vec()
    }

    pub(crate) fn number_key(self, number: u64) -> Vec<u8> {
        [&self.key()[..], &[0], &number.to_be_bytes()].concat()
    }

    pub(crate) fn text_key(self, digest: &[u8]) -> Vec<u8> {
        [&self.key()[..], &[1], digest].concat()
    }
}
