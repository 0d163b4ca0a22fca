//! What the SDK and the `api` crate of commit 944e4c7 added to those of a0312c3.

pub(super) mod bodies;
pub(super) mod calls;
