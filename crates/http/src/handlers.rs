//! The handlers: one function for each route, which the route's declaration names.
//!
//! A handler parses what it needs of the [`request`](super::request), calls the service, and writes the
//! [`response`](super::response).

pub(crate) mod account;
pub(crate) mod activity;
pub(crate) mod api_keys;
pub(crate) mod backup;
pub(crate) mod clear;
pub(crate) mod cluster;
pub(crate) mod commands;
pub(crate) mod fields;
pub(crate) mod history;
pub(crate) mod iterate;
pub(crate) mod kv;
pub(crate) mod labels;
pub(crate) mod limits;
pub(crate) mod many;
pub(crate) mod monitoring;
pub(crate) mod moves;
pub(crate) mod operators;
pub(crate) mod reload;
pub(crate) mod restores;
pub(crate) mod rights;
mod secrets;
pub(crate) mod stats;
pub(crate) mod watch;
pub(crate) mod write;

/// How many Redis commands a request has, and how they are executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommandsForm {
    Single,
    Pipeline,
    Transaction,
}
