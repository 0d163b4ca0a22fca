//! `insid`, the InsiDB server: everything that knows HTTP, configuration, real time and real sockets.
//!
//! 1. `commands` has a file for each command of the program, `config` its settings.
//! 2. `server` puts the parts of a running server together, and stops them when a signal asks for it.
//! 3. `listen` takes connections. `http` answers their requests, and `redis` those of Redis clients.
//! 4. `service` has the product's verbs, free of HTTP: it sends a command to a Raft group, or reads a group's state.
//! 5. `node` runs the two Raft groups, and does what the nodes of a cluster have to do with each other: members,
//!    leases, health.
//! 6. `peer` carries the messages among the nodes. `rate_limit` shares each scope's limit out among them.
//! 7. `telemetry` has the log and the metrics.
//! 8. `backups` makes backups, also on a schedule. `reload` puts new settings and certificates in force.

// Whole nodes are tested from outside, in `tests`. Without them the unit tests are built much sooner.
#![cfg_attr(test, allow(dead_code, unused_imports, reason = "the unit tests do without the program and whole nodes"))]

mod backups;
mod cli;
mod commands;
mod config;
#[cfg(not(test))]
pub mod embed;
mod env;
mod files;
mod http;
mod listen;
mod node;
mod owner;
pub mod peer;
#[cfg(not(test))]
mod program;
mod rate_limit;
mod redis;
mod reload;
mod secret;
mod server;
mod service;
mod telemetry;
mod tls;

#[cfg(not(test))]
pub use self::program::main;
