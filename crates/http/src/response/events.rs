//! A watch as server-sent events (WHATWG HTML, section 9.2).
//!
//! The connection asks for the next chunk only once it has sent the last one. So a slow reader holds one chunk, which
//! counts against the pool of unread response bytes.

use std::{convert::Infallible, io::Write, sync::Arc, time::Duration};

use axum::{body::Body, http::HeaderValue, response::Response};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use feed::Event;
use futures_util::stream;
use serde::Serialize;
use service::{
    Service,
    ledger::{Reservation, SMALL_ANSWER_BYTES, ScopeInFlight, reserve_answer},
    watch::{Watch, WatchEvent},
};
use state::{
    changes::{Effect, FIELDS_EXPIRED, Removal},
    collection::Summary,
};
use tokio::time::{Instant, sleep};

use super::Endless;
use crate::long_texts::{self, json_bytes};

/// The most bytes of an event, apart from its key and value.
const FRAMING_BYTES_MAX: usize = 224;
/// The pause before a stream asks the pool of response bytes again.
const RESERVE_INTERVAL: Duration = Duration::from_millis(20);

/// Responds with the events of `watch`, until it ends.
pub(crate) fn respond(watch: Watch, encoder: Encoder) -> Response {
    let chunks = stream::unfold(Box::new((watch, encoder)), |mut state| async move {
        let events = state.0.next().await?;
        let chunk = state.1.encode(events).await?;
        Some((Ok::<_, Infallible>(chunk), state))
    });
    let mut response = super::typed(Body::from_stream(chunks), "text/event-stream");
    response.extensions_mut().insert(Endless);
    // Without this header, nginx holds events back until its buffer is full.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

/// Encodes the events of one stream.
pub(crate) struct Encoder {
    pub(crate) service: Arc<Service>,
    /// The tenant that is charged for unread chunks.
    pub(crate) scope_in_flight: Option<Arc<ScopeInFlight>>,
    /// Whether events carry their values.
    pub(crate) has_values: bool,
    /// Whether the stream includes collections. Otherwise a value that becomes one is deleted.
    pub(crate) has_all_types: bool,
}

impl Encoder {
    /// Encodes events as one chunk. Returns `None` if the node stays overloaded. The stream then ends, and the client
    /// resumes before these events.
    async fn encode(&self, events: Vec<WatchEvent>) -> Option<Bytes> {
        let chunk = Chunk { events, has_values: self.has_values, has_all_types: self.has_all_types };
        let raw_bytes = chunk.bytes_by(<[u8]>::len);
        if !long_texts::is_long(raw_bytes)
            && let bytes @ ..=SMALL_ANSWER_BYTES = chunk.bytes_by(encoded_bytes)
        {
            return Some(chunk.written(bytes).into());
        }
        // Boxed, so that an idle stream does not hold the memory of this future.
        Box::pin(async move {
            let bytes = long_texts::work(raw_bytes, || chunk.bytes_by(encoded_bytes));
            let reservation = self.reserve(bytes).await?;
            Some(long_texts::work(bytes, || reservation.hold(chunk.written(bytes))))
        })
        .await
    }

    /// Waits for memory, up to the time limit of a request. One large value may wake more watchers than fit at once.
    async fn reserve(&self, bytes: usize) -> Option<Reservation> {
        let deadline = Instant::now() + self.service.bounds.request_time_max;
        loop {
            match reserve_answer(&self.service.in_flight.answer_bytes, self.scope_in_flight.clone(), bytes) {
                Ok(reservation) => return Some(reservation),
                Err(_) if Instant::now() < deadline => sleep(RESERVE_INTERVAL).await,
                Err(_) => {
                    tracing::warn!(bytes, "a watch ends because answer_bytes_in_flight_max is reached");
                    return None;
                }
            }
        }
    }
}

/// Events that are sent together.
struct Chunk {
    events: Vec<WatchEvent>,
    has_values: bool,
    has_all_types: bool,
}

impl Chunk {
    fn frames(&self) -> impl Iterator<Item = Frame<'_>> {
        self.events.iter().map(Frame::of).map(|frame| match frame.collection {
            Some(_) if !self.has_all_types => Frame { name: "delete", collection: None, ttl_ms: None, ..frame },
            _ => Frame { value: frame.value.filter(|_| self.has_values), ..frame },
        })
    }

    /// An upper bound of the chunk's length, if each key and value takes `measure` bytes.
    fn bytes_by(&self, measure: fn(&[u8]) -> usize) -> usize {
        self.frames()
            .map(|frame| FRAMING_BYTES_MAX + frame.key.map_or(0, measure) + frame.value.map_or(0, measure))
            .sum()
    }

    fn written(&self, capacity: usize) -> Vec<u8> {
        let mut text = Vec::with_capacity(capacity);
        self.frames().try_for_each(|frame| frame.write(&mut text)).expect("memory takes every write");
        debug_assert!(text.len() <= capacity, "the chunk is larger than its reservation");
        text
    }
}

