//! The paths of the routes, relative to [`BASE`]. The health checks, the metrics and the OpenAPI description are
//! also served without that prefix.

/// The prefix of every route.
pub const BASE: &str = "/db/api/v1";

/// The durable store: get, set, delete.
pub const VS: &str = "/vs";
/// The cache: get, set, delete.
pub const CACHE: &str = "/cache";
/// After [`VS`] or [`CACHE`]: sets a key if it is absent.
pub const SETNX: &str = "/setnx";
/// After [`VS`] or [`CACHE`]: compare-and-swap.
pub const CAS: &str = "/cas";
/// After [`VS`] only: adds to an integer atomically.
pub const BUMP: &str = "/bump";
/// After [`VS`] or [`CACHE`]: changes a key's expiry.
pub const TOUCH: &str = "/touch";
/// After [`VS`] or [`CACHE`]: applies several writes atomically.
pub const BATCH: &str = "/batch";
/// After [`VS`] or [`CACHE`]: reads or writes a value as raw bytes.
pub const RAW: &str = "/raw";
/// After [`VS`] or [`CACHE`]: deletes the keys with a prefix.
pub const CLEAR: &str = "/clear";
/// After [`VS`] or [`CACHE`]: streams the changes under a prefix as server-sent events.
pub const WATCH: &str = "/watch";
/// After [`VS`] or [`CACHE`]: lists the keys with a prefix.
pub const ITERATE: &str = "/iterate";
/// Lists the keys of the Value Store or, after [`CACHE`], of the Cache. Without a prefix it lists all of the caller's
/// keys.
pub const ITERATE_ALL: &str = "/iterate/prefix";
/// After [`VS`] or [`CACHE`]: a get with the key in the body, for keys that are too long for a URL.
pub const GET: &str = "/get";
/// Followed by `/` and the number of one of the API key's databases. Below that are the routes of a store, and [`REDIS`].
pub const DATABASES: &str = "/databases";
/// Followed by `/0` for the Value Store or `/1` for the Cache: executes one Redis command.
pub const REDIS: &str = "/redis";
/// After [`REDIS`] and the database: executes several commands in order.
pub const PIPELINE: &str = "/pipeline";
/// After [`REDIS`] and the database: executes several commands as one transaction.
pub const MULTI_EXEC: &str = "/multi-exec";

/// The caller's usage and limits.
pub const LIMITS: &str = "/limits";
/// The caller's requests, refusals and latency.
pub const STATS: &str = "/stats";
/// The caller's slow requests, commands, busiest keys, last refusals and connections.
pub const ACTIVITY: &str = "/activity";
/// Closes connections of the caller.
pub const CONNECTIONS_KILL: &str = "/connections/kill";
/// Returns the caller's name, the node's id and the leader's id.
pub const PING: &str = "/ping";
/// Makes an alias.
pub const ALIAS_SET: &str = "/alias/set";
/// Makes an alias with fewer rights.
pub const ALIAS_GRANT: &str = "/alias/grant";
/// Returns the rights of the caller and its aliases.
pub const RIGHTS: &str = "/rights";
/// Deletes an alias.
pub const ALIAS_DELETE: &str = "/alias/delete";
/// The caller's aliases.
pub const ALIAS_LIST: &str = "/alias/list";

