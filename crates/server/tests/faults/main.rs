//! Tests one kind of fault at a time, under traffic on all nodes: killed and paused processes, network partitions, full
//! disks.

#![allow(clippy::unwrap_used, clippy::print_stdout)]
#![allow(clippy::disallowed_methods, reason = "tests have real threads, and settings of their own")]

mod backup_room;
mod disk_full;
mod network;
mod small_disk;
mod small_volume;
mod under_traffic;
mod whole_node;

use insidb_harness as harness;
