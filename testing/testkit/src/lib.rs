//! Parts that several test suites share.
//!
//! 1. [`Random`] makes a test's random choices. A failed run names its seed, and the seed repeats the run.
//! 2. [`Asker`] is one client. It chooses the next request for a key from the answers so far.
//! 3. [`Reply`] translates an HTTP answer into an outcome for `insidb-oracle`.
//! 4. [`streams`] has whole workloads: watchers and subscribers, a job queue, and a leaderboard.
//! 5. [`recorded`] reads the peer messages of earlier releases.
//! 6. [`ranks`] predicts the replies of a sorted set.
//!
//! Each suite sends the requests in its own way: over a socket, through the SDK, or over a simulated network.

mod asker;
mod random;
pub mod ranks;
pub mod recorded;
mod reply;
pub mod streams;

pub use asker::Asker;
pub use random::Random;
pub use reply::Reply;
