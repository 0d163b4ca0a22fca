//! Tests of one node over HTTP: responses, authorization, and the effect of slow, greedy or numerous clients on others.

#![allow(clippy::unwrap_used, clippy::print_stdout)]
#![allow(clippy::disallowed_methods, reason = "tests have real threads, and settings of their own")]

mod alias_names;
mod bounds;
mod caching;
mod collections;
mod commands_once;
mod concurrency;
mod console;
mod cors;
mod data;
mod errors;
mod expiry;
mod folders;
mod fuzz;
mod keys;
mod late_body;
mod many;
mod misspelled;
mod mistakes;
mod offsets;
mod older_client;
mod operators;
mod parameters;
mod plain;
mod replies;
mod requests;
mod room;
mod rotation;
mod stats;
mod suspension;
mod watch;
mod watch_bounds;

use insidb_harness as harness;
