//! The routes, each declared once in the file of its topic, and the routing table that follows from them.

mod account;
mod admin;
mod commands;
mod keys;
mod monitoring;
mod prefixes;
pub(crate) mod unknown;

use std::sync::Arc;

use api::path;
use axum::http::Method;
use state::ids::Store;

pub use crate::listener::Listener;
use crate::{
    console,
    declaration::{Endpoint, Handler, Permission, Route},
};

/// The routes of the API.
fn routes() -> Vec<Route> {
    let mut routes = Vec::new();
    // Older clients address the Value Store without a path of its own.
    for (store, base, legacy_base) in [(Store::Values, path::VS, ""), (Store::Cache, path::CACHE, path::CACHE)] {
        let data = [keys::routes(store, base, legacy_base), prefixes::routes(store, base, legacy_base)];
        routes.extend(data.into_iter().flatten().chain(commands::routes(store)).map(|route| route.rated_as(store)));
    }
    routes.extend([account::routes(), admin::routes(), monitoring::routes()].into_iter().flatten());
    routes
}

/// One row of the routing table: one endpoint of a route, on one listener.
pub(crate) struct Row {
    /// The whole path, as the log shows it.
    pub(crate) path: String,
    pub(crate) method: Method,
    pub(crate) listener: Listener,
    pub(crate) is_legacy: bool,
    pub(crate) route: Arc<Route>,
}

impl Row {
    /// Whether the row serves a request with this method.
    pub(crate) fn serves(&self, method: &Method) -> bool {
        self.method == *method || (*method == Method::HEAD && self.has_head())
    }

    /// Whether the row also serves HEAD.
    pub(crate) fn has_head(&self) -> bool {
        self.method == Method::GET && self.route.has_head
    }
}

/// Builds the routing table of both listeners. The routes that need no key are also at the root, where tools expect them.
pub(crate) fn rows() -> impl Iterator<Item = Row> {
    let open = routes().into_iter().filter(|route| route.permission == Permission::Open);
    rows_below(path::BASE, routes()).into_iter().chain(rows_below("", open))
}

/// Builds the rows of the console on one listener: its files, and the API below its path.
pub(crate) fn console_rows(listener: Listener) -> Vec<Row> {
    let files = console::paths().map(|(number, path)| {
        let handler = Handler::open(move |_, _| Box::pin(async move { Ok(console::file(number)) }));
        Route::new(Method::GET, path, Permission::Open, handler)
    });
    let api = rows_below(console::API_BASE, routes()).into_iter();
    let api = api.filter(|row| !row.is_legacy && row.route.permission != Permission::Open);
    let api = api.filter(|row| listener == Listener::Private || row.listener == Listener::Public);
    rows_below("", files).into_iter().chain(api).map(|row| Row { listener, ..row }).collect()
}

fn rows_below(base: &str, routes: impl IntoIterator<Item = Route>) -> Vec<Row> {
    let mut rows = Vec::new();
    for route in routes.into_iter().map(Arc::new) {
        for &Endpoint { ref method, ref path, is_legacy } in &route.endpoints {
            for &listener in route.listeners {
                let (path, method) = (format!("{base}{path}"), method.clone());
                rows.push(Row { path, method, listener, is_legacy, route: route.clone() });
            }
        }
    }
    rows
}

/// The name of a standard HTTP method (RFC 9110, RFC 5789). Returns `None` for any other, whose name is arbitrary
/// client input and must not be logged.
pub(crate) fn standard_method(method: &Method) -> Option<&'static str> {
    match *method {
        Method::GET => Some("GET"),
        Method::HEAD => Some("HEAD"),
        Method::POST => Some("POST"),
        Method::PUT => Some("PUT"),
        Method::PATCH => Some("PATCH"),
        Method::DELETE => Some("DELETE"),
        Method::OPTIONS => Some("OPTIONS"),
        Method::CONNECT => Some("CONNECT"),
        Method::TRACE => Some("TRACE"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_row_is_there_twice() {
        let mut seen = BTreeSet::new();
        for Row { path, method, listener, .. } in rows() {
            assert!(seen.insert((listener == Listener::Public, path.clone(), method.to_string())), "{method} {path}");
        }
    }

    #[test]
    fn every_admin_row_is_private_and_for_operators_alone() {
        for Row { path, listener, route, .. } in rows().filter(|row| row.path.contains("/admin/")) {
            assert_eq!(listener, Listener::Private, "{path}");
            assert!(matches!(route.permission, Permission::Observer | Permission::Admin | Permission::Root), "{path}");
        }
    }

    #[test]
    fn bump_is_the_value_stores_alone() {
        assert!(!rows().any(|row| row.path.ends_with("/cache/bump")));
        assert!(rows().any(|row| row.path.ends_with("/vs/bump")));
    }
}
