//! One node over HTTP: what each request is answered, who may make it, and what slow, greedy or many clients cost the others.

#![allow(clippy::unwrap_used, clippy::print_stdout)]
#![allow(clippy::disallowed_methods, reason = "tests have real threads, and settings of their own")]

mod alias_names;
mod bounds;
mod concurrency;
mod data;
mod errors;
mod expiry;
mod fuzz;
mod keys;
mod late_body;
mod many;
mod mistakes;
mod operators;
mod parameters;
mod plain;
mod requests;
mod room;
mod rotation;
mod suspension;

use insidb_harness as harness;
