//! The rows of a tenant's scripts. They are no keys: they have no revision, and neither a restore nor a move touches them.
//!
//! | rest of the key | value |
//! | --- | --- |
//! | | [`Scripts`] |
//! | `00`, a number | the digest of the script that arrived as this one |
//! | `01`, a digest | its text |

use serde::{Deserialize, Serialize};

use super::row;
use crate::ids::ScopeId;

/// The summary of a tenant's scripts.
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

pub(crate) fn number_key(scope: ScopeId, number: u64) -> Vec<u8> {
    [&row::SCRIPT.key(scope)[..], &[0], &number.to_be_bytes()].concat()
}

pub(crate) fn text_key(scope: ScopeId, digest: &[u8]) -> Vec<u8> {
    [&row::SCRIPT.key(scope)[..], &[1], digest].concat()
}
