//! What the SDK and the `api` crate of commit d26d81f added to those of 656d023.

pub(super) mod bodies;
pub(super) mod calls;
