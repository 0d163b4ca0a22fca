//! The black-box test: runs real `insid` processes and real clients under injected faults, and checks the responses
//! that the clients got. It uses none of the server's internals.
//!
//! 1. `cluster.rs` starts the nodes, each in its own network namespace if possible. One has a small disk
//!    (`disk.rs`), and all have an adjustable clock (`clock.rs`).
//! 2. `clients.rs` sends operations continuously, one request each. `tenants.rs` creates and deletes tenants and
//!    changes limits. Each operation is recorded with its call and return times (`record.rs`). `streams.rs` runs
//!    watchers and subscribers.
//! 3. `nemesis.rs` injects the faults that `schedule.rs` draws from the seed, one or two at a time. After each step, it
//!    waits a bounded time for the cluster to recover.
//! 4. `closing.rs` reads all data through every node after the last fault.
//! 5. `judge.rs` checks the records. It uses nothing else, so a run can be checked again later.
//!
//! The seed decides the schedule of faults and the clients' random choices. It does not reproduce a run: real processes
//! are not deterministic, and requests depend on timing and on earlier answers.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod clients;
mod clock;
mod closing;
mod cluster;
mod connection;
mod disk;
mod judge;
mod nemesis;
pub mod overload;
mod pairs;
mod queue;
mod record;
mod redis;
mod report;
mod runner;
mod schedule;
mod streams;
mod tenants;
mod value;
mod watch;

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

pub use report::Report;
pub use runner::{check, run};
pub use schedule::FaultKind;

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// The server's program.
    pub insid: PathBuf,
    /// Where the nodes keep their data, and everything is recorded. Must not exist, or be empty.
    pub dir: PathBuf,
    /// How long faults are injected. Startup, recovery and checking take additional time.
    pub duration: Duration,
    /// The seed of the schedule of faults.
    pub seed: u64,
    /// The kinds of faults to inject. Those that this machine does not support are skipped and reported.
    pub faults: BTreeSet<FaultKind>,
    /// The total rate of all clients, in operations per second.
    pub rate_per_second: u32,
}
