//! Tests of clusters: leader changes, membership changes, leases, and cluster-wide rate limits.

#![allow(clippy::unwrap_used, clippy::print_stdout)]
#![allow(clippy::disallowed_methods, reason = "tests have real threads, and settings of their own")]

mod changes;
mod elections;
mod encryption;
mod expiry;
mod failover;
mod identities;
mod joining;
mod lease;
mod moves;
mod older_insidb;
mod peers;
mod rates;
mod relay_network;
mod repeated_moves;
mod requests;
mod sdk;
mod upgrade;
mod upkeep;
mod watch;
mod watch_clients;

use insidb_harness as harness;
