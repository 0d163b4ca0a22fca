//! The cluster's membership, and how it changes.
//!
//! 1. `founding`: the first node founds the cluster, unless a peer shows that the cluster exists already.
//! 2. [`join`]: every other node finds the cluster and asks to join it.
//! 3. `handshake`: each process introduces itself to the other members, which check that it does not run on a copied
//!    data directory.
//! 4. `admin`: the leader executes the requests of nodes and operators. It adds nodes (`admission`), removes them
//!    (`removal`), keeps them out (`ban`) and transfers its leadership (`transfer`).
//! 5. `reconcile`: the leader promotes learners that have caught up, and keeps the cache group's node set equal to the
//!    voters.
//! 6. `change`: every membership change of the `values` group goes through this module, so that no node leaves while it
//!    holds a lease.

pub(crate) mod admin;
pub(crate) mod admission;
mod ban;
#[cfg(test)]
pub(crate) mod cases;
pub(crate) mod change;
pub(crate) mod founding;
pub(crate) mod handshake;
pub mod join;
pub(crate) mod majority;
pub(crate) mod preferred;
pub(crate) mod reconcile;
pub(crate) mod removal;
pub(crate) mod transfer;
