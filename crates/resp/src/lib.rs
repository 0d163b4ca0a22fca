//! The Redis serialization protocol, in versions 2 and 3 (RESP2, RESP3). This crate knows no commands and no sockets.
//!
//! 1. A server passes the received bytes to [`request::Parser`], and gets one request after another.
//! 2. It writes each reply into its send buffer with a [`reply::Writer`].
//! 3. A client, such as the load generator or a test, uses [`request::write`] and [`answer::Parser`].
//!
//! Requests are parsed as Redis 7 parses them, with the same error messages. One difference is that a request over the
//! size limit is skipped, and the connection stays open.

pub mod answer;
pub mod cause;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod glob;
pub mod integer;
mod line;
pub mod reply;
pub mod request;
pub mod slot;

/// The Redis version that InsiDB reports to clients and scripts.
pub const REDIS_VERSION: &str = "7.4.0";

/// Counters of Redis traffic.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic<N = u64> {
    /// The commands.
    pub commands: N,
    /// The error replies.
    pub errors: N,
    /// Key lookups by read-only commands that found the key.
    pub hits: N,
    /// Key lookups by read-only commands that did not find the key.
    pub misses: N,
    /// The bytes received.
    pub input_bytes: N,
    /// The bytes sent.
    pub output_bytes: N,
}

impl<N> Traffic<N> {
    /// All counters, in the order of the fields.
    pub fn each(&self) -> [&N; 6] {
        [&self.commands, &self.errors, &self.hits, &self.misses, &self.input_bytes, &self.output_bytes]
    }
}
