//! The replicated log: one generic Raft group, built twice. The only crate that names openraft.
//!
//! A command comes in through `propose`, is replicated by `log` and `transport`, and takes effect in `apply`; `read`
//! answers from what is applied. Each folder opens with the steps of what flows through it:
//!
//! | folder | what one finds there |
//! | --- | --- |
//! | `group` | the handle on a running member, its start and stop |
//! | `propose` | the way of a command into the log: finding the leader, batches, fairness, limits |
//! | `read` | linearizable reads on any member |
//! | `apply` | the state machine, snapshots, and what a start applies again |
//! | `checkpoint` | when the store writes to its disk, and how much of the log is kept |
//! | `election` | heartbeats, and the cases in which a member must not vote, campaign or lead |
//! | `membership` | who belongs to a group, and changes of that |
//! | `log` | the two logs: on disk and in memory |
//! | `transport` | what members say to each other, and over what; `encoding` has the types of Raft's messages |
//!
//! Beside them: `env` hands in clocks, threads and randomness; `clock` measures ages across suspensions of the machine;
//! `group_time` is the time by which keys expire; `disk_space` knows whether there is room on the disks; `recover` makes a new group from the data that one
//! member has left.

mod apply;
mod checkpoint;
mod clock;
mod disk_space;
mod election;
mod encoding;
pub mod env;
mod error;
#[cfg(test)]
mod format_tests;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod group;
mod group_time;
pub mod log;
mod membership;
mod propose;
mod read;
pub mod recover;
pub mod transport;
pub mod types;

pub use checkpoint::{checkpointer::CheckpointStatus, policy::CheckpointPolicy};
pub use disk_space::DiskFull;
pub use error::Error;
pub use group::{Group, Status, options::Options};
pub use group_time::TimeFile;
pub use membership::{Basis, ChangeError, Member, MemberChange, Members};
pub use propose::{memory_limit::MemoryNeed, submit::OnFollower};
