//! Streams a page of keys while it is read, since a valid page can hold 1 GiB.
//!
//! 1. The keys of one view are written as JSON, in pieces. The next piece is read when the client has taken the last.
//! 2. `scans_max` limits the [views](KeptView) that slow clients keep, and `answer_bytes_in_flight_max` their unread bytes.
//! 3. The legacy routes allow more than 1,000 keys in a page. Such a page is limited to the bytes of the largest normal
//!    page.
//! 4. A page that fits into one piece is sent with `Content-Length`. A longer one is streamed. If reading fails midway,
//!    the connection is aborted, so the client cannot mistake the page for complete.

use std::{io, sync::Arc, time::Duration};

use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::stream;
use service::{
    AnyReader, KeptView, Offsets, Service,
    admission::callers::KnownCaller,
    ledger::{Held, Reservation, count_answer},
};
use state::{
    bounds,
    kv::{Page, PageStart},
};
use tokio::time::{Instant, sleep};

use crate::{KnownCall, error::Error, long_texts};

/// A piece is sent once it holds this many bytes.
const PIECE_BYTES: usize = 64 * 1024;
/// How long a request waits for a slot before it gets 503, and how often it tries.
const SLOT_WAIT_MAX: Duration = Duration::from_secs(1);
const SLOT_POLL: Duration = Duration::from_millis(10);
/// The deadline and the API key are checked after so many skipped keys.
const KEYS_PER_CHECK: u64 = 4_096;
/// How often a key is in memory at once: as it is read, in the JSON, and as the start of the next piece.
const KEY_COPIES: usize = 6;

/// The variants of iterate, which differ in their parameters and the shape of the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IterateForm {
    /// Returns a bare array of keys, or a page of entries with `entries=true`. A tenant that lists only keys must give
    /// a prefix.
    Plain,
    /// The Cache's legacy route. Returns a bare array. The prefix is optional, a trailing `*` is dropped, and any limit
    /// is allowed.
    LegacyArray,
    /// The Value Store's legacy route. Like `LegacyArray`, but wraps the array in `{"data":…}`.
    LegacyData,
}

/// A page that is being read.
struct Scan {
    service: Arc<Service>,
    caller: Arc<KnownCaller>,
    page: Page,
    /// The time by which keys have expired. Only one that is logged or settled may hide a key.
    time_ms: u64,
    /// Where the next piece begins. `None` after the last.
    next: Option<PageStart>,
    /// The key with which the last piece became full.
    last: Option<Vec<u8>>,
    /// The keys that the offset still skips, and the deadline for that.
    skipped: u64,
    deadline: Instant,
    /// The keys that the page has so far, and their bytes.
    keys: usize,
    key_bytes: usize,
    /// The JSON before and after the keys.
    brackets: (&'static [u8], &'static [u8]),
    _slot: Reservation,
}

/// Responds once the first piece is ready.
///
/// # Errors
/// 503 if no slot is free in time, or the response memory is exhausted. 500 if the first piece cannot be read.
pub(crate) async fn respond(
    call: KnownCall<'_>,
    (reader, settled_ms): (AnyReader, u64),
    (page, offsets): (Page, Option<Offsets>),
    form: IterateForm,
) -> Result<Response, Error> {
    let (service, caller, deadline) = (call.call.app.service.clone(), call.known.clone(), call.call.deadline());
    let mut slot = Reservation::new(&service.in_flight.scans, call.scope_in_flight());
    let slot_until = deadline.min(Instant::now() + SLOT_WAIT_MAX);
    while let Err(error) = slot.add(1) {
        if Instant::now() >= slot_until {
            return Err(error.into());
        }
        sleep(SLOT_POLL).await;
    }
    let brackets: (&[u8], &[u8]) = match form {
        IterateForm::Plain | IterateForm::LegacyArray => (b"[", b"]"),
        IterateForm::LegacyData => (b"{\"data\":[", b"]}"),
    };
    // Keys that are not UTF-8, or have expired, count neither for the offset nor for the limit.
    let time_ms = reader.time_ms()?.max(settled_ms);
    let offset = if let PageStart::Offset(offset) = page.start() { *offset } else { 0 };
    let known = match &offsets {
        Some(offsets) => Box::pin(offsets.seek((&reader, time_ms), &page, offset)).await?,
        None => None,
    };
    let (start, skipped) = match (known, page.start()) {
        (Some((key, keys)), _) => (PageStart::After(key.as_bytes().to_vec()), offset - keys),
        (None, PageStart::Offset(_)) => (PageStart::Offset(0), offset),
        (None, start) => (start.clone(), 0),
    };
    let mut scan = Scan {
        service,
        caller,
        page,
        time_ms,
        next: None,
        last: None,
        skipped,
        deadline,
        keys: 0,
        key_bytes: 0,
        brackets,
        _slot: slot,
    };
    let first = scan.piece(&reader, start)?;
    if let Some((offsets, last)) = offsets.zip(scan.last.take()) {
        offsets.note((&reader, time_ms), &scan.page, &last, offset + scan.keys as u64)?;
    }
    let body = if scan.next.is_none() {
        Body::from(first)
    } else {
        let view = scan.service.keep_view(reader, &scan.caller)?;
        let rest = std::iter::from_fn(move || {
            let start = scan.next.take()?;
            Some(scan.later_piece(&view, start).inspect_err(|_| scan.next = None))
        });
        Body::from_stream(stream::iter([Ok(first)].into_iter().chain(rest)))
    };
    Ok(super::typed(body, "application/json"))
}

