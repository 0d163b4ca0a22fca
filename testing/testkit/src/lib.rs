//! What several test suites share.
//!
//! 1. [`Random`] draws what a test does. A failed run names its seed, and the seed repeats the run.
//! 2. [`Asker`] is one client: it chooses what to ask of a key, and remembers what it was told.
//! 3. [`Reply`] is what an HTTP answer says of an operation, and what `insidb-oracle` is told of it.
//!
//! How a request reaches a node is each suite's own: a socket, the SDK, or a simulated network.

mod asker;
mod random;
mod reply;

pub use asker::Asker;
pub use random::Random;
pub use reply::Reply;
