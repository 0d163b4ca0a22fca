//! HTTP: from a request to the product's verbs, and back.
//!
//! 1. [`connection`] reads the requests of a connection.
//! 2. [`routes`] has a row for each path and method: what it does, on which listener, and who may use it. [`router`]
//!    finds the rows of a request's path.
//! 3. [`layers`] is what every request passes, whatever it asks for. [`caller`] says who sends it, and whether they
//!    may.
//! 4. [`handlers`] has a function for each operation. It parses the [`request`], calls the service, and writes the
//!    [`response`].
//! 5. [`error`] writes every answer that is not a success.
//!
//! [`in_flight`] bounds what all requests share, so that no tenant takes all of it. [`long_texts`] keeps a long text
//! from delaying the other connections of its thread.

mod app;
mod audit;
mod call;
pub(crate) mod caller;
mod connection;
pub(crate) mod dispatch;
pub(crate) mod error;
pub(crate) mod handlers;
pub(crate) mod in_flight;
pub(crate) mod layers;
pub(crate) mod long_texts;
pub(crate) mod path;
pub(crate) mod request;
pub(crate) mod response;
pub(crate) mod routes;

pub(crate) use self::{
    app::{App, Bounds},
    call::{Call, KnownCall},
};
