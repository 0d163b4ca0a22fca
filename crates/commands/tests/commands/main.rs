//! Tests of the commands on stores in memory. No test here starts a node or opens a socket to one.

#![allow(clippy::unwrap_used)]

mod allocations;
mod client;
mod costs;
mod like_redis;
mod lists;
mod random;
mod table;
