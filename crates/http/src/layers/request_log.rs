//! Logs and counts each request exactly once, whatever its outcome.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use api::code::Code;
use axum::{http::request::Parts, response::Response};
use hyper::body::Body as _;
use service::{
    Class,
    admission::{addresses::Client, callers::KnownCaller},
    journal::{self, Calls, Excerpt},
    stats::Refusal,
};
use state::ids::{ApiKeyId, Store};

use crate::{
    App,
    audit::Audit,
    declaration::Route,
    error::Error,
    origin::Origin,
    path::Path,
    request::{body::Payload, id::RequestId, query::Query},
    routes::standard_method,
};

/// The log target of request events. Operators filter by it in `log_level`.
const TARGET: &str = "server::http::layers";

/// The status that is logged and counted when a client disconnects before the response. The request may still have
/// taken effect.
const ABANDONED_STATUS: u16 = 499;

/// The log event of one request. It holds no query, body or headers, except the request and trace ids.
/// If it is dropped before it is recorded, it logs that the client has disconnected.
pub(crate) struct RequestEvent<'a> {
    app: &'a App,
    id: &'a RequestId,
    class: Class,
    path: Option<&'a Path>,
    parts: &'a Parts,
    /// The caller, once it is authenticated.
    caller: Option<Arc<KnownCaller>>,
    /// The route's name, the connection and the client's address, which are known together with the caller.
    command: &'static str,
    origin: Option<&'a Origin>,
    client: Client,
    takes_commands: bool,
    /// The request's audit record, if its route is audited.
    pub(crate) audit: Option<Box<Audit>>,
    start: Instant,
    answered: bool,
}

impl<'a> RequestEvent<'a> {
    /// Starts the event of a request that arrived at `start`.
    pub(crate) fn begin(
        app: &'a App,
        id: &'a RequestId,
        path: Option<&'a Path>,
        parts: &'a Parts,
        start: Instant,
    ) -> Self {
        let class = path.map_or(Class::System, Path::class);
        Self {
            app,
            id,
            class,
            path,
            parts,
            caller: None,
            command: "",
            origin: None,
            client: Client::Unnamed,
            takes_commands: false,
            audit: None,
            start,
            answered: false,
        }
    }

