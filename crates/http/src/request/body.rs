//! Request bodies. Their size and time are bounded, and only handlers read them.
//!
//! 1. A `Payload` wraps the unread body. If the request is refused before its handler runs, the body is never
//!    buffered.
//! 2. `Payload::read` collects the frames as they arrive. Each counts against the body's size limit and against
//!    `body_bytes_in_flight_max`, so a large `Content-Length` alone reserves no memory.
//! 3. `parse` reads the text as JSON, and names the field that is wrong.
//! 4. `Payload::settle` runs once the response is known. It drains a small remainder, or reports that the connection
//!    must be closed.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use axum::{
    body::Body,
    http::{
        HeaderMap,
        header::{CONTENT_ENCODING, EXPECT, TRANSFER_ENCODING},
    },
};
use bytes::Bytes;
use commands::Sizes;
use futures_util::FutureExt;
use http_body_util::BodyExt;
use hyper::body::Body as _;
use service::{
    Service,
    admission::callers::KnownCaller,
    ledger::{Held, Pool, Reservation, ScopeInFlight},
};
use state::{api_keys::Entity, databases::Database, kv, limits::Limit};
use tokio::time::{Instant, timeout_at};

use super::json;
use crate::{error::Error, long_texts};

/// An unread body up to this size is read to its end, so that the connection can be kept.
const DRAIN_BYTES_MAX: u64 = 64 * 1024;
/// How long to wait for the remainder of a small unread body.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(1);

/// The size limit and timeouts of a request body.
#[derive(Clone, Copy, Debug)]
pub struct BodyBounds {
    /// The most bytes of one body.
    pub bytes_max: usize,
    /// The longest time without a byte.
    pub stall_max: Duration,
    /// The longest time for a whole body.
    pub time_max: Duration,
}

impl BodyBounds {
    /// The most bytes of a body. Every valid request fits, however its JSON is escaped: cas has three strings, and an
    /// escaped byte takes up to six.
    pub fn bytes_max(value_bytes_max: usize) -> usize {
        18 * value_bytes_max + 4 * 1024
    }

    /// The most bytes of a buffered response: one value, in which an escaped byte takes up to six.
    pub fn answer_bytes_max(value_bytes_max: usize) -> usize {
        6 * value_bytes_max + 4 * 1024
    }
}

/// A request's body. Its reservation of `body_bytes_in_flight_max` is released when it is dropped.
#[derive(Debug)]
pub(crate) struct Payload {
    body: Body,
    encoded: bool,
    expects_continue: bool,
    progress: Progress,
    reservation: Reservation,
    /// The overhead of the parsed body.
    parsed: Held,
    bytes_read: u64,
    /// The first key in the body, shortened for the tenant's journal.
    pub(crate) first_key: OnceLock<Box<str>>,
    /// The database that the path names by its number.
    pub(crate) database: Option<Database>,
    /// The tenant's own limit on values, or 0.
    value_bytes_max: u32,
}

/// How far a body has been read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Untouched,
    Begun,
    Ended,
    /// Reading has failed or timed out, and cannot continue.
    Broken,
}

/// Whether the body has a transfer coding other than `chunked`, such as gzip.
fn has_transfer_coding(headers: &HeaderMap) -> bool {
    let codings = headers.get_all(TRANSFER_ENCODING).iter();
    codings.filter_map(|value| value.to_str().ok()).any(|value| !value.trim().eq_ignore_ascii_case("chunked"))
}

impl Payload {
    /// Wraps the body of a request with these headers. Its bytes are reserved from `pool` as they are read.
    pub(crate) fn new(headers: &HeaderMap, body: Body, pool: &Arc<Pool>) -> Self {
        // Most reads have no body, so skip the header lookups for them.
        let has_body = !body.is_end_stream();
        Self {
            body,
            encoded: has_body && (headers.contains_key(CONTENT_ENCODING) || has_transfer_coding(headers)),
            expects_continue: has_body && headers.contains_key(EXPECT),
            progress: Progress::Untouched,
            reservation: Reservation::new(pool, None),
            parsed: Held::default(),
            bytes_read: 0,
            first_key: OnceLock::new(),
            database: None,
            value_bytes_max: 0,
        }
    }

