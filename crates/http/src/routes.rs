//! The routing table, with a row for each path and method. The legacy paths of older InsiDB clients are ordinary rows.

use api::path;
use axum::http::Method;
use service::Class;
use state::ids::Keyspace;

use crate::console;

/// The listener that serves a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listener {
    /// For tenants.
    Public,
    /// For operators and monitoring.
    Private,
}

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

/// The variants of iterate, which differ in their parameters and the shape of the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IterateForm {
    /// Returns a bare array of keys, or a page of entries with `entries=true`. A tenant that lists only keys must give
    /// a prefix.
    Plain,
    /// The Cache's legacy route. Returns a bare array. The prefix is optional, a trailing `*` is dropped, and any limit
    /// is allowed.
    LegacyArray,
    /// The Value Store's legacy route. Like `LegacyArray`, but wraps the array in `{"data":…}`.
    LegacyData,
}

/// How many Redis commands a request has, and how they are executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommandsForm {
    Single,
    Pipeline,
    Transaction,
}

/// The operation that a route performs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "named as in the specification")]
pub(crate) enum Operation {
    Get(Keyspace),
    /// A get that also accepts its key in the body.
    GetByBody(Keyspace),
    Set(Keyspace),
    SetIfAbsent(Keyspace),
    CompareAndSwap(Keyspace),
    Delete(Keyspace),
    Touch(Keyspace),
    Batch(Keyspace),
    /// A get that returns the value's raw bytes.
    GetRaw(Keyspace),
    PutRaw(Keyspace),
    DeleteRaw(Keyspace),
    Clear(Keyspace),
    Watch(Keyspace),
    Bump,
    Iterate(Keyspace, IterateForm),
    /// An iterate that also accepts its parameters in the body.
    IterateByBody(Keyspace, IterateForm),
    Commands(Keyspace, CommandsForm),
    Limits,
    Stats,
    Ping,
    AliasCreate,
    AliasGrant,
    AliasDelete,
    AliasList,
    Rights,
    AdminCreate,
    AdminDelete,
    AdminRotate,
    AdminExpiry,
    AdminMove,
    AdminRightsSet,
    AdminRightsGet,
    AdminLimitsSet,
    AdminLimitsGet,
    AdminEntity,
    AdminEntities,
    AdminEntityByAlias,
    AdminStats,
    AdminOps,
    Backup,
    Reload,
    OperatorsCreate,
    OperatorsDelete,
    OperatorsList,
    ClusterStatus,
    ClusterAdd,
    ClusterRemove,
    ClusterTransfer,
    Live,
    Ready,
    Metrics,
    OpenApi,
    /// The file of the console with this number.
    ConsoleFile(u8),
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

/// One row of the routing table.
#[derive(Debug)]
pub(crate) struct Route {
    /// The path, as the log shows it.
    pub path: String,
    /// The method; GET rows serve HEAD too.
    pub(crate) method: Method,
    /// The listener that serves the route.
    pub listener: Listener,
    /// The class under which the route is rate-limited and counted.
    pub(crate) class: Class,
    /// The required permission.
    pub(crate) permission: Permission,
    /// The operation to perform.
    pub(crate) operation: Operation,
}

impl Route {
    /// Whether the row serves a request with this method.
    pub(crate) fn serves(&self, method: &Method) -> bool {
        self.method == *method || (*method == Method::HEAD && self.has_head())
    }

    /// Whether a node serves the route even without a lease. Operators need these routes most when the cluster is
    /// unavailable.
    pub(crate) fn is_served_anytime(&self) -> bool {
        matches!(self.operation, Operation::ClusterStatus | Operation::Reload)
    }

