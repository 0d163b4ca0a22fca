//! Binds a route to its function in `handlers`.
//!
//! A future is as large as the largest future that it awaits, and it is copied several times. So every handler whose
//! future is larger than that of get is boxed.

use std::future::ready;

use axum::{http::HeaderMap, response::Response};
use futures_util::future::{BoxFuture, Either};
use state::ids::Store;

use crate::{App, KnownCall, error::Error, handlers::kv};

type Handling<'a> = BoxFuture<'a, Result<Response, Error>>;
type OpenFn = dyn for<'a> Fn(&'a App, &'a HeaderMap) -> Handling<'a> + Send + Sync;
type BoxedFn = dyn Fn(KnownCall<'_>) -> Handling<'_> + Send + Sync;

/// The function that serves a route.
pub(crate) enum Handler {
    /// [`kv::get`], whose future is part of the request's future and needs no allocation.
    Get(Store),
    /// A function that awaits nothing.
    Immediate(fn(&KnownCall<'_>) -> Result<Response, Error>),
    Boxed(Box<BoxedFn>),
    Commands(Box<BoxedFn>),
    Open(Box<OpenFn>),
}

/// The usual handler, which gets the request and its authorized caller.
pub(crate) fn handler(serve: impl Fn(KnownCall<'_>) -> Handling<'_> + Send + Sync + 'static) -> Handler {
    Handler::Boxed(Box::new(serve))
}

impl Handler {
    /// A handler of Redis commands. Their executor takes a rate token for each, and errors have the form of replies.
    pub(crate) fn commands(serve: impl Fn(KnownCall<'_>) -> Handling<'_> + Send + Sync + 'static) -> Self {
        Self::Commands(Box::new(serve))
    }

    /// A handler that needs no API key.
    pub(crate) fn open(serve: impl for<'a> Fn(&'a App, &'a HeaderMap) -> Handling<'a> + Send + Sync + 'static) -> Self {
        Self::Open(Box::new(serve))
    }

    pub(crate) fn takes_commands(&self) -> bool {
        matches!(self, Self::Commands(_))
    }

    /// The function of a handler that needs no API key.
    pub(crate) fn as_open(&self) -> Option<&OpenFn> {
        if let Self::Open(serve) = self { Some(&**serve) } else { None }
    }

    /// Serves an authorized request. This is not an `async fn`, which would store `call` twice.
    pub(crate) fn call<'a>(&self, call: KnownCall<'a>) -> impl Future<Output = Result<Response, Error>> + use<'a> {
        let boxed = match self {
            Self::Get(store) => return Either::Left(kv::get(call, *store)),
            Self::Immediate(serve) => return Either::Right(Either::Left(ready(serve(&call)))),
            Self::Boxed(serve) | Self::Commands(serve) => serve(call),
            Self::Open(serve) => serve(call.call.app, call.call.headers),
        };
        Either::Right(Either::Right(boxed))
    }
}