    /// Takes over the caller's limit on values, and checks that the caller has the request's database.
    pub(crate) fn admit(&mut self, known: &KnownCaller) -> Result<(), Error> {
        let Entity { databases, limits, .. } = &known.caller.entity;
        self.value_bytes_max = limits[Limit::MaxValueSize] as u32;
        match self.database {
            Some(database) if databases.select(database.number()).is_none() => Err(Error::invalid(format!(
                "The API key has the databases 0 to {}. For more: insic limits set NAME --databases 16",
                databases.layout().count() - 1
            ))),
            Some(database) => databases.admit(database).map_err(|_| service::Error::Fenced.into()),
            None => Ok(()),
        }
    }

    /// The sizes of the tenant's largest key and value.
    pub(crate) fn sizes(&self, service: &Service) -> Sizes {
        let key_bytes_max = service.bounds.value_bytes_max;
        Sizes { key_bytes_max, value_bytes_max: key_bytes_max.max(self.value_bytes_max as usize) }
    }

    /// Counts the body against a tenant's share of the pool. Call this before reading.
    pub(crate) fn charge_to(&mut self, scope_in_flight: Arc<ScopeInFlight>) -> Result<(), Error> {
        Ok(self.reservation.charge_to(scope_in_flight)?)
    }

    /// Reserves the memory that parsing the body's JSON takes. A long array of short values takes many times its text.
    pub(crate) fn reserve_parsed(&mut self, pool: &Arc<Pool>, json: &str) -> Result<(), Error> {
        /// Shorter bodies count as part of the connection's fixed overhead.
        const SHORT_BYTES: usize = 1_024;
        if json.len() <= SHORT_BYTES {
            return Ok(());
        }
        let bytes = long_texts::work(json.len(), || long_texts::overhead_bytes(json));
        Ok(self.parsed.resize(pool, self.reservation.scope(), bytes)?)
    }

    /// Hands that reservation to the owner of the parsed values.
    pub(crate) fn take_parsed(&mut self) -> Held {
        std::mem::take(&mut self.parsed)
    }

    /// Whether the request has a body that is not read to its end.
    pub(crate) fn is_pending(&self) -> bool {
        !self.body.is_end_stream()
    }

    /// Reads the body of a route that has no fields. Some clients send `{}` or `null` with every POST.
    ///
    /// # Errors
    /// 400 for any other body. Otherwise as [`Payload::read`].
    pub(crate) async fn read_nothing(&mut self, bounds: BodyBounds) -> Result<(), Error> {
        #[derive(serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        struct NoFields {}

        match self.read(BodyBounds { bytes_max: DRAIN_BYTES_MAX as usize, ..bounds }).await?.trim() {
            "" | "null" => Ok(()),
            text => json::parse(text).map(|NoFields {}| ()),
        }
    }

    /// How many bytes have been read.
    pub(crate) fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    /// Reads the whole body as text.
    ///
    /// # Errors
    /// 415 for an encoded body. 400 for one that is too large, incomplete or not UTF-8. If `Content-Length` is too
    /// large, nothing is read. 408 if the body stalls. 503 if the pool, or the tenant's share of it, is exhausted.
    pub(crate) async fn read(&mut self, bounds: BodyBounds) -> Result<String, Error> {
        let bytes = self.read_bytes(bounds).await?;
        String::from_utf8(bytes).map_err(|_| Error::MalformedBody("The body is not UTF-8".into()))
    }

    /// Reads the whole body as bytes.
    ///
    /// # Errors
    /// As [`Payload::read`].
    pub(crate) async fn read_bytes(&mut self, bounds: BodyBounds) -> Result<Vec<u8>, Error> {
        if self.encoded {
            return Err(Error::EncodedBody);
        }
        if self.body.size_hint().lower() > bounds.bytes_max as u64 {
            return Err(Error::Bound(kv::Invalid::ValueTooLarge));
        }
        let deadline = fair::now() + bounds.time_max;
        let mut bytes = match self.frame(bounds.stall_max, deadline).await? {
            None => return Ok(Vec::new()),
            Some(first) => {
                self.charge(first.len(), bounds.bytes_max)?;
                Vec::from(first)
            }
        };
        while let Some(frame) = self.frame(bounds.stall_max, deadline).await? {
            self.charge(frame.len(), bounds.bytes_max)?;
            bytes.extend_from_slice(&frame);
            fair::checkpoint();
        }
        Ok(bytes)
    }

    fn charge(&mut self, bytes: usize, bytes_max: usize) -> Result<(), Error> {
        self.bytes_read += bytes as u64;
        if self.bytes_read > bytes_max as u64 {
            return Err(Error::Bound(kv::Invalid::ValueTooLarge));
        }
        Ok(self.reservation.add(bytes)?)
    }

