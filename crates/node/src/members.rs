//! Who belongs to the cluster, and how that changes.
//!
//! 1. [`founding`]: the first node founds the cluster, unless a peer says that it was founded before.
//! 2. [`join`]: every other node finds its cluster and asks to be taken in.
//! 3. [`handshake`]: each process introduces itself to the other members, which tell an original from a copy of its
//!    data directory.
//! 4. [`admin`]: the leader carries out what nodes and operators ask for. It takes nodes in ([`admission`]), removes
//!    them ([`removal`]) and hands its leadership over ([`transfer`]).
//! 5. [`reconcile`]: the leader makes learners voters once they have caught up, and the cache group's node set follows
//!    the voters.
//! 6. [`change`]: every change of the members goes this way, so that no node leaves while it holds a lease.

pub(crate) mod admin;
pub(crate) mod admission;
#[cfg(test)]
mod cases;
pub(crate) mod change;
pub(crate) mod founding;
pub(crate) mod handshake;
pub mod join;
pub(crate) mod majority;
pub(crate) mod reconcile;
pub(crate) mod removal;
pub(crate) mod transfer;
