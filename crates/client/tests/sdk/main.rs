//! The SDK against a server that answers what each test wrote down.

#![allow(clippy::unwrap_used)]

mod once;
mod refusals;
mod requests;
mod retries;
mod tls;

use insidb_harness::{scripted, scripted_tls};
