//! The wire contract: what goes over HTTP, as types. No logic, and nothing but serde below it, so that a client in
//! another language can be written from this crate alone.

pub mod access;
pub mod account;
mod answer;
pub mod code;
pub mod header;
pub mod many;
pub mod operating;
pub mod path;
pub mod request;
pub mod response;
pub mod write;
