//! Routes a request by its path. That is one hash lookup, except for the few paths that have a variable tail, and for
//! those below a numbered database, which are the routes of its store.

use std::{net::IpAddr, sync::Arc};

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderMap, HeaderValue, header::AUTHORIZATION},
    response::Response,
};
use rustc_hash::FxHashMap;
use service::admission::password::Presented;

use crate::{
    App,
    layers::{self, Admission},
    origin::Origin,
    path::Path,
    request::authorization::presented,
    routes::{Listener, console_rows, rows},
};
use api::path;
use state::{
    databases::{DATABASES_MAX, Database},
    ids::Store,
};

/// The routes of one listener. It looks up a request's path, and passes the request to `layers::answer`.
pub struct Router {
    pub(crate) app: Arc<App>,
    listener: Listener,
    paths: FxHashMap<String, Path>,
    /// For each path with a variable tail: the part before the tail, and its key in `paths`.
    tails: Vec<(String, String)>,
}

impl Router {
    /// Builds the router for `listener`.
    pub fn new(app: Arc<App>, listener: Listener) -> Self {
        let mut paths = FxHashMap::<String, Path>::default();
        let console = if app.has_console(listener) { console_rows(listener) } else { Vec::new() };
        for row in rows().chain(console).filter(|row| row.listener == listener) {
            paths.entry(row.path.clone()).or_default().add(row);
        }
        let tails = paths.keys().filter_map(|path| Some((path.split_once('{')?.0.to_owned(), path.clone()))).collect();
        Self { app, listener, paths, tails }
    }

    /// Serves a request that has come from `peer`.
    pub async fn serve(&self, peer: IpAddr, request: Request<Body>) -> Response {
        self.answer(Ok(&Origin::new(&self.app.service, (peer, 0).into(), None).0), request).await
    }

    pub(crate) async fn answer(&self, admission: Admission<'_>, mut request: Request<Body>) -> Response {
        if let (true, Ok(origin)) = (self.app.service.callers.takes_passwords(), &admission)
            && let Some(unverified) = Box::pin(self.exchange_password(origin, request.headers_mut())).await
        {
            request.extensions_mut().insert(unverified);
        }

        // Boxed, so that an idle connection does not hold the memory of a request's future.
        let found = self.path(&request).map(|path| (path, None)).or_else(|| self.numbered(&request));
        Box::pin(layers::answer(&self.app, self.listener, found, admission, request)).await
    }

    /// Puts the API key in the place of the password, so that no secret is ever derived from that. Returns the reason if the node cannot tell.
    async fn exchange_password(&self, origin: &Origin, headers: &mut HeaderMap) -> Option<layers::Unverified> {
        let client = {
            let networks = self.app.service.addresses.networks();
            Some(layers::client_of(&networks, origin, headers)).filter(|client| networks.admit(*client).is_ok())?
        };
        let key = match self.app.service.exchange(presented(headers).ok()?, client).await {
            Presented::Other => return None,
            Presented::Unverified => return Some(layers::Unverified::Overloaded),
            Presented::Pending => return Some(layers::Unverified::Pending),
            Presented::Password(key) => HeaderValue::try_from(["Bearer ", &key].concat()).ok()?,
            Presented::Refused => HeaderValue::from_static("Bearer -"),
        };
        headers.insert(AUTHORIZATION, key);
        None
    }

    /// Whether a request may go on although its connection is beyond the limit: it is a health check or a metrics scrape, or
    /// its tenant may get a place in the reserve.
    pub(crate) fn serves_surplus<B>(&self, request: &Request<B>) -> bool {
        self.path(request).is_some_and(Path::is_probe)
            || (self.listener == Listener::Public && request.headers().contains_key(AUTHORIZATION))
    }

    fn path<B>(&self, request: &Request<B>) -> Option<&Path> {
        self.find(request.uri().path())
    }

    fn find(&self, path: &str) -> Option<&Path> {
        self.paths.get(path).or_else(|| self.paths.get(&self.tails.iter().find(|(base, _)| path.starts_with(base))?.1))
    }

    /// Finds the route below `/databases/N`, and that database. It is checked again once the caller is authenticated.
    fn numbered<B>(&self, request: &Request<B>) -> layers::Found<'_> {
        let (base, rest) = request.uri().path().split_once(path::DATABASES)?;
        let rest = rest.strip_prefix('/')?;
        let (number, below) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let number = (0..DATABASES_MAX).find(|it| it.to_string() == number)?;
        let (callers, key) = (&self.app.service.callers, presented(request.headers()).ok());
        let known = key.and_then(|key| callers.identify(key).or_else(|| callers.is_root(key).then(|| callers.root())));
        let selected = known.and_then(|known| known.caller.entity.databases.select(number));
        let database = selected.unwrap_or(Database::new(Store::Values, number));
        let find = |store: &str, below: &str| self.find(&[base, store, below].concat());
        let found = match (below.strip_prefix(path::REDIS), database.store()) {
            (Some(form), store) => find(&format!("{}/{}", path::REDIS, store as u8), form),
            // The listing of all keys has no path below `/vs`.
            (None, Store::Values) if below == path::ITERATE_ALL => find("", below),
            (None, Store::Values) => find(path::VS, below),
            (None, Store::Cache) => find(path::CACHE, below),
        };
        Some((found?, Some(database)))
    }
}
