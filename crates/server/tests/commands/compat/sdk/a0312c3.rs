//! What the SDK and the `api` crate of commit a0312c3 added to those of b9c4c64.

pub(super) mod bodies;
pub(super) mod calls;
