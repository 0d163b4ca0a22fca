//! Finds the rows of a request's path. No path has variable parts, so one look into a map is all the routing there is.

use std::{net::IpAddr, sync::Arc};

use axum::{body::Body, extract::Request, response::Response};
use rustc_hash::FxHashMap;

use crate::{
    App,
    error::ConnectionRefusal,
    layers::{self, Admission},
    path::Path,
    routes::{Listener, routes},
};

/// The paths of one listener. The router finds a request's path, and [`layers::answer`] does the rest.
pub struct Router {
    app: Arc<App>,
    listener: Listener,
    paths: FxHashMap<String, Path>,
}

impl Router {
    /// The rows of `listener`.
    pub fn new(app: Arc<App>, listener: Listener) -> Self {
        let mut paths = FxHashMap::<String, Path>::default();
        for route in routes().into_iter().filter(|route| route.listener == listener) {
            paths.entry(route.path.clone()).or_default().add(route);
        }
        Self { app, listener, paths }
    }

    /// Serves a request that has come from `peer`.
    pub async fn serve(&self, peer: IpAddr, request: Request<Body>) -> Response {
        self.answer(Ok(peer), request).await
    }

    /// Answers a request that its connection refuses.
    pub(crate) async fn refuse(&self, reason: ConnectionRefusal, request: Request<Body>) -> Response {
        self.answer(Err(reason), request).await
    }

    async fn answer(&self, admission: Admission, request: Request<Body>) -> Response {
        // Boxed, so that a connection without a request is not as large as one that has one.
        Box::pin(layers::answer(&self.app, self.listener, self.path(&request), admission, request)).await
    }

    /// Whether a monitor asks, whom a node answers however much it has in hand.
    pub(crate) fn is_probe<B>(&self, request: &Request<B>) -> bool {
        self.path(request).is_some_and(Path::is_probe)
    }

    fn path<B>(&self, request: &Request<B>) -> Option<&Path> {
        self.paths.get(request.uri().path())
    }
}
