//! Request ids. Every response has one, and the request's log event has the same.

use std::sync::atomic::{AtomicU64, Ordering};

use api::header;
use axum::http::{HeaderMap, HeaderValue};
use consensus::env::Env;

/// The most bytes of an id that a client supplies.
const GIVEN_BYTES_MAX: usize = 128;

/// Generates ids. They count up from a random number, so the ids of different nodes or processes are unlikely to
/// collide.
#[derive(Debug)]
pub struct RequestIds(AtomicU64);

impl RequestIds {
    /// Starts at a random id.
    pub fn new(env: &dyn Env) -> Self {
        Self(AtomicU64::new(env.random_u64()))
    }

    /// Takes the request id and trace context from the headers. Generates an id if the client has sent no valid one.
    pub(crate) fn of(&self, headers: &HeaderMap) -> RequestId {
        let mut id = RequestId { own: hex(self.0.fetch_add(1, Ordering::Relaxed)), given: None };
        // Requests have few headers: going through them costs less than hashing two names.
        for (name, value) in headers {
            match name.as_str() {
                header::REQUEST_ID => id.given.get_or_insert_default().id = plain(value),
                "traceparent" => id.given.get_or_insert_default().traceparent = plain(value),
                _ => {}
            }
        }
        id
    }
}

/// The identifiers of one request in the log.
#[derive(Debug)]
pub(crate) struct RequestId {
    own: [u8; 16],
    given: Option<Box<Given>>,
}

#[derive(Debug, Default)]
struct Given {
    id: Option<String>,
    traceparent: Option<String>,
}

impl RequestId {
    /// The client's id, or 16 hex digits.
    pub(crate) fn text(&self) -> &str {
        str::from_utf8(self.bytes()).expect("visible ASCII is text")
    }

    /// The trace that the request belongs to (W3C Trace Context).
    pub(crate) fn traceparent(&self) -> Option<&str> {
        self.given.as_ref()?.traceparent.as_deref()
    }

    pub(crate) fn header(&self) -> HeaderValue {
        HeaderValue::from_bytes(self.bytes()).expect("visible ASCII is a header value")
    }

    fn bytes(&self) -> &[u8] {
        self.given.as_ref().and_then(|given| given.id.as_ref()).map_or(&self.own, String::as_bytes)
    }
}

/// Returns a header's value if it is short and consists of visible ASCII.
fn plain(value: &HeaderValue) -> Option<String> {
    let is_plain = (1..=GIVEN_BYTES_MAX).contains(&value.len()) && value.as_bytes().iter().all(u8::is_ascii_graphic);
    value.to_str().ok().filter(|_| is_plain).map(str::to_owned)
}

fn hex(number: u64) -> [u8; 16] {
    let digit = |half: u8| b"0123456789abcdef"[usize::from(half & 0xf)];
    let mut digits = [0; 16];
    for (pair, byte) in digits.as_chunks_mut::<2>().0.iter_mut().zip(number.to_be_bytes()) {
        *pair = [digit(byte >> 4), digit(byte)];
    }
    digits
}
