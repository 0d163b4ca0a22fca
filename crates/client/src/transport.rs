//! Sends calls: chooses the node, retries, and classifies connection failures.

use std::error::Error as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hyper_util::client::legacy;
use reqwest::header::{CONTENT_TYPE, HeaderMap, LOCATION};
use reqwest::{StatusCode, Url};

use crate::call::{Call, Effect, Listener};
use crate::error::{ConfigError, Error};
use crate::failures::{Failure, Failures, referral};
use crate::once::Once;
use crate::refusal::Refusal;
use crate::retry::{Policy, RateLimitWait};

/// The maximum number of redirects to the leader per try. One is not enough, because the leader may change meanwhile.
const REDIRECTS_MAX: usize = 3;

/// The longest that a stream may take.
const STREAM_TIME_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The URLs of one kind of listener, and the node to try first.
pub(crate) struct Nodes {
    urls: Vec<Url>,
    preferred: AtomicUsize,
}

impl Nodes {
    pub(crate) fn new(urls: Vec<Url>) -> Self {
        Self { urls, preferred: AtomicUsize::new(0) }
    }

    pub(crate) fn count(&self) -> usize {
        self.urls.len()
    }

    pub(crate) fn url(&self, index: usize) -> &Url {
        &self.urls[index]
    }

    /// The name of a node in messages.
    pub(crate) fn name(&self, index: usize) -> String {
        node(&self.urls[index])
    }

    /// The index of the node that answered last, or of the one after a node that has left a write unanswered.
    pub(crate) fn preferred(&self) -> usize {
        self.preferred.load(Ordering::Relaxed)
    }

    /// The index of the node that `url` points to. `None` if that node is not configured, as after a redirect.
    fn at(&self, url: &Url) -> Option<usize> {
        self.urls.iter().position(|node| node.origin() == url.origin())
    }
}

/// The HTTP client, the nodes and the retry policy.
pub(crate) struct Transport {
    pub(crate) http: reqwest::Client,
    pub(crate) public: Nodes,
    pub(crate) private: Nodes,
    /// The timeout of one try.
    pub(crate) timeout: Duration,
    pub(crate) policy: Policy,
    pub(crate) rate_limit_wait: Option<RateLimitWait>,
    pub(crate) answer_bytes_max: usize,
    pub(crate) once: Once,
}

/// A successful response with its complete body.
pub(crate) struct Success {
    pub(crate) headers: HeaderMap,
    pub(crate) body: Vec<u8>,
    /// The node that answered, for error messages.
    pub(crate) node: String,
    pub(crate) status: u16,
}

impl Transport {
    /// Sends `call` until it is answered, refused for good, or out of tries. Keeps the headers of the last refusal.
    ///
    /// A write with an idempotency key is retried even if its outcome is unknown. If the retry is refused, the first try may
    /// still be applied, so the outcome stays unknown.
    pub(crate) async fn send(&self, call: &Call, refusal: &mut HeaderMap) -> Result<Success, Error> {
        let nodes = match call.listener {
            Listener::Public if self.public.urls.is_empty() => return Err(ConfigError::NoUrl.into()),
            Listener::Private if self.private.urls.is_empty() => return Err(ConfigError::NoAdminUrl.into()),
            Listener::Public => &self.public,
            Listener::Private => &self.private,
        };
        let first = nodes.preferred();
        let mut tried = 0;
        // The most informative error so far in this round over the nodes.
        let mut round: Option<Error> = None;
        let mut waited = Duration::ZERO;
        let mut unknown: Option<Error> = None;
        let mut failures = Failures::default();
        loop {
            let index = (first + tried as usize) % nodes.urls.len();
            tried += 1;
            let mut url = call.url(&nodes.urls[index]);
            let result = self.follow(call, &mut url, refusal).await;
            let is_answered = result
                .as_ref()
                .map_or_else(|failure| failure.error.refusal().is_some_and(|refusal| refusal.status < 500), |_| true);
            if is_answered {
                nodes.preferred.store(nodes.at(&url).unwrap_or(index), Ordering::Relaxed);
            }
            let failure = match result {
                Ok(success) => return Ok(success),
                Err(Failure { error: Error::OutcomeUnknown { node, reason, refusal }, .. }) if call.once.is_some() => {
                    let again = Error::Interrupted { node: node.clone(), reason: reason.clone() };
                    unknown.get_or_insert(Error::OutcomeUnknown { node, reason, refusal });
                    again.into()
                }
                Err(failure @ Failure { error: Error::OutcomeUnknown { .. }, .. }) => {
                    // This write cannot try another node, so the next call must.
                    nodes.preferred.store((index + 1) % nodes.urls.len(), Ordering::Relaxed);
                    failure
                }
                Err(failure) => failure,
            };
            let error = failures.record(nodes.name(index), failure);
            let wait = self.rate_limit_wait.as_ref().filter(|_| !call.is_probe);
            if let Some(pause) = wait.and_then(|wait| wait.pause(waited, &error)) {
                tokio::time::sleep(pause).await;
                waited += pause;
                tried -= 1;
                continue;
            }
            // Prefer a node's response to a connection failure, because it gives a reason and a time to wait.
            let error = match (round.take(), error) {
                (Some(said), Error::Unreachable { .. }) => said,
                (Some(_) | None, error) => error,
            };
            match self.policy.pause(tried, nodes.urls.len(), &error) {
                Some(pause) if !call.is_probe => {
                    tokio::time::sleep(pause).await;
                    // A zero pause means that the same round continues.
                    round = pause.is_zero().then_some(error);
                }
                Some(_) | None => return Err(unknown.unwrap_or_else(|| failures.explain(error))),
            }
        }
    }