    /// Returns the next data frame, or `None` at the end of the body.
    async fn frame(&mut self, stall_max: Duration, deadline: Instant) -> Result<Option<Bytes>, Error> {
        while self.progress != Progress::Ended && !self.body.is_end_stream() {
            self.progress = Progress::Begun;
            // A short body usually arrives with the headers, so try without a timer first.
            let frame = match self.body.frame().now_or_never() {
                Some(frame) => Ok(frame),
                None => {
                    let frame = timeout_at(deadline.min(fair::now() + stall_max), self.body.frame()).await;
                    // A slow client does not make a slow request.
                    fair::edit_lap(|lap| lap.idle_ns = 0);
                    frame
                }
            };
            match frame {
                Err(_) => {
                    self.progress = Progress::Broken;
                    return Err(Error::BodyTimeout);
                }
                Ok(Some(Err(_))) => {
                    self.progress = Progress::Broken;
                    return Err(Error::MalformedBody("The body is incomplete, or its chunks are malformed".into()));
                }
                Ok(None) => self.progress = Progress::Ended,
                // Any other frame holds trailers, which are ignored.
                Ok(Some(Ok(frame))) => {
                    if let Ok(data) = frame.into_data() {
                        return Ok(Some(data));
                    }
                }
            }
        }
        Ok(None)
    }

    /// Drains the unread remainder of the body, so that the connection can be reused. Returns false if it cannot be. A
    /// client that waits for `100 Continue` is not asked for a body that nobody would read.
    pub(crate) async fn settle(&mut self) -> bool {
        if self.progress == Progress::Ended || self.body.is_end_stream() {
            return true;
        }
        let awaits_continue = self.expects_continue && self.progress == Progress::Untouched;
        let large = self.body.size_hint().lower() > DRAIN_BYTES_MAX;
        if self.progress == Progress::Broken || awaits_continue || large {
            return false;
        }
        let deadline = Instant::now() + DRAIN_TIME_MAX;
        let mut drained_bytes = 0;
        loop {
            match self.frame(DRAIN_TIME_MAX, deadline).await {
                Ok(None) => return true,
                Ok(Some(data)) => drained_bytes += data.len() as u64,
                Err(_) => return false,
            }
            if drained_bytes > DRAIN_BYTES_MAX {
                return false;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use service::ledger::Resource;

    fn payload(body: Body, pool: &Arc<Pool>) -> Payload {
        Payload::new(&HeaderMap::new(), body, pool)
    }

    fn pool() -> Arc<Pool> {
        Pool::new(Resource::BodyBytes, 15, 10)
    }

    const BOUNDS: BodyBounds =
        BodyBounds { bytes_max: 10, stall_max: Duration::from_millis(20), time_max: Duration::from_secs(5) };

    #[tokio::test]
    async fn bodies_are_bounded_and_their_bytes_come_back() {
        let pool = pool();
        let mut first = payload(Body::from("0123456789"), &pool);
        assert_eq!(first.read(BOUNDS).await.unwrap(), "0123456789");
        let mut second = payload(Body::from("012345"), &pool);
        assert!(matches!(second.read(BOUNDS).await, Err(Error::Service(service::Error::Exhausted(_)))));
        drop(first);
        let mut third = payload(Body::from("0123456"), &pool);
        assert_eq!(third.read(BOUNDS).await.unwrap(), "0123456");
        let mut long = payload(Body::from("0123456789a"), &pool);
        assert!(matches!(long.read(BOUNDS).await, Err(Error::Bound(kv::Invalid::ValueTooLarge))));
        assert_eq!(long.bytes_read(), 0, "its length says enough");
        let mut broken = payload(Body::from(vec![0xff]), &pool);
        assert_eq!(broken.read(BOUNDS).await.unwrap_err().describe().text, "The body is not UTF-8");
        drop((second, third, long, broken));
        assert_eq!(pool.taken(), 0);
    }

    #[tokio::test]
    async fn a_stalled_body_is_given_up() {
        let pool = pool();
        let stream = futures_util::stream::pending::<Result<Bytes, std::io::Error>>();
        let mut stalled = payload(Body::from_stream(stream), &pool);
        assert!(matches!(stalled.read(BOUNDS).await, Err(Error::BodyTimeout)));
        assert!(!stalled.settle().await);
    }
}
