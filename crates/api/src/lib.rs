//! The HTTP API as Rust types: paths, headers, bodies and error codes. The crate has no logic and depends only on
//! serde, so it can serve as the specification for clients in other languages.

pub mod access;
pub mod account;
pub mod activity;
pub mod code;
pub mod findings;
pub mod header;
pub mod history;
pub mod labels;
pub mod limits;
mod macros;
pub mod many;
pub mod moves;
pub mod operating;
pub mod path;
pub mod redis;
pub mod request;
pub mod response;
pub mod stats;
pub mod watch;
pub mod write;
