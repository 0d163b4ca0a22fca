//! Error responses. Only this module maps errors to a status, a code, a message and headers.

mod describe;

use std::borrow::Cow;

use api::{code::Code, header};
use axum::{
    http::{
        HeaderMap, HeaderName, HeaderValue, StatusCode,
        header::{ACCEPT, ALLOW, RETRY_AFTER, WWW_AUTHENTICATE},
    },
    response::Response,
};
use serde::Serialize;
use state::{Fault, ids::Store, kv, moves::Absence, outcome::Rejection};

/// The value of `WWW-Authenticate`. RFC 6750, section 3, requires a parameter after the scheme.
const CHALLENGE: &str = "Bearer realm=\"insidb\"";

/// Why a connection refuses a request before it is routed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionRefusal {
    /// The bytes are not an HTTP/1 request.
    NotHttp,
    /// `Host` is missing, or given twice.
    Host,
    /// The URL is over 65,534 bytes.
    UrlTooLong,
    /// The headers are too large, or too many.
    HeadersTooLarge,
    /// The head did not arrive in time.
    HeadTooSlow,
    /// The listener has reached `connections_max`.
    TooManyConnections,
}

/// Why a request was not served.
#[derive(Debug)]
pub(crate) enum Error {
    /// The connection refuses the request.
    Connection(ConnectionRefusal),
    /// The body is not JSON, or does not have the shape that the route requires.
    MalformedBody(Cow<'static, str>),
    /// A parameter or field is missing, given twice, or invalid.
    Invalid(Cow<'static, str>),
    /// The key is empty, or the key or value is too large.
    Bound(kv::Invalid),
    /// An alias tries to create another alias.
    AliasCannotCreate,
    /// There is no such alias.
    AliasNotFound,
    /// The request has no valid API key. The message never contains the key.
    Unauthorized(&'static str),
    /// The API key is valid but lacks the permission. The message says which.
    Forbidden(&'static str),
    /// The listener has no such path. The message comes from [`explain`](crate::routes::unknown::explain).
    RouteNotFound(String),
    /// The path does not support the method. Holds the value of the `Allow` header.
    MethodNotAllowed(String),
    /// The method is not defined by any HTTP standard.
    MethodUnknown,
    /// The body did not arrive in time.
    BodyTimeout,
    /// The body has a `Content-Encoding`, or a transfer coding other than `chunked`.
    EncodedBody,
    /// The readiness check fails because the node is shutting down.
    Draining,
    /// A handler panicked: a bug.
    Panicked,
    /// The requested values exceed the size limit of one response.
    AnswerTooLarge,
    /// `If-Match` or `If-None-Match` does not hold.
    PreconditionFailed,
    /// The value is not UTF-8, and the route can return only text.
    NotText,
    /// The API key has this many open watches on the node, which is `watches_max`.
    TooManyWatches(usize),
    /// A Redis command has replied with this error.
    Command(String),
    /// A Redis command is not permitted, as this reply says.
    CommandForbidden(String),
    /// A step does not fit the state of the tenant's move. The message says why.
    MoveConflict(String),
    /// The history cannot yield a restore. The message says why.
    RestoreRefused(String),
    /// One write of a batch was refused. Holds its index, from 0, and the reason.
    OfWrite(u32, Box<Self>),
    /// An error from the service layer.
    Service(service::Error),
}

/// The form of an error's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// One line of text.
    Text,
    /// A problem document.
    Problem,
    /// A problem document that repeats its detail as `error`, where clients of Upstash's interface look for it.
    Command,
}

impl Form {
    /// The form that a request's headers ask for.
    pub(crate) fn accepted_by(request: &HeaderMap) -> Self {
        if wants_problem(request) { Self::Problem } else { Self::Text }
    }
}

/// The code and message of an error response.
#[derive(Debug)]
pub(crate) struct Described {
    /// The stable error code, which determines the HTTP status.
    pub(crate) code: Code,
    /// A one-line message.
    pub text: Cow<'static, str>,
}

impl Described {
    fn new(code: Code, text: impl Into<Cow<'static, str>>) -> Self {
        Self { code, text: text.into() }
    }
}

impl From<service::Error> for Error {
    fn from(error: service::Error) -> Self {
        Self::Service(error)
    }
}

impl From<Fault> for Error {
    fn from(fault: Fault) -> Self {
        service::Error::from(fault).into()
    }
}

impl From<kv::Invalid> for Error {
    fn from(error: kv::Invalid) -> Self {
        Self::Bound(error)
    }
}

impl Error {
    /// A 400 for an invalid parameter or field. The message must not contain the client's input.
    pub(crate) fn invalid(text: impl Into<Cow<'static, str>>) -> Self {
        Self::Invalid(text.into())
    }

    /// 400 for a field that the body lacks.
    pub(crate) fn missing_field(name: &str) -> Self {
        Self::invalid(format!("Field `{name}` is missing"))
    }

    /// Attributes the error to the write with index `at` in a batch.
    pub(crate) fn of_write(self, at: u32) -> Self {
        Self::OfWrite(at, Box::new(self))
    }

    /// Builds the response.
    pub(crate) fn respond(&self, form: Form, sizes: commands::Sizes) -> Response {
        let Described { code, text } = self.describe();
        let status = self.status(code);
        let max_value_size = match code {
            Code::KeyTooLarge => Some(sizes.key_bytes_max),
            Code::ValueTooLarge => Some(sizes.value_bytes_max),
            _ => None,
        };
        let (content_type, body) = if form != Form::Text {
            ("application/problem+json", problem(code, status, &text, max_value_size, form))
        } else {
            ("text/plain; charset=utf-8", text.into_owned().into_bytes())
        };
        let mut response = crate::typed::typed(body, content_type);
        *response.status_mut() = status;
        response.extensions_mut().insert(code);
        self.add_headers(code, response.headers_mut());
        if let Some(bytes) = max_value_size {
            response.headers_mut().insert(HeaderName::from_static(header::MAX_VALUE_SIZE), bytes.into());
        }
        response
    }

    /// The code determines the status, with one exception: an unknown method gets 501, although it shares its code with
    /// 405.
    fn status(&self, code: Code) -> StatusCode {
        match self {
            Self::MethodUnknown => StatusCode::NOT_IMPLEMENTED,
            _ => StatusCode::from_u16(code.status()).expect("every code's status is a valid one"),
        }
    }

    fn add_headers(&self, code: Code, headers: &mut HeaderMap) {
        if code == Code::Unauthorized {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static(CHALLENGE));
        }
        if proves_nothing_done(code) {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        match self {
            Self::MethodNotAllowed(allowed) => {
                let allowed = HeaderValue::from_str(allowed).expect("method names are visible ASCII");
                headers.insert(ALLOW, allowed);
            }
            Self::OfWrite(at, error) => {
                headers.insert(HeaderName::from_static(header::FAILED_WRITE), (*at).into());
                error.add_headers(code, headers);
            }
            Self::Service(service::Error::RateLimited(limited) | service::Error::AddressRateLimited(limited)) => {
                headers.insert(RETRY_AFTER, limited.retry_after_s.into());
                headers.insert(HeaderName::from_static(header::RATE_LIMIT), limited.per_second.into());
                headers.insert(HeaderName::from_static(header::RATE_BURST), limited.per_second.into());
            }
            Self::Service(service::Error::Refused { rejection, store, revision }) => {
                if let Some(revision) = *revision {
                    headers.insert(HeaderName::from_static(header::REVISION), revision.into());
                }
                add_quota(rejection, *store, headers);
            }
            Self::Service(service::Error::Absent(Absence::Moved(urls))) => {
                if let Ok(urls) = HeaderValue::from_str(&urls.join(",")) {
                    headers.insert(HeaderName::from_static(header::MOVED_TO), urls);
                }
            }
            _ => {}
        }
    }
}

/// Whether the error is temporary and the request certainly had no effect. Only such responses and those of a rate
/// limit get `Retry-After`, because many HTTP libraries retry automatically when they see it, even writes.
fn proves_nothing_done(code: Code) -> bool {
    use Code::{DiskFull, MemoryFull, NoLeader, NoQuorum, Overloaded, UpgradeUnfinished};
    matches!(code, NoLeader | NoQuorum | Overloaded | DiskFull | MemoryFull | UpgradeUnfinished)
}

fn add_quota(rejection: &Rejection, store: Store, headers: &mut HeaderMap) {
    if let Rejection::QuotaExceeded { used_bytes, quota_bytes } = rejection {
        let (used, quota) = match store {
            Store::Values => (header::CURRENT_DISK_USAGE, header::DISK_USAGE_LIMIT),
            Store::Cache => (header::CURRENT_MEMORY_USAGE, header::MEMORY_USAGE_LIMIT),
        };
        headers.insert(HeaderName::from_static(used), (*used_bytes).into());
        headers.insert(HeaderName::from_static(quota), (*quota_bytes).into());
    }
}

/// Encodes an [`api::response::Problem`], extended by `max_value_size` and `error`.
fn problem(code: Code, status: StatusCode, detail: &str, max_value_size: Option<usize>, form: Form) -> Vec<u8> {
    #[derive(Serialize)]
    struct Problem<'a> {
        r#type: &'a str,
        title: &'a str,
        status: u16,
        detail: &'a str,
        code: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        max_value_size: Option<usize>,
        #[serde(skip_serializing_if = "Option::is_none")]
        error: Option<&'a str>,
    }
    let error = (form == Form::Command).then_some(detail);
    let title = status.canonical_reason().unwrap_or_default();
    let problem = Problem {
        r#type: "about:blank",
        title,
        status: status.as_u16(),
        detail,
        code: code.as_str(),
        max_value_size,
        error,
    };
    serde_json::to_vec(&problem).expect("a struct of text and numbers always serializes")
}

/// Whether `Accept` names JSON; a mere `*/*` does not.
fn wants_problem(request: &HeaderMap) -> bool {
    request.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok()).flat_map(|value| value.split(',')).any(
        |range| {
            let media_type = range.split(';').next().unwrap_or_default().trim();
            ["application/json", "application/problem+json"].iter().any(|json| media_type.eq_ignore_ascii_case(json))
        },
    )
}

#[cfg(test)]
mod tests {
    use axum::http::header::CONTENT_TYPE;

