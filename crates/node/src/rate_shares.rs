//! How the nodes exchange their shares of the rate limits. `rate_limit.rs` has the rules, and says why they are safe.
//!
//! 1. [`holder`]: each node reports its current shares and its clients' demand to the leader.
//! 2. [`leader`]: the leader answers with new shares as soon as there are any.

pub(crate) mod holder;
pub(crate) mod leader;
