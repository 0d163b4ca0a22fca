//! The replicated log: one generic Raft group, instantiated on disk and in memory. The only crate that names openraft.
//!
//! A command comes in through `propose`, is replicated by `log` and `transport`, and takes effect in `apply`; `read`
//! serves the applied state. Each module's documentation describes its steps:
//!
//! | module | contents |
//! | --- | --- |
//! | `group` | the handle on a running member, its start and stop |
//! | `propose` | the path of a command into the log: finding the leader, batches, fairness, limits |
//! | `read` | linearizable reads on any member |
//! | `apply` | the state machine, snapshots, and the replay of the log at startup |
//! | `checkpoint` | when the store writes to its disk, and how much of the log is kept |
//! | `election` | heartbeats, and the cases in which a member must not vote, campaign or lead |
//! | `membership` | the members of a group, and membership changes |
//! | `log` | the two logs: on disk and in memory |
//! | `transport` | the messages between members, and their transport; `encoding` has the types of Raft's messages |
//!
//! Supporting modules: `env` provides clocks, threads and randomness. `clock` measures ages across suspensions of the
//! machine. `group_time` is the time by which keys expire. `disk_space` tracks full disks. `recover` builds a new group
//! from the data of one surviving member.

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
pub use propose::{hold::WriteHold, memory_limit::MemoryNeed, submit::OnFollower};
