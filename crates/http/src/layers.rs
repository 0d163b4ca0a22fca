//! The steps that every request goes through.
//!
//! 1. The request gets an id, and a slot among the requests in flight (or 503). Operators have a separate pool of
//!    slots. Health checks and metrics need none.
//! 2. The client's address must be permitted (403) and within its rate limit (429). Health checks on the public
//!    listener skip this step. A browser's preflight is answered here, and takes no token.
//! 3. The routing table must have the path (404) and the method (405, or 501 for a method that HTTP does not define).
//! 4. The API key must be valid and authorized (401, 403). Its tenant must be within its share of the slots and
//!    connections (503), waits for its share of the processors, and on a data route must be within its rate limit (429).
//!    Up to here, the body is not read and no Raft group is contacted.
//! 5. The route must take the URL's parameters, and for a change also its conditional headers and its body (400). Then the
//!    handler runs. A panic in it becomes a 500.
//! 6. A small unread rest of the body is drained, the common headers are added, and the request is logged and counted.
//!
//! A request that the connection has refused gets only its id and step 6, so its response has the usual headers and log
//! event.

mod request_log;

use std::{
    future::ready,
    panic::AssertUnwindSafe,
    time::{Duration, Instant},
};

use api::header;
use axum::{
    body::Body,
    extract::Request,
    http::{
        HeaderMap, HeaderName, HeaderValue, Method,
        header::{CACHE_CONTROL, CONNECTION, CONTENT_LENGTH, LOCATION},
        request::Parts,
    },
    response::Response,
};
use fair::Turn;
use futures_util::{FutureExt, future::Either};
use hyper::body::Body as _;
use service::{
    Class,
    admission::{
        addresses::{Client, Networks},
        callers::Kind,
    },
    ledger::{Reservation, Resource},
};
use state::databases::Database;
use state::{api_keys::Role, moves::Absence};

use crate::{
    App, Call, KnownCall,
    audit::Audit,
    console,
    declaration::{Permission, Route},
    error::{ConnectionRefusal, Error, Form},
    handlers::monitoring,
    layers::request_log::RequestEvent,
    origin::Origin,
    path::Path,
    request::{authorization::presented, body::Payload, headers, id::RequestId, parameters},
    routes::{Listener, standard_method, unknown},
};

static REQUEST_ID: HeaderName = HeaderName::from_static(header::REQUEST_ID);
static CACHE_GENERATION: HeaderName = HeaderName::from_static(header::CACHE_GENERATION);

/// A request's connection, or the reason why the connection refuses the request.
pub(crate) type Admission<'a> = Result<&'a Origin, ConnectionRefusal>;

/// A request's route, and the numbered database that its path names.
pub(crate) type Found<'a> = Option<(&'a Path, Option<Database>)>;

/// How long a brief request waits for its tenant's share of the processors.
const BRIEF_WAIT_MAX: Duration = Duration::from_millis(100);

