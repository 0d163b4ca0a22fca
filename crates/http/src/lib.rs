//! The HTTP API: parses requests, calls the service, and writes responses.
//!
//! 1. `connection` reads the requests of a connection.
//! 2. [`routes`] declares each route: its path, permission, parameters, handler and OpenAPI text. [`dispatch`] finds the
//!    routes of a request's path.
//! 3. [`layers`] has the steps that every request goes through. It calls [`service::admission`] to check the client and
//!    its API key.
//! 4. `handlers` has a function for each route. It parses the [`request`], calls the service, and writes the
//!    `response`.
//! 5. `error` writes all error responses.
//!
//! `long_texts` keeps large JSON from delaying other connections. [`cors`]
//! lets web pages call the public listener. `console` has the files of the web console.

mod app;
mod audit;
mod call;
mod connection;
mod console;
pub mod cors;
mod declaration;
pub mod dispatch;
mod doctor;
pub(crate) mod error;
pub(crate) mod handlers;
pub mod layers;
mod listener;
mod long_texts;
#[cfg(test)]
mod openapi;
pub(crate) mod origin;
mod path;
mod recent;
mod reports;
pub mod request;
pub(crate) mod response;
pub mod routes;
pub mod settings;
mod timestamp;
mod typed;

pub use self::app::App;
pub(crate) use self::call::{Call, KnownCall};
