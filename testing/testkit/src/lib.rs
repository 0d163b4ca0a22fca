//! Parts that several test suites share.
//!
//! 1. [`Random`] makes a test's random choices. A failed run names its seed, and the seed repeats the run.
//! 2. [`Asker`] is one client. It chooses the next request for a key from the answers so far.
//! 3. [`Reply`] translates an HTTP answer into an outcome for `insidb-oracle`.
//! 4. [`streams`] has whole workloads: watchers and subscribers, a job queue, and a leaderboard.
//! 5. [`recorded`] reads the peer messages of earlier releases.
//! 6. [`ranks`] predicts the replies of a sorted set.
//! 7. [`http`] and [`redis`] are the clients of the two protocols. A suite adds only the socket: a blocking one, one of
//!    tokio, or a simulated one.
//! 8. [`time_bounds`] leaves bounds on wall time to the release check.

mod asker;
pub mod http;
mod random;
pub mod ranks;
pub mod recorded;
pub mod redis;
mod reply;
pub mod streams;
pub mod time_bounds;

pub use asker::Asker;
pub use random::Random;
pub use reply::Reply;
