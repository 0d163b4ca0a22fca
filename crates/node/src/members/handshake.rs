//! The handshake by which a process proves to its peers that it is not running on a copy of its node's data directory.
//!
//! 1. At startup a process introduces itself to the other members ([`introduce`]). It sends its address and the start
//!    history of its data directory.
//! 2. A peer refuses the process if it knows of a start that is missing from the history. The directory is then a copy,
//!    or was restored from one.
//! 3. The peer then probes the node's *registered address*, the one in the Raft membership. If another process of the
//!    node answers there, that is the original and the caller is a copy. This works even if the original has not
//!    restarted since it was copied.
//! 4. If nothing answers there, either the node has moved, or the caller is a copy whose original is unreachable. The
//!    leader decides. It accepts the process once the registered address has been silent for `accept::SILENCE_MIN`, and
//!    writes the new address into the membership, which the followers then use. It needs a quorum for this, so an
//!    isolated leader cannot do it.
//! 5. Without a leader, each peer decides for itself after `accept::LEADERLESS_SILENCE_MIN`. A peer that has also moved
//!    does not wait, since it assumes that the whole cluster has moved.
//! 6. The peer saves the accepted process to disk, and refuses messages from any other process of that node
//!    ([`peer::fence`]).
//!
//! So a copy replaces its original if the original stays unreachable for that long. A leader accepts the copy only if
//! its log has every entry that the original acknowledged.

pub(crate) mod accept;
pub(crate) mod introduce;
