//! The operating system, as the crates above use it.
//!
//! - [`files`] writes private files atomically and durably.
//! - [`listen`] accepts connections and hands them to a protocol.
//! - [`tls`] reads certificates and performs handshakes.

pub mod address;
pub mod files;
pub mod listen;
pub mod tls;
