//! The Redis listener, as clients see it: the replies of Redis, and what only InsiDB has.

#![allow(clippy::unwrap_used, clippy::print_stdout)]
#![allow(clippy::disallowed_methods, reason = "tests have real threads, and settings of their own")]

mod activity;
mod applications;
mod audit;
mod batches;
mod bounds;
mod callers;
mod clients;
mod cluster_mode;
mod collections;
mod databases;
mod deletes;
mod differential;
mod errors;
mod eviction;
mod functions;
mod heavy;
mod info;
mod isolation;
mod load;
mod memory;
mod pubsub;
mod rights;
mod scan;
mod script_limits;
mod scripts;
mod scripts_off;
mod select;
mod sentinel;
mod sharing;
mod stores;
mod streams;
mod tracking;
mod transcripts;
mod trimming;
mod waits;
mod whole;

use insidb_harness::{self as harness, redis as client};
