//! Logs and counts each request exactly once, whatever its outcome.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use api::code::{Code, Reason};
use axum::{http::request::Parts, response::Response};
use hyper::body::Body as _;
use service::{Class, admission::callers::KnownCaller, stats::Refusal};
use state::ids::ApiKeyId;

use crate::{
    App,
    audit::Audit,
    path::Path,
    request::{body::Payload, id::RequestId},
    routes::standard_method,
};

/// The log target of request events. Operators filter by it in `log_level`.
const TARGET: &str = "server::http::layers";

/// The status that is logged and counted when a client disconnects before the response. The request may still have
/// taken effect.
const ABANDONED_STATUS: u16 = 499;

/// The log event of one request. It holds no query, body or headers, except the request and trace ids and the names of
/// ignored fields. If it is dropped before it is recorded, it logs that the client has disconnected.
pub(crate) struct RequestEvent<'a> {
    app: &'a App,
    id: &'a RequestId,
    class: Class,
    path: Option<&'a Path>,
    parts: &'a Parts,
    /// The caller, once it is authenticated.
    caller: Option<Arc<KnownCaller>>,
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
        Self { app, id, class, path, parts, caller: None, audit: None, start, answered: false }
    }

    pub(crate) fn note_caller(&mut self, known: &Arc<KnownCaller>) {
        self.caller = Some(known.clone());
        if let Some(audit) = &mut self.audit {
            audit.note_caller(known);
        }
    }

    fn caller_id(&self) -> Option<ApiKeyId> {
        self.caller.as_ref().map(|known| known.caller.id)
    }

    /// Counts a data request in its tenant's statistics.
    fn count_for_tenant(&self, code: Option<Reason>, took: Duration, body_bytes: u64, bytes_out: Option<u64>) {
        let Some(known) = self.caller.as_ref().filter(|_| self.class != Class::System) else { return };
        let is_counted =
            |code| matches!(code, Reason::CommandFailed | Reason::Code(Code::RateLimited | Code::Forbidden));
        if self.path.is_some_and(Path::takes_commands) && code.is_none_or(is_counted) {
            return;
        }
        let bytes_in = body_bytes + self.parts.uri.query().map_or(0, str::len) as u64;
        known.meter.count_requests(1, took, bytes_in, bytes_out.unwrap_or(0));
        if let Some(refusal) = code.and_then(refusal) {
            known.count_refusal(refusal);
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
        let code = response.extensions().get::<Reason>().copied();
        let took = self.start.elapsed();
        self.app.service.metrics.observe_request(self.class, status.as_u16(), code, took);
        let (bytes_in, bytes_out) = (payload.bytes_read(), response.body().size_hint().exact());
        self.count_for_tenant(code, took, bytes_in, bytes_out);
        let code = code.map(Reason::as_str);
        let method = standard_method(&self.parts.method).unwrap_or("other");
        let route = self.path.map_or("unknown", Path::text);
        let ignored_fields = payload.ignored().and_then(|ignored| ignored.loggable());
        let ignored_fields = ignored_fields.as_deref();
        let duration_us = micros(took);
        let caller = self.caller.as_ref().map(|known| tracing::field::display(&known.caller.id));
        let status = status.as_u16();
        self.record_audit(route, status);
        if status == 500 {
            tracing::error!(
                target: TARGET,
                method, route, status, code, bytes_in, bytes_out, duration_us, caller, ignored_fields,
                request_id = self.id.text(), traceparent = self.id.traceparent(), "request"
            );
        } else {
            tracing::info!(
                target: TARGET,
                method, route, status, code, bytes_in, bytes_out, duration_us, caller, ignored_fields,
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
        self.count_for_tenant(None, took, 0, None);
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
fn refusal(code: Reason) -> Option<Refusal> {
    Some(match (code, code.status()) {
        (Reason::Code(Code::DiskQuotaExceeded | Code::MemoryQuotaExceeded), _) => Refusal::QuotaExceeded,
        (Reason::Code(Code::KeyTooLarge | Code::ValueTooLarge) | Reason::AnswerTooLarge, _) => Refusal::TooLarge,
        (Reason::Code(Code::Overloaded) | Reason::TooManyWatches, _) => Refusal::Overloaded,
        (Reason::Code(Code::DiskFull | Code::MemoryFull), _) => Refusal::NodeFull,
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
