//! The lease renewal: the request that every node sends to the leader of the `values` group four times a second, and
//! more often while renewals fail.
//!
//! A renewal asks for the node's [lease](crate::lease). It also carries the node's [health](crate::health) and its
//! [suspicion](crate::cache_group::suspicion) of the cache group, so that those need no messages of their own.
//!
//! 1. [`holder`] sends this node's renewals and acts on the replies.
//! 2. [`leader`] answers renewals.

pub(crate) mod holder;
pub(crate) mod leader;
