//! Tests of the real `insic` binary against a server with scripted responses.

#![allow(clippy::unwrap_used)]

mod activity;
mod bench;
mod bench_failures;
mod binary;
mod cluster;
mod failures;
mod keeper;
mod mistakes;
mod operators;
mod settings;
mod stores;
mod top;
mod writes;

use insidb_harness::{scripted, scripted_tls};
