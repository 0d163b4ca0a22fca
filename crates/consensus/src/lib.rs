//! The replicated log: one generic Raft group, instantiated on disk and in memory. The only crate that names openraft.
//!
//! A command comes in through `propose`, is replicated by `log` and `transport`, and takes effect in `apply`; `read`
//! serves the applied state. Each module's documentation describes its steps:
//!
//! | module | contents |
//! | --- | --- |
//! | `group` | the handle on a running member, its start and stop, and the entry of commands and reads |
//! | `propose` | the path of a command into the log: batches, forwarding, fairness, limits |
//! | `read` | linearizable reads on any member |
//! | `apply` | the state machine, snapshots, and the replay of the log at startup |
//! | `checkpoint` | when the store writes to its disk, and how much of the log is kept |
//! | `election` | the cases in which a member must not campaign or lead |
//! | `membership` | the members of a group, membership changes, and leadership transfer |
//! | `log` | the two logs: on disk and in memory |
//! | `transport` | the messages between members, and their transport; `encoding` has the types of Raft's messages |
//! | `outbound`, `inbound` | openraft's requests to other members, and the handling of theirs |
//!
//! Supporting modules: `env` provides clocks, threads and randomness. `clock` measures ages across suspensions of the
//! machine. `group_time` is the time by which keys expire, and `time_keeper` maintains it. `disk_space` tracks full
//! disks. `backpressure` delays proposals while checkpoints lag. `recover` builds a new group from
//! the data of one surviving member. `leadership` wakes the tasks that wait for another leader, and `scheduler` all background jobs of a node.

mod apply;
mod backpressure;
mod checkpoint;
pub mod claim;
mod clock;
pub mod deadline;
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
mod inbound;
mod leadership;
pub mod log;
mod long_entry;
#[cfg(any(test, feature = "testing"))]
pub mod loopback;
mod membership;
mod outbound;
mod propose;
mod read;
pub mod rebuild;
pub mod recover;
mod scheduler;
mod stall;
mod time_keeper;
pub mod transport;
pub mod types;

pub use backpressure::policy::CheckpointPolicy;
pub use checkpoint::checkpointer::CheckpointStatus;
pub use disk_space::DiskFull;
pub use error::Error;
pub use group::{Group, Status, linearizable::Confirmed, options::Options, submit::OnFollower};
pub use group_time::TimeFile;
pub use membership::{Basis, ChangeError, Member, Members};
pub use propose::{
    hold::{HoldFor, HoldOffer, WriteHold},
    memory_limit::{MemoryNeed, Promises},
};
pub use scheduler::{Rest, Scheduler, Timer};
pub use types::MemberChange;