    pub(crate) fn note_caller(
        &mut self,
        known: &Arc<KnownCaller>,
        route: &Route,
        (origin, client): (&'a Origin, Client),
    ) {
        (self.command, self.origin, self.client) = (route.name, Some(origin), client);
        self.takes_commands = route.handler.takes_commands();
        self.caller = Some(known.clone());
        if let Some(audit) = &mut self.audit {
            audit.note_caller(known);
        }
    }

    fn caller_id(&self) -> Option<ApiKeyId> {
        self.caller.as_ref().map(|known| known.caller.id)
    }

    /// The tenant, if this is a data request that the executor of Redis commands has not counted.
    #[inline]
    fn tenant(&self, code: Option<Code>) -> Option<&KnownCaller> {
        let is_counted = |code| matches!(code, Code::CommandFailed | Code::RateLimited | Code::Forbidden);
        let is_other = self.class == Class::System || (self.takes_commands && code.is_none_or(is_counted));
        if is_other { None } else { self.caller.as_deref() }
    }

    fn count(&self, known: &KnownCaller, took: Duration, body_bytes: u64, bytes_out: Option<u64>) {
        let bytes_in = body_bytes + self.parts.uri.query().map_or(0, str::len) as u64;
        known.meter.count_requests(1, took, bytes_in, bytes_out.unwrap_or(0));
    }

    fn add_to_journal(&self, known: &KnownCaller, payload: &Payload, lap: fair::Lap) {
        let (service, calls) = (&self.app.service, Calls::of(1, lap));
        let store = if self.class == Class::Cache { Store::Cache } else { Store::Values };
        known.journal.count(self.command, calls);
        if calls.total_ns >= service.slow_ns {
            service.add_slow((known, store), self.command, (lap, 1), self.excerpt(payload));
        }
        if journal::is_sampled()
            && let Some(key) = self.key(payload)
        {
            known.journal.count_key(store, &key);
        }
    }

    /// Counts and records an error for the tenant, if it is a refusal.
    pub(crate) fn note_error(&self, error: &Error, payload: &Payload) {
        let described = error.describe();
        let (Some(known), Some(refusal)) = (self.tenant(Some(described.code)), refusal(described.code)) else { return };
        known.count_refusal(refusal);
        known.journal.count_error(self.command, described.code.as_str());
        let cause = (refusal.name(), &*described.text);
        known.journal.add_refusal(self.app.service.env.unix_ms(), self.command, cause, self.excerpt(payload));
    }

    /// The request's first key.
    fn key(&self, payload: &Payload) -> Option<Vec<u8>> {
        let in_body = payload.first_key.get().map(|key| key.as_bytes().to_vec());
        in_body.or_else(|| Query::parse(self.parts.uri.query()).ok()?.bytes("key").ok()?)
    }

    /// Shows the first key, or else the parameters in the URL.
    #[cold]
    fn excerpt(&self, payload: &Payload) -> Excerpt {
        let shown = self.key(payload).or_else(|| self.parts.uri.query().map(Into::into));
        Excerpt {
            address: self.client.to_string(),
            name: String::new(),
            arguments: journal::shorten_all(shown.as_slice()),
        }
    }

    fn record_audit(&self, route: &str, status: u16) {
        if let Some(audit) = &self.audit {
            audit.record(route, status, self.caller_id(), self.id.text());
        }
    }

    /// Logs and counts the request with its answer.
    pub(crate) fn record(mut self, payload: &Payload, response: &Response) {
        self.answered = true;
        let status = response.status();
        let code = response.extensions().get::<Code>().copied();
        let now = Instant::now();
        let took = now - self.start;
        self.app.service.metrics.observe_request(self.class, status.as_u16(), code, took);
        let (bytes_in, bytes_out) = (payload.bytes_read(), response.body().size_hint().exact());
        if let Some(known) = self.tenant(code) {
            self.count(known, took, bytes_in, bytes_out);
            self.add_to_journal(known, payload, fair::lap(now.into()));
        }
        if let Some(origin) = self.origin {
            let mut published = origin.connection.status();
            (published.command, published.active_at) = (self.command, now.into());
        }
        let code = code.map(Code::as_str);
        let method = standard_method(&self.parts.method).unwrap_or("other");
        let route = self.path.map_or("unknown", Path::text);
        let duration_us = micros(took);
        let caller = self.caller.as_ref().map(|known| tracing::field::display(&known.caller.id));
        let status = status.as_u16();
        self.record_audit(route, status);
        if status == 500 {
            tracing::error!(
                target: TARGET,
                method, route, status, code, bytes_in, bytes_out, duration_us, caller,
                request_id = self.id.text(), traceparent = self.id.traceparent(), "request"
            );
        } else {
            tracing::info!(
                target: TARGET,
                method, route, status, code, bytes_in, bytes_out, duration_us, caller,
                request_id = self.id.text(), traceparent = self.id.traceparent(), "request"
            );
        }
    }
}

impl Drop for RequestEvent<'_> {
    fn drop(&mut self) {
        if self.answered {
            return;
        }
        let took = self.start.elapsed();
        self.app.service.metrics.observe_request(self.class, ABANDONED_STATUS, None, took);
        if let Some(known) = self.tenant(None) {
            self.count(known, took, 0, None);
        }
        let method = standard_method(&self.parts.method).unwrap_or("other");
        let route = self.path.map_or("unknown", Path::text);
        let duration_us = micros(took);
        let caller = self.caller.as_ref().map(|known| tracing::field::display(&known.caller.id));
        let (request_id, traceparent) = (self.id.text(), self.id.traceparent());
        self.record_audit(route, ABANDONED_STATUS);
        tracing::info!(
            target: TARGET,
            method, route, status = ABANDONED_STATUS, duration_us, caller, request_id, traceparent, "request"
        );
    }
}

/// The reason under which a tenant's statistics count an error. `None` for the results of a valid request, such as a
/// missing key, and for an invalid API key.
fn refusal(code: Code) -> Option<Refusal> {
    Some(match (code, code.status()) {
        (Code::DiskQuotaExceeded | Code::MemoryQuotaExceeded, _) => Refusal::QuotaExceeded,
        (Code::KeyTooLarge | Code::ValueTooLarge | Code::AnswerTooLarge | Code::RequestTooLarge, _) => {
            Refusal::TooLarge
        }
        (Code::Overloaded | Code::TooManyWatches, _) => Refusal::Overloaded,
        (Code::DiskFull | Code::MemoryFull, _) => Refusal::NodeFull,
        (_, 307 | 401 | 404 | 409 | 412 | 421) => return None,
        (_, 403) => Refusal::Forbidden,
        (_, 429) => Refusal::RateLimited,
        (_, 500..) => Refusal::Unavailable,
        (_, _) => Refusal::Invalid,
    })
}

fn micros(took: Duration) -> u64 {
    u64::try_from(took.as_micros()).unwrap_or(u64::MAX)
}
