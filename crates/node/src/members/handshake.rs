//! How a process proves to its peers that it speaks for its node, and does not run on a copy of the data directory.
//!
//! 1. Every process introduces itself to the other members when it starts (`handshake/introduce.rs`). It says which
//!    starts its data directory has had, and where it is reached.
//! 2. A peer that knows of a start which the directory lacks refuses the process: the directory is a copy, or was
//!    restored.
//! 3. The peer then asks at the address where the membership has the node. If another process of the node answers
//!    there, it is the original, and the caller runs on a copy. This works even when the original has not been
//!    restarted since it was copied.
//! 4. If nobody answers there, the node has moved, or it is a copy whose original does not answer at the moment. The
//!    leader decides. It accepts the process once the former address has been silent for
//!    [`SILENCE_MIN`](accept::SILENCE_MIN), and writes the new address into the membership, which the followers go by.
//!    It needs a majority for that, so that no leader that is cut off does it.
//! 5. Without a leader each peer decides for itself, after [`LEADERLESS_SILENCE_MIN`](accept::LEADERLESS_SILENCE_MIN).
//!    A peer that has moved too does not wait, since then all nodes have moved.
//! 6. The peer notes the accepted process durably, and refuses messages of every other process of that node
//!    (`peer/fence.rs`).
//!
//! A copy whose original stays unreachable for that long takes its place. A leader accepts it only when it has all that
//! the original had acknowledged.

pub(crate) mod accept;
pub(crate) mod introduce;