/// Handles one request, from admission to its log event.
pub(crate) async fn answer(
    app: &App,
    listener: Listener,
    found: Found<'_>,
    admission: Admission<'_>,
    request: Request<Body>,
) -> Response {
    let path = found.map(|(path, _)| path);
    let start = Instant::now();
    let (parts, body) = request.into_parts();
    let id = app.request_ids.of(&parts.headers);
    let mut payload = Payload::new(&parts.headers, body, &app.service.in_flight.body_bytes);
    payload.database = found.and_then(|(_, database)| database);
    let class = path.map_or(Class::System, Path::class);
    let mut event = RequestEvent::begin(app, &id, path, &parts, start);

    let answered = match admission {
        Ok(origin) => {
            catch_panic(admit_and_operate(app, listener, path, origin, &parts, &mut payload, &mut event)).await
        }
        Err(refusal) => Err(Error::Connection(refusal)),
    };
    let answered = outlast_freeze(app, answered, &parts).await;
    let mut response = answered.unwrap_or_else(|error| {
        event.note_error(&error, &payload);
        refuse(app, &error, path, (&parts, &payload))
    });
    if !payload.settle().await {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    app.cors_origins.add_headers(listener, &parts.headers, response.headers_mut());
    finish(app, class, &id, &parts.method, &mut response);
    event.record(&payload, &response);
    response
}

/// Turns a panic into an error, so that a bug fails only its own request. This is not an `async fn`, which would store
/// `handling` twice: as an argument, and as the awaited future.
fn catch_panic(
    handling: impl Future<Output = Result<Response, Error>>,
) -> impl Future<Output = Result<Response, Error>> {
    AssertUnwindSafe(handling).catch_unwind().map(|handled| handled.unwrap_or(Err(Error::Panicked)))
}

/// Runs steps 1 to 5 of the module's description.
async fn admit_and_operate<'a>(
    app: &App,
    listener: Listener,
    path: Option<&Path>,
    origin: &'a Origin,
    parts: &Parts,
    payload: &mut Payload,
    event: &mut RequestEvent<'a>,
) -> Result<Response, Error> {
    // Health checks and metrics take no slot, since they must work on an overloaded node.
    let mut slot = match path {
        Some(path) if path.is_probe() && !path.is_private() => {
            let Some(serve) = path.route(&parts.method).and_then(|route| route.handler.as_open()) else {
                let preflight = app.cors_origins.preflight(listener, parts);
                return preflight.unwrap_or_else(|| Err(no_row(listener, Some(path), parts)));
            };
            return Ok(serve(app, &parts.headers).await.unwrap_or_else(|_| monitoring::unavailable()));
        }
        Some(path) if path.is_probe() => None,
        Some(path) if path.is_private() => Some(Reservation::new(&app.service.in_flight.operator_slots, None)),
        Some(_) | None => Some(Reservation::new(&app.service.in_flight.slots, None)),
    };
    if let Some(slot) = &mut slot {
        slot.add(1)?;
    }
    let client = {
        let networks = app.service.addresses.networks();
        let client = client_of(&networks, origin, &parts.headers);
        networks.admit(client)?;
        client
    };
    if let Some(answered) = app.cors_origins.preflight(listener, parts) {
        return answered;
    }
    let class = path.map_or(Class::System, Path::class);
    app.service.addresses.take(client, class)?;
    let Some(route) = path.and_then(|path| path.route(&parts.method)) else {
        let redirect = console::redirect(parts).filter(|_| app.has_console(listener));
        return redirect.ok_or_else(|| no_row(listener, path, parts));
    };
    if let Some(serve) = route.handler.as_open() {
        return serve(app, &parts.headers).await;
    }
    event.audit = Audit::begin(route.audited, listener, client);
    let key = presented(&parts.headers)?;
    if route.handler.takes_commands() && app.service.callers.check_lease().is_err() {
        Box::pin(app.service.callers.await_lease(key)).await;
    }
    let known = if route.needs_lease {
        app.service.callers.authenticate(key)
    } else {
        app.service.callers.authenticate_without_lease(key)
    };
    let known = known.map_err(|error| refuse_key(app, (listener, parts), client, error))?;
    event.note_caller(&known, route, (origin, client));
    authorize(route.permission, known.kind)?;
    payload.admit(&known)?;
    if let (Some(slot), Some(scope_in_flight)) = (&mut slot, known.scope_in_flight()) {
        slot.charge_to(scope_in_flight.clone())?;
        payload.charge_to(scope_in_flight.clone())?;
    }
    if listener == Listener::Public {
        origin.seat(&app.service.in_flight, &known, (route.name, &parts.headers))?;
        // A slowed tenant can still read what it costs. Any other request may wait once more, for its reply.
        let wait_max = if route.is_brief { BRIEF_WAIT_MAX } else { app.service.bounds.request_time_max / 2 };
        fair::work_for(&known.meter.share, wait_max).await;
        if !fair::may_begin(if route.is_brief { Turn::Brief } else { Turn::Overdue }) {
            return Err(service::Error::Exhausted(Resource::ProcessorTime).into());
        }
    }
    if let Some(query) = parts.uri.query() {
        parameters::check(query, &route.query_names, route.allows_foreign_parameters)?;
    }
    if route.changes {
        headers::check(&parts.headers, &route.header_names)?;
        if route.description.body.is_none() && payload.is_pending() {
            Box::pin(payload.read_nothing(app.body_bounds)).await.map_err(|error| route.refuse_fields(error))?;
        }
    }
    let call = Call {
        app,
        uri: &parts.uri,
        headers: &parts.headers,
        origin,
        client: &client,
        payload,
        audit: event.audit.as_deref_mut(),
    };
    operate_within_rate(route, KnownCall { call, known }).await
}