    /// One try, following redirects to the leader; `url` is then where it ended. The key goes along, also to a node
    /// that was not configured, but never from https to http.
    async fn follow(&self, call: &Call, url: &mut Url, refusal: &mut HeaderMap) -> Result<Success, Failure> {
        for _ in 0..=REDIRECTS_MAX {
            let response = self.request(call, url).send().await.map_err(|error| broken(call.effect, url, &error))?;
            if response.status() != StatusCode::TEMPORARY_REDIRECT {
                return self.read(call.effect, url, response, refusal).await;
            }
            let next =
                response.headers().get(LOCATION).and_then(|to| to.to_str().ok()).and_then(|to| url.join(to).ok());
            *url = match next {
                Some(next) if next.scheme() == url.scheme() || next.scheme() == "https" => next,
                Some(_) | None => return self.read(call.effect, url, response, refusal).await,
            };
        }
        Err(unexpected(url, 307, "one redirect too many: its nodes do not agree on the leader").into())
    }

    /// Starts a read with a streamed answer, at the first node that is reachable. The usual timeout does not apply.
    pub(crate) async fn open_private(&self, call: &Call) -> Result<reqwest::Response, Error> {
        let (mut unreachable, mut failures) = (None, Failures::default());
        for url in self.private.urls.iter().map(|base| call.url(base)) {
            match self.open_at(call, &url).await {
                Err(failure @ Failure { error: Error::Unreachable { .. }, .. }) => {
                    unreachable = Some(failures.record(node(&url), failure));
                }
                opened => return opened.map_err(|failure| failure.error),
            }
        }
        Err(unreachable.map_or_else(|| ConfigError::NoAdminUrl.into(), |error| failures.explain(error)))
    }

    /// One try of [`Transport::open_private`].
    pub(crate) async fn open_at(&self, call: &Call, url: &Url) -> Result<reqwest::Response, Failure> {
        let request = self.request(call, url).timeout(STREAM_TIME_MAX);
        let response = request.send().await.map_err(|error| broken(call.effect, url, &error))?;
        if response.status().is_success() {
            return Ok(response);
        }
        let refused = self.read(call.effect, url, response, &mut HeaderMap::new()).await;
        Err(refused.err().unwrap_or_else(|| unexpected(url, 200, "but not with the expected body").into()))
    }

    /// The error for a streamed answer that was cut off.
    pub(crate) fn broken_off(url: &Url, error: &reqwest::Error) -> Error {
        broken(Effect::Read, url, error)
    }

    fn request(&self, call: &Call, url: &Url) -> reqwest::RequestBuilder {
        let mut request = self.http.request(call.method.clone(), url.clone());
        if let Some(body) = &call.body {
            request = request.header(CONTENT_TYPE, "application/json").body(body.clone());
        }
        if let Some(name) = &call.once {
            request = request.header(api::header::IDEMPOTENCY_KEY, name);
        }
        if call.wants_base64 {
            request = request.header(api::header::UPSTASH_ENCODING, "base64");
        }
        if let Some(revision) = call.last_event_id {
            request = request.header(api::header::LAST_EVENT_ID, revision);
        }
        request
    }