    use super::*;

    fn refused(rejection: Rejection, store: Store) -> Error {
        Error::Service(service::Error::Refused { rejection, store, revision: Some(7) })
    }

    /// One line per error: status, code, text, and the headers that come with it.
    #[test]
    fn the_table() {
        let limited = node::rate_limit::Limited { per_second: 25, retry_after_s: 1 };
        let quota = Rejection::QuotaExceeded { used_bytes: 9, quota_bytes: 10 };
        let errors = [
            Error::Connection(ConnectionRefusal::Host),
            Error::Connection(ConnectionRefusal::HeadTooSlow),
            Error::Connection(ConnectionRefusal::TooManyConnections),
            Error::MalformedBody("The body is not JSON".into()),
            Error::invalid("Parameter `key` is missing"),
            kv::Invalid::EmptyKey.into(),
            kv::Invalid::KeyTooLarge.into(),
            kv::Invalid::ValueTooLarge.into(),
            refused(quota, Store::Values),
            refused(quota, Store::Cache),
            refused(Rejection::NotAnInteger, Store::Values),
            Error::Unauthorized("Give an API key"),
            Error::Forbidden("No"),
            Error::RouteNotFound("There is no such route".to_owned()),
            Error::MethodNotAllowed("GET, HEAD".to_owned()),
            Error::MethodUnknown,
            Error::EncodedBody,
            refused(Rejection::KeyExists, Store::Cache),
            service::Error::RateLimited(limited).into(),
            service::Error::Redirect("http://127.0.0.1:9".to_owned()).into(),
            service::Error::NoLeader.into(),
            service::Error::OutcomeUnknown.into(),
            service::Error::Internal("the reason".to_owned()).into(),
        ];
        let expected = "\
400 malformed_request Send the Host header, and send it once
408 head_timeout The request did not arrive in time
503 overloaded The node has too many connections; try again shortly retry-after=1
400 malformed_body The body is not JSON
400 invalid_parameter Parameter `key` is missing
400 key_empty Key is empty
400 key_too_large Key is too large x-insidb-max-value-size=100
400 value_too_large Value is too large x-insidb-max-value-size=100
400 disk_quota_exceeded Disk usage limit exceeded x-insidb-revision=7 x-current-disk-usage=9 x-disk-usage-limit=10
400 memory_quota_exceeded Memory usage limit exceeded x-insidb-revision=7 x-current-memory-usage=9 x-memory-usage-limit=10
400 not_an_integer The stored value is not an integer x-insidb-revision=7
401 unauthorized Give an API key www-authenticate=Bearer realm=\"insidb\"
403 forbidden No
404 route_not_found There is no such route
405 method_not_allowed This route takes GET, HEAD allow=GET, HEAD
501 method_not_allowed There is no such method in HTTP
415 encoded_body Send the body without a Content-Encoding
409 key_exists Key already exists x-insidb-revision=7
429 rate_limited Rate limit exceeded retry-after=1 x-ratelimit-limit=25 x-ratelimit-burst=25
307 leader_elsewhere Another node is the leader; nothing was done, send the write to the URL in Location
503 no_leader No leader is known; nothing was done, try again shortly retry-after=1
503 outcome_unknown The outcome is unknown: the write may or may not have been done; read before writing again
500 internal Internal error: the node's log has the reason
";
        let mut table = String::new();
        for error in errors {
            let response = error.respond(Form::Text, commands::Sizes { key_bytes_max: 100, value_bytes_max: 100 });
            let Described { code, text } = error.describe();
            assert_eq!(response.headers()[CONTENT_TYPE], "text/plain; charset=utf-8");
            table += &format!("{} {code} {text}", response.status().as_u16());
            for (name, value) in response.headers().iter().filter(|(name, _)| *name != CONTENT_TYPE) {
                table += &format!(" {name}={}", value.to_str().unwrap());
            }
            table.push('\n');
        }
        assert_eq!(table, expected);
    }

    #[test]
    fn accept_chooses_the_form() {
        for (accept, problem) in [
            ("*/*", false),
            ("text/plain", false),
            ("application/json", true),
            ("text/html, Application/Problem+JSON;q=0.9", true),
            ("application/jsonp", false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT, HeaderValue::from_static(accept));
            assert_eq!(wants_problem(&headers), problem, "{accept}");
        }
    }
}
