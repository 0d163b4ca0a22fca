//! Faults and load in rounds, as many as the environment says: kills, power cuts, damaged files, all kinds of faults at once,
//! more clients than a node can serve, and weeks of mixed load.

#![allow(clippy::unwrap_used, clippy::print_stdout)]
#![allow(clippy::disallowed_methods, reason = "tests have real threads, and settings of their own")]

mod blackbox;
mod corruption;
mod crash;
mod crash_cluster;
mod lossy;
mod overload;
mod recovery;
mod weeks;

use insidb_harness::{self as harness, redis};
