//! The Redis serialization protocol, in versions 2 and 3 (RESP2, RESP3). This crate knows no commands and no sockets.
//!
//! 1. A server passes the received bytes to [`request::Parser`], and gets one request after another.
//! 2. It writes each reply into its send buffer with a [`reply::Writer`].
//! 3. A client, such as the load generator or a test, uses [`request::write`] and [`answer::Parser`].
//!
//! Requests are parsed as Redis 7 parses them, with the same error messages. One difference is that a request over the
//! size limit is skipped, and the connection stays open.

pub mod answer;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod integer;
mod line;
pub mod reply;
pub mod request;

/// The Redis version that InsiDB reports to clients and scripts.
pub const REDIS_VERSION: &str = "7.0.15";