pub(crate) fn client_of(networks: &Networks, origin: &Origin, headers: &HeaderMap) -> Client {
    networks.client(origin.peer, || headers.get_all("x-forwarded-for").iter().map(HeaderValue::as_bytes))
}

/// Marks a request whose API key may be a password that the node cannot check now.
#[derive(Clone)]
pub(crate) enum Unverified {
    Overloaded,
    Pending,
}

fn refuse_key(app: &App, (listener, parts): (Listener, &Parts), client: Client, error: service::Error) -> Error {
    match parts.extensions.get() {
        Some(Unverified::Overloaded) => return service::Error::Overloaded.into(),
        Some(Unverified::Pending) => return service::Error::NoLeader.into(),
        None => {}
    }
    if !matches!(error, service::Error::Unauthorized) || listener != Listener::Public {
        return error.into();
    }
    app.service.log_invalid_key(client, "http");
    app.service.callers.lockout(client).map_or(error.into(), Error::Unauthorized)
}

/// Takes a rate limit token and runs the handler. This is not an `async fn`, since a second `await` would enlarge the
/// future of every request.
fn operate_within_rate<'a>(
    route: &'a Route,
    call: KnownCall<'a>,
) -> impl Future<Output = Result<Response, Error>> + use<'a> {
    let env = &*call.call.app.service.env;
    // The executor of Redis commands takes a token for each command.
    let needs_token = route.class != Class::System && !route.handler.takes_commands();
    if !needs_token || call.call.app.service.callers.take_token(&call.known).is_ok() {
        return Either::Left(route.handler.call(call));
    }
    Either::Right(Box::pin(async move {
        let taken = call.known.await_token(env).await;
        fair::edit_lap(|lap| lap.explain_idle(0, u64::MAX));
        call.known.meter.note_wait(fair::Wait::RateLimit, std::time::Duration::MAX);
        taken?;
        route.handler.call(call).await
    }))
}

/// The error for a request that matches no route.
fn no_row(listener: Listener, path: Option<&Path>, parts: &Parts) -> Error {
    if standard_method(&parts.method).is_none() {
        return Error::MethodUnknown;
    }
    match path {
        Some(path) => Error::MethodNotAllowed(path.allow()),
        None => Error::RouteNotFound(unknown::explain(listener, parts.uri.path())),
    }
}

/// Checks that a caller of this kind has a route's permission.
fn authorize(permission: Permission, kind: Kind) -> Result<(), Error> {
    match (permission, kind) {
        (Permission::Open | Permission::AnyKey, _)
        | (_, Kind::Root)
        | (Permission::Tenant, Kind::Tenant)
        | (Permission::Observer, Kind::Operator(_))
        | (Permission::Admin, Kind::Operator(Role::Admin)) => Ok(()),
        (Permission::Tenant, Kind::Operator(_)) => {
            Err(Error::Forbidden("An operator's key cannot read or write data: use a tenant's API key"))
        }
        (Permission::Admin, Kind::Operator(Role::Observer)) => {
            Err(Error::Forbidden("An observer's key is read-only: use an admin's key or the root key"))
        }
        (Permission::Root, Kind::Operator(_)) => Err(Error::Forbidden("This route requires the root key")),
        (Permission::Observer | Permission::Admin | Permission::Root, Kind::Tenant) => {
            Err(Error::Unauthorized("This route requires the root key or an operator's key"))
        }
    }
}