impl Scan {
    fn later_piece(&mut self, view: &KeptView, start: PageStart) -> io::Result<Bytes> {
        let Some(reader) = view.reader() else {
            tracing::warn!(caller = %self.caller.caller.id, "a page of keys broke off, because its client reads too slowly");
            return Err(io::Error::other("the page broke off"));
        };
        self.piece(&reader, start).map_err(|error| {
            tracing::error!(reason = ?error, "a page of keys broke off");
            io::Error::other("the page broke off")
        })
    }

    /// Reserves the memory for the copies of a long key.
    fn hold_copies(&self, held: &mut Held, key: &[u8]) -> Result<(), Error> {
        if long_texts::is_long(key.len()) && KEY_COPIES * key.len() > held.bytes() {
            held.resize(&self.service.in_flight.work_bytes, self.caller.scope_in_flight(), KEY_COPIES * key.len())?;
        }
        Ok(())
    }

    fn piece(&mut self, reader: &AnyReader, start: PageStart) -> Result<Bytes, Error> {
        let (mut json, scope) = (std::mem::take(&mut self.brackets.0).to_vec(), self.caller.scope());
        let key_bytes_max = bounds::PAGE_KEYS_MAX as usize * self.service.bounds.value_bytes_max;
        let mut held = Held::default();
        if let PageStart::After(key) = &start {
            self.hold_copies(&mut held, key)?;
        }
        let page = Page::unbounded(self.page.prefix(), start, u32::MAX).within(self.page.space());
        let time_ms = self.time_ms;
        let mut add = |key: &[u8]| -> Result<bool, Error> {
            let Ok(text) = str::from_utf8(key) else { return Ok(true) };
            if self.skipped > 0 {
                self.skipped -= 1;
                if self.skipped.is_multiple_of(KEYS_PER_CHECK) {
                    self.service.callers.renew(&mut self.caller)?;
                    (Instant::now() < self.deadline).then_some(()).ok_or(service::Error::Overloaded)?;
                }
                return Ok(true);
            }
            self.keys += 1;
            self.key_bytes += key.len();
            if self.keys > bounds::PAGE_KEYS_MAX as usize && self.key_bytes > key_bytes_max {
                return Err(Error::invalid("The keys are too long for one page: give a smaller `limit`"));
            }
            self.hold_copies(&mut held, key)?;
            if self.keys > 1 {
                json.push(b',');
            }
            long_texts::work(key.len(), || serde_json::to_writer(&mut json, text)).expect("text always serializes");
            let has_more = self.keys < self.page.limit() as usize;
            self.next = (has_more && json.len() >= PIECE_BYTES).then(|| PageStart::After(key.to_vec()));
            let goes_on = has_more && self.next.is_none();
            if !goes_on && !long_texts::is_long(key.len()) {
                self.last = Some(key.to_vec());
            }
            Ok(goes_on)
        };
        let mut goes_on = Ok(true);
        reader.visit_live_keys(scope, &page, time_ms, |key| {
            goes_on = add(key);
            matches!(goes_on, Ok(true))
        })?;
        goes_on?;
        if self.next.is_none() {
            json.extend_from_slice(self.brackets.1);
        }
        Ok(count_answer(&self.service.in_flight.answer_bytes, self.caller.scope_in_flight().cloned(), json)?)
    }
}
