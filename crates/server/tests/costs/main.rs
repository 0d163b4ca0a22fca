//! Sends every Redis command and every tenant's route at large sizes, and checks two things at each allocation: the memory was
//! reserved, and the request has lately passed a point at which it can leave its thread. Nothing is timed.
//!
//! `neighbours` adds three checks: on long values, with a client that does not read, and among 200 tenants.
//!
//! The commands come from `COMMAND LIST` and the routes from `openapi.json`, so a new one is covered or fails the test. This is a
//! program of its own because it replaces the allocator.

#![allow(clippy::unwrap_used)]
#![recursion_limit = "256"]

mod commands;
mod meter;
mod neighbours;
mod node;
mod routes;
