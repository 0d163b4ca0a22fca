//! Applies committed entries to the state machine.
//!
//! 1. openraft streams the committed entries. An entry that this node proposed comes with its proposer's responder.
//! 2. `state_machine` applies a bounded number of them in one engine transaction, so they become visible together. The
//!    `state` crate decides what each command does.
//! 3. Only then do the responders get their outcomes, so a write is readable on the leader before it is acknowledged.
//! 4. At startup, `replay` applies the committed entries that the state lacks, before openraft starts.
//! 5. A member that lags too far receives a `snapshot`, which is a view of the last checkpoint.

mod membership_format;
pub(crate) mod recent_flushes;
pub(crate) mod recent_hashes;
pub(crate) mod replay;
pub(crate) mod snapshot;
pub(crate) mod state_machine;

pub(crate) use membership_format::{decode_applied, encode_membership};
