//! The Redis protocol as bytes, in its versions 2 and 3 (RESP2, RESP3). No command is known here, and no socket.
//!
//! 1. A server hands the bytes that it has received to [`request::Parser`], and gets one request after another.
//! 2. It writes each answer with a [`reply::Writer`] into the buffer that it sends.
//! 3. A client, which is a load generator or a test, does the opposite: [`request::write`] and [`answer::Parser`].
//!
//! Requests are read as Redis 7 reads them, down to the words of its errors.

pub mod answer;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod integer;
mod line;
pub mod reply;
pub mod request;

/// The Redis version that InsiDB reports to clients and scripts.
pub const REDIS_VERSION: &str = "7.0.15";
