//! `insid`, the InsiDB server: its commands, its settings, and the wiring of the crates below.
//!
//! 1. `commands` has a file for each command of the program. `config` has the settings.
//! 2. `server` starts a `node`, builds the `service` on it, and opens the listeners for `http` and `redis`. It stops them
//!    when a signal arrives.
//! 3. `backups` sets up scheduled backups and the archive. `reload` applies changed settings and certificates. `telemetry` writes the log.

// Proving that a connection's future is `Send` descends through the service into the types of Raft.
#![recursion_limit = "256"]
// Integration tests in `tests` cover whole nodes. Leaving `embed` and `program` out makes the unit tests build much
// faster.
#![cfg_attr(test, allow(dead_code, unused_imports, reason = "the unit tests do without the program and whole nodes"))]

mod backups;
mod certificates;
mod checkup;
mod cli;
mod commands;
mod config;
#[cfg(not(test))]
pub mod embed;
mod ineffective;
mod owner;
mod password;
#[cfg(not(test))]
mod program;
mod reload;
mod secret;
mod server;
mod telemetry;
mod variables;

pub use peer;

#[cfg(not(test))]
pub use self::program::main;
