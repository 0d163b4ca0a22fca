//! The declaration of a route. Routing, admission, the checks of a request, the audit log and `openapi.json` all
//! read it. The declarations themselves are in [`routes`](crate::routes).

#![cfg_attr(not(test), allow(dead_code, reason = "only the test that writes openapi.json reads the descriptions"))]

mod description;
mod handler;

use std::collections::BTreeSet;

use axum::http::Method;
use parking_lot::Mutex;
use service::Class;
use state::ids::Store;

pub(crate) use self::{description::*, handler::*};
use crate::{audit::Audited, error::Error, listener::Listener};

/// The permission that a route requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permission {
    /// Anybody, without a key.
    Open,
    /// Every valid key.
    AnyKey,
    /// API keys that own data: those of tenants, and the root key.
    Tenant,
    /// Every operator, and the root key. For this and the following permissions, a tenant's key gets 401 like an
    /// unknown key.
    Observer,
    /// Operators with the role of an admin, and the root key.
    Admin,
    /// Only the root key.
    Root,
}

/// A method, and a path below the base path.
pub(crate) struct Endpoint {
    pub(crate) method: Method,
    pub(crate) path: String,
    /// Whether the endpoint exists only for older InsiDB clients.
    pub(crate) is_legacy: bool,
}

/// One route. The methods that set the fields describe them.
pub(crate) struct Route {
    /// Its first endpoint, such as `GET /vs`, for the slow log.
    pub(crate) name: &'static str,
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) listeners: &'static [Listener],
    pub(crate) permission: Permission,
    pub(crate) class: Class,
    pub(crate) audited: Audited,
    pub(crate) handler: Handler,
    pub(crate) has_head: bool,
    pub(crate) is_probe: bool,
    pub(crate) needs_lease: bool,
    pub(crate) is_brief: bool,
    /// Whether a request may change something. It is then refused for anything that the route would not honour.
    pub(crate) changes: bool,
    pub(crate) allows_foreign_parameters: bool,
    instead_of_fields: &'static str,
    pub(crate) query_names: Vec<&'static str>,
    pub(crate) header_names: Vec<&'static str>,
    pub(crate) tail: &'static [Parameter],
    pub(crate) query: &'static [Parameter],
    pub(crate) headers: &'static [Parameter],
    pub(crate) description: Description,
}

impl Route {
    /// Declares a route. Its listener and its audit events follow from the permission, so that no operator's route is
    /// public or unaudited by omission.
    pub(crate) fn new(method: Method, path: impl Into<String>, permission: Permission, handler: Handler) -> Self {
        assert_eq!(permission == Permission::Open, handler.as_open().is_some(), "an open handler skips authentication");
        let (listeners, audited): (&[Listener], _) = match permission {
            Permission::Open => (&[Listener::Private], Audited::Never),
            Permission::AnyKey | Permission::Tenant => (&[Listener::Public], Audited::Never),
            Permission::Observer => (&[Listener::Private], Audited::IfDenied),
            Permission::Admin | Permission::Root => (&[Listener::Private], Audited::Always),
        };
        let (path, changes) = (path.into(), method != Method::GET && permission != Permission::Observer);
        Self {
            name: intern(format!("{method} {path}")),
            endpoints: vec![Endpoint { method, path, is_legacy: false }],
            listeners,
            permission,
            class: Class::System,
            audited,
            handler,
            has_head: true,
            is_probe: false,
            needs_lease: true,
            is_brief: false,
            changes,
            allows_foreign_parameters: !changes,
            instead_of_fields: "Send it without a body",
            query_names: Vec::new(),
            header_names: Vec::new(),
            tail: &[],
            query: &[],
            headers: &[],
            description: Description::default(),
        }
    }

    /// Serves the route's path with another method too.
    pub(crate) fn also(mut self, method: Method) -> Self {
        self.endpoints.push(Endpoint { method, path: self.endpoints[0].path.clone(), is_legacy: false });
        self
    }