/// Makes an API key.
pub const ADMIN_CREATE: &str = "/admin/api/create";
/// Deletes an API key and its data.
pub const ADMIN_DELETE: &str = "/admin/api/delete";
/// Gives an API key a new secret.
pub const ADMIN_ROTATE: &str = "/admin/api/rotate";
/// Changes when an API key expires.
pub const ADMIN_EXPIRY: &str = "/admin/api/expiry";
/// Performs one step of a tenant's move between two clusters.
pub const ADMIN_MOVE: &str = "/admin/api/move";
/// Creates an API key with a label, unless one has that label.
pub const ADMIN_DECLARE: &str = "/admin/api/declare";
/// Gives an API key a label and a name.
pub const ADMIN_LABEL: &str = "/admin/api/label";
/// Returns the default limits, and the labels of tenants that have moved away.
pub const ADMIN_LABELS: &str = "/admin/insight/labels";
/// Checks a declaration or a change of limits, and changes nothing.
pub const ADMIN_PRECHECK: &str = "/admin/insight/precheck";
/// Creates a named alias of any API key, or changes its rights.
pub const ADMIN_ALIAS_DECLARE: &str = "/admin/alias/declare";
/// Deletes an alias of any API key.
pub const ADMIN_ALIAS_DELETE: &str = "/admin/alias/delete";
/// Changes a key's rights.
pub const ADMIN_RIGHTS_SET: &str = "/admin/rights/set";
/// Returns the rights of an API key and its aliases.
pub const ADMIN_RIGHTS_GET: &str = "/admin/rights/get";
/// Changes a key's limits.
pub const ADMIN_LIMITS_SET: &str = "/admin/limits/set";
/// A key's usage and limits.
pub const ADMIN_LIMITS_GET: &str = "/admin/limits/get";
/// Returns one API key with its aliases, usage and limits.
pub const ADMIN_ENTITY: &str = "/admin/insight/entity";
/// Lists all API keys, one page at a time.
pub const ADMIN_ENTITIES: &str = "/admin/insight/entities";
/// Returns the API key to which an alias belongs.
pub const ADMIN_ENTITY_BY_ALIAS: &str = "/admin/insight/entity_by_alias";
/// The requests, refusals and latency of each tenant.
pub const ADMIN_STATS: &str = "/admin/insight/stats";
/// The activity of one tenant or of all.
pub const ADMIN_ACTIVITY: &str = "/admin/insight/activity";
/// Closes connections of any tenant.
pub const ADMIN_CONNECTIONS_KILL: &str = "/admin/connections/kill";
/// Operations per second.
pub const ADMIN_OPS: &str = "/admin/metrics/ops";
/// The requests and stored bytes of every tenant, for Prometheus.
pub const ADMIN_USAGE: &str = "/admin/metrics/usage";
/// Streams a backup of the Value Store.
pub const ADMIN_BACKUP: &str = "/admin/backup";
/// Reloads the node's settings and certificates.
pub const ADMIN_RELOAD: &str = "/admin/reload";

/// Makes an operator's key.
pub const OPERATORS_CREATE: &str = "/admin/operators/create";
/// Deletes an operator's key.
pub const OPERATORS_DELETE: &str = "/admin/operators/delete";
/// All operators.
pub const OPERATORS_LIST: &str = "/admin/operators/list";

/// Returns a tenant's history: what can be restored, its writes by minute, and its flushes and large deletes.
pub const HISTORY: &str = "/admin/history";
/// Begins to restore a tenant.
pub const HISTORY_RESTORE: &str = "/admin/history/restore";
/// Lists the restores.
pub const HISTORY_RESTORES: &str = "/admin/history/restores";
/// Cancels a restore.
pub const HISTORY_CANCEL: &str = "/admin/history/cancel";
/// Begins a scrub with `POST`, and shows it with `GET`.
pub const CLUSTER_SCRUB: &str = "/admin/cluster/scrub";
/// Returns the status of every node in both Raft groups.
pub const CLUSTER_STATUS: &str = "/admin/cluster/status";
/// Adds a node to the cluster.
pub const CLUSTER_ADD: &str = "/admin/cluster/add";
/// Removes a node from the cluster permanently.
pub const CLUSTER_REMOVE: &str = "/admin/cluster/remove";
/// Transfers the leadership to another node.
pub const CLUSTER_TRANSFER: &str = "/admin/cluster/transfer";

/// The liveness check. It needs no API key.
pub const LIVEZ: &str = "/livez";
/// Whether the node can serve a linearizable read; needs no key.
pub const READYZ: &str = "/readyz";
/// As [`READYZ`], for the Value Store alone.
pub const READYZ_VS: &str = "/readyz/vs";
/// Prometheus metrics; needs no key.
pub const METRICS: &str = "/metrics";
/// The OpenAPI description of all routes; needs no key.
pub const OPENAPI: &str = "/openapi.json";
