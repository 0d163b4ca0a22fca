//! Soak tests, whose length is set by environment variables: kills, power failures, damaged files, combined faults,
//! overload, and weeks of mixed load.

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