    /// Adds the endpoint that older clients use, unless the route has that endpoint already.
    pub(crate) fn legacy(mut self, method: Method, path: String) -> Self {
        if !self.endpoints.iter().any(|endpoint| endpoint.method == method && endpoint.path == path) {
            self.endpoints.push(Endpoint { method, path, is_legacy: true });
        }
        self
    }

    /// Marks a route that only older clients use.
    pub(crate) fn legacy_only(mut self) -> Self {
        self.endpoints.iter_mut().for_each(|endpoint| endpoint.is_legacy = true);
        self
    }

    /// Serves the route on both listeners. The public one comes last, so that `openapi.json` describes it.
    pub(crate) fn on_both_listeners(self) -> Self {
        Self { listeners: &[Listener::Private, Listener::Public], ..self }
    }

    /// Limits and counts the route's requests in the rate class of a store.
    pub(crate) fn rated_as(self, store: Store) -> Self {
        match store {
            Store::Values => Self { class: Class::Values, ..self },
            Store::Cache => Self { class: Class::Cache, ..self },
        }
    }

    /// Records the requests to a tenant's route in the audit log.
    pub(crate) fn audited(self) -> Self {
        Self { audited: Audited::Always, ..self }
    }

    /// Refuses HEAD, which a GET route serves otherwise. For a route whose result is only in the body.
    pub(crate) fn without_head(self) -> Self {
        Self { has_head: false, ..self }
    }

    /// Marks a health check or a metrics scrape, which even an overloaded node serves.
    pub(crate) fn probe(self) -> Self {
        Self { is_probe: true, ..self }
    }

    /// Serves the route even to a tenant that is beyond its share of the processors.
    pub(crate) fn brief(self) -> Self {
        Self { is_brief: true, ..self }
    }

    /// Serves the route even on a node that has no lease. For routes that operators need when the cluster is unavailable.
    pub(crate) fn without_lease(self) -> Self {
        Self { needs_lease: false, ..self }
    }

    /// Serves every path below the route's that no other route has. `tail` describes its first segments.
    pub(crate) fn tail(mut self, tail: &'static [Parameter]) -> Self {
        tail.iter().for_each(|segment| self.endpoints[0].path += &format!("/{{{}}}", segment.name));
        Self { tail, ..self }
    }

    /// Sets the URL parameters. Put `key` first, which keeps their check on its fast path.
    pub(crate) fn query(self, query: &'static [Parameter]) -> Self {
        Self { query, query_names: query.iter().map(|parameter| parameter.name).collect(), ..self }
    }

    /// Sets the request headers that the handler reads.
    pub(crate) fn headers(self, headers: &'static [Parameter]) -> Self {
        Self { headers, header_names: headers.iter().map(|header| header.name).collect(), ..self }
    }

    /// Marks a tenant's POST that changes nothing.
    pub(crate) fn read_only(self) -> Self {
        Self { changes: false, allows_foreign_parameters: true, ..self }
    }

    /// Refuses every unknown URL parameter of a read, as that of a change.
    pub(crate) fn strict(self) -> Self {
        Self { allows_foreign_parameters: false, ..self }
    }

    /// For a route without a body: says where the fields go that clients may try here.
    pub(crate) fn instead_of_fields(self, instead_of_fields: &'static str) -> Self {
        Self { instead_of_fields, ..self }
    }

    /// Words the refusal of a field, for a route without a body.
    pub(crate) fn refuse_fields(&self, error: Error) -> Error {
        let Error::Invalid(_) = error else { return error };
        Error::invalid(format!("This route takes no fields. {}", self.instead_of_fields))
    }

    /// Sets the route's text, body and responses in `openapi.json`.
    pub(crate) fn doc(self, description: Description) -> Self {
        Self { description, ..self }
    }
}

/// Keeps one copy of a name for the life of the process, however often the routes are declared.
fn intern(name: String) -> &'static str {
    static NAMES: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut names = NAMES.lock();
    let interned = names.get(&*name).copied().unwrap_or_else(|| name.leak());
    names.insert(interned);
    interned
}
