//! What the SDK and the `api` crate of commit 656d023 added to those of 944e4c7.

pub(super) mod bodies;
pub(super) mod calls;