    /// Whether the route also serves HEAD. Creating an alias, taking a backup and watching do not, since their result is
    /// only in the body.
    pub(crate) fn has_head(&self) -> bool {
        self.method == Method::GET
            && !matches!(self.operation, Operation::AliasCreate | Operation::Backup | Operation::Watch(_))
    }
}

/// Builds the routing table of both listeners.
pub(crate) fn routes() -> Vec<Route> {
    let rows = current().into_iter().chain(existing_clients());
    rows.map(|(method, path, operation)| row(method, path::BASE, &path, operation)).chain(probes()).collect()
}

/// Builds the routes of the console on one listener: its files, and the API below its path.
pub(crate) fn console_routes(listener: Listener) -> Vec<Route> {
    let files = console::paths().map(|(number, path)| row(Method::GET, "", &path, Operation::ConsoleFile(number)));
    let api = current().into_iter().map(|(method, path, operation)| row(method, console::API_BASE, &path, operation));
    let api = api.filter(|route| listener == Listener::Private || route.listener == Listener::Public);
    files.chain(api).map(|route| Route { listener, ..route }).collect()
}

type Row = (Method, String, Operation);

fn current() -> Vec<Row> {
    [store(Keyspace::Values, path::VS), store(Keyspace::Cache, path::CACHE), commands(), system()].concat()
}

fn store(keyspace: Keyspace, store: &str) -> Vec<Row> {
    let below = |path: &str| format!("{store}{path}");
    let mut rows = vec![
        (Method::GET, below(""), Operation::Get(keyspace)),
        (Method::POST, below(path::GET), Operation::GetByBody(keyspace)),
        (Method::POST, below(""), Operation::Set(keyspace)),
        (Method::POST, below(path::SETNX), Operation::SetIfAbsent(keyspace)),
        (Method::POST, below(path::CAS), Operation::CompareAndSwap(keyspace)),
        (Method::DELETE, below(""), Operation::Delete(keyspace)),
        (Method::POST, below(path::TOUCH), Operation::Touch(keyspace)),
        (Method::POST, below(path::BATCH), Operation::Batch(keyspace)),
        (Method::GET, below(path::RAW), Operation::GetRaw(keyspace)),
        (Method::PUT, below(path::RAW), Operation::PutRaw(keyspace)),
        (Method::DELETE, below(path::RAW), Operation::DeleteRaw(keyspace)),
        (Method::POST, below(path::CLEAR), Operation::Clear(keyspace)),
        (Method::GET, below(path::WATCH), Operation::Watch(keyspace)),
        (Method::GET, below(path::ITERATE), Operation::Iterate(keyspace, IterateForm::Plain)),
        (Method::POST, below(path::ITERATE), Operation::IterateByBody(keyspace, IterateForm::Plain)),
    ];
    if keyspace == Keyspace::Values {
        rows.push((Method::POST, below(path::BUMP), Operation::Bump));
    }
    rows
}

fn commands() -> Vec<Row> {
    let forms = [
        ("", CommandsForm::Single),
        (path::PIPELINE, CommandsForm::Pipeline),
        (path::MULTI_EXEC, CommandsForm::Transaction),
    ];
    let database = |(number, keyspace)| {
        forms.map(|(below, form)| {
            (Method::POST, format!("{}/{number}{below}", path::REDIS), Operation::Commands(keyspace, form))
        })
    };
    [(0, Keyspace::Values), (1, Keyspace::Cache)].map(database).concat()
}

fn system() -> Vec<Row> {
    [
        (Method::GET, path::LIMITS, Operation::Limits),
        (Method::GET, path::STATS, Operation::Stats),
        (Method::GET, path::PING, Operation::Ping),
        (Method::GET, path::ALIAS_SET, Operation::AliasCreate),
        (Method::POST, path::ALIAS_SET, Operation::AliasCreate),
        (Method::POST, path::ALIAS_DELETE, Operation::AliasDelete),
        (Method::GET, path::ALIAS_LIST, Operation::AliasList),
        (Method::POST, path::ALIAS_GRANT, Operation::AliasGrant),
        (Method::GET, path::RIGHTS, Operation::Rights),
        (Method::POST, path::ADMIN_CREATE, Operation::AdminCreate),
        (Method::POST, path::ADMIN_DELETE, Operation::AdminDelete),
        (Method::POST, path::ADMIN_ROTATE, Operation::AdminRotate),
        (Method::POST, path::ADMIN_EXPIRY, Operation::AdminExpiry),
        (Method::POST, path::ADMIN_MOVE, Operation::AdminMove),
        (Method::POST, path::ADMIN_RIGHTS_SET, Operation::AdminRightsSet),
        (Method::POST, path::ADMIN_RIGHTS_GET, Operation::AdminRightsGet),
        (Method::POST, path::ADMIN_LIMITS_SET, Operation::AdminLimitsSet),
        (Method::POST, path::ADMIN_LIMITS_GET, Operation::AdminLimitsGet),
        (Method::POST, path::ADMIN_ENTITY, Operation::AdminEntity),
        (Method::POST, path::ADMIN_ENTITIES, Operation::AdminEntities),
        (Method::POST, path::ADMIN_ENTITY_BY_ALIAS, Operation::AdminEntityByAlias),
        (Method::GET, path::ADMIN_STATS, Operation::AdminStats),
        (Method::GET, path::ADMIN_OPS, Operation::AdminOps),
        (Method::GET, path::ADMIN_BACKUP, Operation::Backup),
        (Method::POST, path::ADMIN_RELOAD, Operation::Reload),
        (Method::POST, path::OPERATORS_CREATE, Operation::OperatorsCreate),
        (Method::POST, path::OPERATORS_DELETE, Operation::OperatorsDelete),
        (Method::GET, path::OPERATORS_LIST, Operation::OperatorsList),
        (Method::GET, path::CLUSTER_STATUS, Operation::ClusterStatus),
        (Method::POST, path::CLUSTER_ADD, Operation::ClusterAdd),
        (Method::POST, path::CLUSTER_REMOVE, Operation::ClusterRemove),
        (Method::POST, path::CLUSTER_TRANSFER, Operation::ClusterTransfer),
    ]
    .map(|(method, path, operation)| (method, path.to_owned(), operation))
    .to_vec()
}

/// The legacy paths that older InsiDB clients use.
pub(crate) fn existing_clients() -> Vec<Row> {
    let (values, cache) = (Keyspace::Values, Keyspace::Cache);
    [
        (Method::GET, "/get", Operation::Get(values)),
        (Method::POST, "/set", Operation::Set(values)),
        (Method::POST, "/delete", Operation::Delete(values)),
        (Method::DELETE, "/delete", Operation::Delete(values)),
        (Method::POST, "/setnx", Operation::SetIfAbsent(values)),
        (Method::POST, "/cas", Operation::CompareAndSwap(values)),
        (Method::POST, "/bump", Operation::Bump),
        (Method::GET, "/iterate/prefix", Operation::Iterate(values, IterateForm::LegacyData)),
        (Method::POST, "/iterate/prefix", Operation::IterateByBody(values, IterateForm::LegacyData)),
        // POST /cache/get, /cache/setnx and /cache/cas are the store's own rows.
        (Method::GET, "/cache/get", Operation::Get(cache)),
        (Method::POST, "/cache/set", Operation::Set(cache)),
        (Method::POST, "/cache/delete", Operation::Delete(cache)),
        (Method::DELETE, "/cache/delete", Operation::Delete(cache)),
        (Method::GET, "/cache/iterate/prefix", Operation::Iterate(cache, IterateForm::LegacyArray)),
        (Method::POST, "/cache/iterate/prefix", Operation::IterateByBody(cache, IterateForm::LegacyArray)),
    ]
    .map(|(method, path, operation)| (method, path.to_owned(), operation))
    .to_vec()
}

/// The routes that need no key are at the root, where tools expect them, and also below the base path like everything else.
fn probes() -> impl Iterator<Item = Route> {
    ["", path::BASE].into_iter().flat_map(|base| {
        let private = |path, operation| row(Method::GET, base, path, operation);
        let public = |path, operation| Route { listener: Listener::Public, ..private(path, operation) };
        [
            private(path::LIVEZ, Operation::Live),
            private(path::READYZ, Operation::Ready),
            private(path::METRICS, Operation::Metrics),
            private(path::OPENAPI, Operation::OpenApi),
            public(path::OPENAPI, Operation::OpenApi),
            public(path::LIVEZ, Operation::Live),
            public(path::READYZ, Operation::Ready),
        ]
    })
}

fn row(method: Method, base: &str, path: &str, operation: Operation) -> Route {
    let (listener, class, permission) = attributes(operation);
    Route { path: format!("{base}{path}"), method, listener, class, permission, operation }
}

/// The listener, class and permission of an operation.
fn attributes(operation: Operation) -> (Listener, Class, Permission) {
    match operation {
        Operation::Get(keyspace)
        | Operation::GetByBody(keyspace)
        | Operation::Set(keyspace)
        | Operation::SetIfAbsent(keyspace)
        | Operation::CompareAndSwap(keyspace)
        | Operation::Delete(keyspace)
        | Operation::Touch(keyspace)
        | Operation::Batch(keyspace)
        | Operation::GetRaw(keyspace)
        | Operation::PutRaw(keyspace)
        | Operation::DeleteRaw(keyspace)
        | Operation::Clear(keyspace)
        | Operation::Watch(keyspace)
        | Operation::Commands(keyspace, _)
        | Operation::Iterate(keyspace, _)
        | Operation::IterateByBody(keyspace, _) => (Listener::Public, class(keyspace), Permission::Tenant),
        Operation::Bump => (Listener::Public, Class::Values, Permission::Tenant),
        Operation::Ping => (Listener::Public, Class::System, Permission::AnyKey),
        Operation::Limits
        | Operation::Stats
        | Operation::Rights
        | Operation::AliasCreate
        | Operation::AliasGrant
        | Operation::AliasDelete
        | Operation::AliasList => (Listener::Public, Class::System, Permission::Tenant),
        Operation::AdminLimitsGet
        | Operation::AdminRightsGet
        | Operation::AdminEntity
        | Operation::AdminEntities
        | Operation::AdminEntityByAlias
        | Operation::AdminStats
        | Operation::AdminOps
        | Operation::OperatorsList
        | Operation::ClusterStatus => (Listener::Private, Class::System, Permission::Observer),
        Operation::AdminCreate
        | Operation::AdminDelete
        | Operation::AdminRotate
        | Operation::AdminExpiry
        | Operation::AdminMove
        | Operation::AdminRightsSet
        | Operation::AdminLimitsSet
        | Operation::Backup
        | Operation::Reload
        | Operation::ClusterAdd
        | Operation::ClusterRemove
        | Operation::ClusterTransfer => (Listener::Private, Class::System, Permission::Admin),
        // Root only: otherwise an admin could create a new key to outlive its own expiry, or to act under another name.
        Operation::OperatorsCreate | Operation::OperatorsDelete => (Listener::Private, Class::System, Permission::Root),
        Operation::Live | Operation::Ready | Operation::Metrics | Operation::OpenApi | Operation::ConsoleFile(_) => {
            (Listener::Private, Class::System, Permission::Open)
        }
    }
}

fn class(keyspace: Keyspace) -> Class {
    match keyspace {
        Keyspace::Values => Class::Values,
        Keyspace::Cache => Class::Cache,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_row_is_there_twice() {
        let mut seen = BTreeSet::new();
        for route in routes() {
            assert!(
                seen.insert((route.listener == Listener::Public, route.path.clone(), route.method.to_string())),
                "{route:?}"
            );
        }
    }

    #[test]
    fn every_admin_row_is_private_and_for_operators_alone() {
        for route in routes().iter().filter(|route| route.path.contains("/admin/")) {
            assert_eq!(route.listener, Listener::Private, "{route:?}");
            assert!(
                matches!(route.permission, Permission::Observer | Permission::Admin | Permission::Root),
                "{route:?}"
            );
        }
    }

    #[test]
    fn bump_is_the_value_stores_alone() {
        assert!(!routes().iter().any(|route| route.path.ends_with("/cache/bump")));
        assert!(routes().iter().any(|route| route.path.ends_with("/vs/bump")));
    }
}