/// Delays the refusal of a request that may have met the freeze of a move. This is not an `async fn`, which would
/// enlarge the future of every request.
fn outlast_freeze<'a>(
    app: &'a App,
    answered: Result<Response, Error>,
    parts: &'a Parts,
) -> impl Future<Output = Result<Response, Error>> {
    match answered {
        Err(Error::Service(mut error @ (service::Error::Absent(Absence::Frozen) | service::Error::Fenced))) => {
            Either::Right(Box::pin(async move {
                app.service.callers.await_move(presented(&parts.headers).unwrap_or_default(), &mut error).await;
                Err(error.into())
            }))
        }
        answered => Either::Left(ready(answered)),
    }
}

/// Builds the response for an error. The cause of an internal error goes only to the log.
fn refuse(app: &App, error: &Error, path: Option<&Path>, (parts, payload): (&Parts, &Payload)) -> Response {
    if let Error::Service(service::Error::Internal(reason)) = error {
        tracing::error!(reason, "request failed");
    }
    let form = if path.is_some_and(Path::takes_commands) { Form::Command } else { Form::accepted_by(&parts.headers) };
    let mut response = error.respond(form, payload.sizes(&app.service));
    if let Error::Service(service::Error::Redirect(base)) = error {
        let rest = parts.uri.path_and_query().map_or("/", |rest| rest.as_str());
        // If the leader's URL is not a valid header value, the 307 has no `Location`.
        if let Ok(url) = HeaderValue::from_str(&format!("{}{rest}", base.trim_end_matches('/'))) {
            response.headers_mut().insert(LOCATION, url);
        }
    }
    response
}

/// Adds the common headers. Every response is `no-store`, whatever its handler has set: a cache finds a response by its
/// URL, and URLs and entity tags are equal across tenants. `Vary` would not help, since a cache may offer the tag of
/// another variant (RFC 9111, section 4.3.1).
fn finish(app: &App, class: Class, id: &RequestId, method: &Method, response: &mut Response) {
    response.headers_mut().insert(REQUEST_ID.clone(), id.header());
    response.headers_mut().insert(CACHE_CONTROL, const { HeaderValue::from_static("no-store") });
    if class == Class::Cache
        && !response.headers().contains_key(header::CACHE_GENERATION)
        && let Some(cache) = app.service.cache()
    {
        response.headers_mut().insert(CACHE_GENERATION.clone(), cache.generation.into());
    }
    if *method == Method::HEAD {
        if let Some(bytes) = response.body().size_hint().exact() {
            response.headers_mut().insert(CONTENT_LENGTH, bytes.into());
        }
        *response.body_mut() = Body::empty();
    }
}

#[cfg(test)]
mod tests {
    use api::code::Code;

    use super::*;

    fn future_bytes<'a, F: Future>(_: fn(&'a App, Listener, Found<'a>, Admission<'a>, Request<Body>) -> F) -> usize {
        size_of::<F>()
    }

    #[test]
    fn the_future_of_a_request_stays_small() {
        let bytes = future_bytes(answer);
        assert!(bytes <= 1_500, "{bytes}: box the part that has grown, see `Handler`");
    }

    #[tokio::test]
    async fn a_panic_is_an_internal_error() {
        let panicking = catch_panic(async { panic!("the reason is for the log alone") }).await;
        let answer =
            panicking.unwrap_err().respond(Form::Text, commands::Sizes { key_bytes_max: 1, value_bytes_max: 1 });
        assert_eq!((answer.status().as_u16(), answer.extensions().get::<Code>()), (500, Some(&Code::Internal)));
        let refused = catch_panic(async { Err(Error::Draining) }).await;
        assert!(matches!(refused, Err(Error::Draining)));
        assert_eq!(catch_panic(async { Ok(Response::default()) }).await.unwrap().status().as_u16(), 200);
    }
}
