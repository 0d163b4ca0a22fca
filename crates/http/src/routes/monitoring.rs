//! The routes of health checks, metrics, statistics, activity and the OpenAPI description.

use api::{
    activity::{Activity, ITEMS_MAX, KillConnections, Killed},
    path, response,
    stats::{MINUTES_MAX, OwnStats, Stats, TENANTS_MAX},
};
use axum::http::Method;

use crate::{
    declaration::{Permission::*, Values::*, *},
    handlers::{activity, monitoring, stats},
};

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, path::LIVEZ, Open, Handler::open(|_, _| Box::pin(monitoring::live())))
            .on_both_listeners()
            .probe()
            .doc(to("Check that the process runs").gives_content(Content::Text("text/plain"))),
        Route::new(Method::GET, path::READYZ, Open, Handler::open(|app, _| Box::pin(monitoring::ready(app))))
            .on_both_listeners()
            .probe()
            .doc(
                to("Check that the node serves")
                    .gives_content(Content::Text("text/plain"))
                    .fails_without_body(503, "The node does not serve"),
            ),
        Route::new(Method::GET, path::READYZ_VS, Open, Handler::open(|app, _| Box::pin(monitoring::values_ready(app))))
            .on_both_listeners()
            .probe()
            .doc(
                to("Check that the node serves the Value Store")
                    .gives_content(Content::Text("text/plain"))
                    .fails_without_body(503, "The node does not serve the Value Store"),
            ),
        Route::new(
            Method::GET,
            path::METRICS,
            Open,
            Handler::open(|app, headers| Box::pin(monitoring::metrics(app, headers))),
        )
        .probe()
        .doc(to(METRICS).gives_content(Content::Text("application/openmetrics-text"))),
        Route::new(Method::GET, path::OPENAPI, Open, Handler::open(|_, _| Box::pin(monitoring::openapi())))
            .on_both_listeners()
            .doc(to("Get this description").gives_content(Content::AnyJson)),
        Route::new(Method::GET, path::STATS, Tenant, handler(|call| Box::pin(stats::own(call))))
            .brief()
            .query(&[MINUTES])
            .doc(to("Get the caller's statistics").gives::<OwnStats>()),
        Route::new(Method::GET, path::ADMIN_STATS, Observer, handler(|call| Box::pin(stats::admin(call))))
            .query(&[MINUTES, LIMIT, KEY_UUID])
            .doc(to("Get the tenants' statistics").gives::<Stats>()),
        Route::new(Method::GET, path::ACTIVITY, Tenant, handler(|call| Box::pin(activity::own(call))))
            .query(&[ITEMS])
            .doc(to("Get the caller's slow log, commands, busiest keys, refusals and connections").gives::<Activity>()),
        Route::new(Method::GET, path::ADMIN_ACTIVITY, Observer, handler(|call| Box::pin(activity::admin(call))))
            .query(&[ITEMS, TENANT])
            .doc(to("Get the activity of one tenant or of all").gives::<Activity>().fails(&[404])),
        Route::new(Method::POST, path::CONNECTIONS_KILL, Tenant, handler(|call| Box::pin(activity::kill_own(call))))
            .doc(to("Close connections of the caller").takes::<KillConnections>().gives::<Killed>()),
        Route::new(
            Method::POST,
            path::ADMIN_CONNECTIONS_KILL,
            Admin,
            handler(|call| Box::pin(activity::kill_any(call))),
        )
        .doc(to("Close connections of any tenant").takes::<KillConnections>().gives::<Killed>()),
        Route::new(Method::GET, path::ADMIN_USAGE, Observer, Handler::Immediate(monitoring::admin_usage)).doc(
            to("Get every tenant's usage for Prometheus").gives_content(Content::Text("application/openmetrics-text")),
        ),
        Route::new(Method::GET, path::ADMIN_OPS, Observer, Handler::Immediate(|call| Ok(monitoring::admin_ops(call))))
            .doc(to("Get the node's operations per second").gives::<response::Ops>()),
    ]
}

const METRICS: &str = "Get the metrics for Prometheus\n\nOnly a request with an operator's key or the root key gets those of single tenants.";

const MINUTES: Parameter =
    parameter("minutes", UpTo(MINUTES_MAX as u64), "How many minutes to cover. The default is 60");
const LIMIT: Parameter = parameter("limit", UpTo(TENANTS_MAX as u64), "The most tenants to return. The default is 100")
    .with_id("stats_limit");
const ITEMS: Parameter =
    parameter("limit", UpTo(ITEMS_MAX as u64), "The most items of each list but the commands. The default is 100")
        .with_id("activity_limit");
const TENANT: Parameter = parameter(
    "key_uuid",
    Pattern("^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$"),
    "The id of an API key. The default is all tenants",
)
.with_id("activity_key_uuid");
const KEY_UUID: Parameter = parameter(
    "key_uuid",
    Pattern("^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}(,[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}){0,99}$"),
    "Up to 100 ids of API keys, separated by commas. They are returned with each minute",
);
