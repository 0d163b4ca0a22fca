//! A whole InsiDB cluster in one process, from one seed.
//!
//! Each node runs the server's own code, from its HTTP and Redis front ends down to its log. [`run`] simulates time, network, disks
//! and machines. The seed decides the faults (`nemesis.rs`) and the clients' requests, and [`invariants`] lists the
//! checks. The same seed gives the same run, event by event, within the limits in `docs/internals/testing.md`.
//! [`run_transcript`] takes the faults and the requests from a file instead, [`run_history`] restores tenants under faults,
//! [`run_slow`] demands progress on slow disks and links, and [`run_volumes`] fills small volumes.

mod clients;
mod destination;
mod disk;
mod entropy;
mod host;
pub mod invariants;
mod nemesis;
mod network;
mod streams;
mod threads;
mod trace;
mod world;

pub use nemesis::Fault;
pub use trace::Trace;
pub use world::{
    Options, Report, history::run_history, run, slow::run_slow, transcript::run_transcript, volumes::run_volumes,
};