/// The `id` line of an event.
#[derive(Clone, Copy, Default)]
enum Id {
    /// No line: the client keeps its last id.
    #[default]
    Absent,
    /// An empty line: the client forgets its last id, and cannot resume.
    Empty,
    Revision(u64),
}

/// The fields of one event.
#[derive(Clone, Copy, Default)]
struct Frame<'a> {
    id: Id,
    name: &'static str,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    collection: Option<Summary>,
    revision: Option<u64>,
    ttl_ms: Option<u64>,
    reason: Option<&'static str>,
    more: bool,
}

impl<'a> Frame<'a> {
    fn of(event: &'a WatchEvent) -> Self {
        let bare = |name, id| Self { id, name, ..Self::default() };
        match *event {
            WatchEvent::Entry { ref key, ref stored, ttl_ms } => {
                let (collection, revision) = (stored.summary(), Some(stored.revision()));
                let value = collection.is_none().then(|| stored.value());
                Self { key: Some(key), value, collection, revision, ttl_ms, ..bare("entry", Id::Empty) }
            }
            WatchEvent::Live(revision) => Self { revision: Some(revision), ..bare("live", Id::Revision(revision)) },
            WatchEvent::Change { event: Event { ref change, id, more }, ttl_ms } => {
                let (name, value, reason) = match &change.effect {
                    Effect::Set { value, .. } => ("set", Some(value.as_bytes()), None),
                    Effect::Edit { .. } if change.events == FIELDS_EXPIRED => ("set", None, Some("expired")),
                    Effect::Patch { .. } | Effect::Edit { .. } => ("set", None, None),
                    Effect::Touch { .. } => ("touch", None, None),
                    Effect::Delete(Removal::Requested) => ("delete", None, None),
                    Effect::Delete(Removal::Expired) => ("delete", None, Some("expired")),
                    Effect::Delete(Removal::Evicted) => ("delete", None, Some("evicted")),
                };
                let (key, revision) = (Some(change.key.as_bytes()), Some(change.revision));
                let collection = if let Effect::Edit { summary, .. } = change.effect { Some(summary) } else { None };
                Self { id: Id::Revision(id), name, key, value, collection, revision, ttl_ms, reason, more }
            }
            WatchEvent::Alive(revision) => bare("alive", revision.map_or(Id::Absent, Id::Revision)),
            WatchEvent::Reset => bare("reset", Id::Empty),
        }
    }

    /// JSON escapes line breaks, so the data is always one line.
    fn write(self, text: &mut Vec<u8>) -> std::io::Result<()> {
        match self.id {
            Id::Absent => {}
            Id::Empty => writeln!(text, "id:")?,
            Id::Revision(revision) => writeln!(text, "id: {revision}")?,
        }
        write!(text, "event: {}\ndata: ", self.name)?;
        let ((key, key_base64), (value, value_base64)) = (text_or_base64(self.key), text_or_base64(self.value));
        let Self { revision, ttl_ms, reason, more, .. } = self;
        let (r#type, length) = self.collection.map(|summary| (summary.kind.name(), summary.length)).unzip();
        serde_json::to_writer(
            &mut *text,
            &Data { key, key_base64, value, value_base64, r#type, length, revision, ttl_ms, reason, more },
        )?;
        text.write_all(b"\n\n")
    }
}

/// The JSON of an event's `data` line.
#[derive(Serialize)]
struct Data<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    r#type: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    length: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    more: bool,
}

fn text_or_base64(bytes: Option<&[u8]>) -> (Option<&str>, Option<String>) {
    let text = bytes.and_then(|bytes| str::from_utf8(bytes).ok());
    (text, bytes.filter(|_| text.is_none()).map(|bytes| STANDARD.encode(bytes)))
}

/// The length of a key or value as a JSON string.
fn encoded_bytes(bytes: &[u8]) -> usize {
    str::from_utf8(bytes).map_or(bytes.len().div_ceil(3) * 4 + 2, json_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_framing_fits_its_bound_and_bytes_come_in_base64() {
        let (bytes, number) = (Some(&b"\xff"[..]), Some(u64::MAX));
        let id = Id::Revision(u64::MAX);
        let frame = Frame {
            id,
            name: "entry",
            key: bytes,
            value: bytes,
            collection: Some(Summary { kind: state::collection::Kind::List, length: u64::MAX, bytes: 0 }),
            revision: number,
            ttl_ms: number,
            reason: None,
            more: true,
        };
        let mut text = Vec::new();
        frame.write(&mut text).unwrap();
        assert!(text.len() <= FRAMING_BYTES_MAX + 2 * encoded_bytes(b"\xff"), "{}", text.len());
        assert!(String::from_utf8(text).unwrap().contains(r#"{"key_base64":"/w==","value_base64":"/w==","#));
    }
}
