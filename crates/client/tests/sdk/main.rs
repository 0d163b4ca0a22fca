//! Tests of the SDK against a server with scripted responses.

#![allow(clippy::unwrap_used)]

mod once;
mod refusals;
mod requests;
mod retries;
mod tls;
mod watch;

use insidb_harness::{scripted, scripted_tls};