    /// The nodes that a tenant has moved to, as far as the client was given their URLs. The API key goes to no other.
    fn known_targets(&self, headers: &HeaderMap) -> Vec<String> {
        let urls = headers.get(api::header::MOVED_TO).and_then(|urls| urls.to_str().ok()).unwrap_or_default();
        urls.split(',').filter_map(|url| Some(self.public.name(self.public.at(&url.parse().ok()?)?))).collect()
    }

    /// Reads the whole response, and returns an error if it is a refusal.
    async fn read(
        &self,
        effect: Effect,
        url: &Url,
        mut response: reqwest::Response,
        refused: &mut HeaderMap,
    ) -> Result<Success, Failure> {
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| broken(effect, url, &error))? {
            if body.len() + chunk.len() > self.answer_bytes_max {
                return Err(lost(effect, url, "the answer is larger than answer_bytes_max".to_owned()).into());
            }
            body.extend_from_slice(&chunk);
        }
        let status = response.status();
        let node = node(url);
        if status.is_success() {
            return Ok(Success { headers: response.headers().clone(), body, node, status: status.as_u16() });
        }
        if status == StatusCode::MISDIRECTED_REQUEST
            && let targets @ [_, ..] = self.known_targets(response.headers()).as_slice()
        {
            return Err(referral(node, targets));
        }
        let refusal = Refusal::read(status.as_u16(), response.headers(), &body);
        let error = if status.is_client_error() || status.is_server_error() {
            refused.clone_from(response.headers());
            refusal_error(effect, node, refusal)
        } else if status != StatusCode::TEMPORARY_REDIRECT {
            unexpected(url, status.as_u16(), "which InsiDB never does")
        } else if refusal.code.is_some() {
            refusal_error(effect, node, refusal)
        } else {
            unexpected(url, 307, "a redirect that cannot be followed")
        };
        Err(error.into())
    }
}

/// Classifies a transport error. If it happened before the first byte of the request, nothing was sent. After that, a
/// write may have been applied.
fn broken(effect: Effect, url: &Url, error: &reqwest::Error) -> Error {
    if error.is_connect() {
        return Error::Unreachable { node: node(url), reason: root_cause(error) };
    }
    if was_never_sent(error) {
        let reason = "it ended the connection before the request, as one with too many connections does".to_owned();
        return Error::Unreachable { node: node(url), reason };
    }
    lost(effect, url, if error.is_timeout() { "timed out".to_owned() } else { root_cause(error) })
}

/// Whether no byte of the request was sent: it had no connection yet, or the connection closed while it was queued.
fn was_never_sent(error: &reqwest::Error) -> bool {
    causes(error).any(|cause| {
        let had_no_connection = cause.downcast_ref::<legacy::Error>().is_some_and(|it| it.connect_info().is_none());
        had_no_connection || cause.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_canceled)
    })
}

fn causes(error: &reqwest::Error) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(error.source(), |&cause| cause.source())
}

/// The error for a node's error response. For a write, that may be an unknown outcome.
fn refusal_error(effect: Effect, node: String, refusal: Refusal) -> Error {
    match effect {
        Effect::Write if !refusal.proves_nothing_done() => {
            Error::OutcomeUnknown { node, reason: refusal.to_string(), refusal: Some(Box::new(refusal)) }
        }
        Effect::Read | Effect::Write => Error::Refused(Box::new(refusal)),
    }
}

fn lost(effect: Effect, url: &Url, reason: String) -> Error {
    let node = node(url);
    match effect {
        Effect::Read => Error::Interrupted { node, reason },
        Effect::Write => Error::OutcomeUnknown { node, reason, refusal: None },
    }
}

/// The error for a read that got no complete answer.
pub(crate) fn interrupted(url: &Url, reason: &str) -> Error {
    lost(Effect::Read, url, reason.to_owned())
}

pub(crate) fn unexpected(url: &Url, status: u16, reason: &'static str) -> Error {
    Error::UnexpectedAnswer { node: node(url), status, reason }
}

/// The message of the innermost cause. The outer errors add nothing, and the outermost would show the URL with its key.
fn root_cause(error: &reqwest::Error) -> String {
    causes(error).last().map_or_else(|| "the request could not be sent".to_owned(), ToString::to_string)
}

/// A node's name in messages: scheme, host and port.
fn node(url: &Url) -> String {
    url.origin().ascii_serialization()
}
