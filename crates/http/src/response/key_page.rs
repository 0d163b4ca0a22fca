//! Streams a page of keys while it is read, since a valid page can hold 1 GiB.
//!
//! 1. A blocking thread reads the keys of one view and writes them as JSON, in pieces.
//! 2. The pieces go through a short channel, so a slow client blocks the thread instead of filling memory. `scans_max`
//!    limits the threads, and `answer_bytes_in_flight_max` the bytes that clients have not read yet.
//! 3. The legacy routes allow more than 1,000 keys in a page. Such a page is limited to the bytes of the largest normal
//!    page.
//! 4. A page that fits into one piece is sent with `Content-Length`. A longer one is streamed. If reading fails midway,
//!    the connection is aborted, so the client cannot mistake the page for complete.

use std::{io, sync::Arc, time::Duration};

use axum::{
    body::Body,
    http::{HeaderValue, header::CONTENT_TYPE},
    response::Response,
};
use bytes::Bytes;
use consensus::env::{Env, block_on};
use futures_util::stream;
use service::{
    AnyReader,
    admission::in_flight::{Pool, ScopeInFlight, count_answer},
};
use state::{
    bounds,
    ids::ScopeId,
    kv::{Page, PageStart},
};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout_at},
};

use crate::{App, error::Error};

/// A piece is sent once it holds this many bytes.
const PIECE_BYTES: usize = 64 * 1024;
/// How long a request waits for a free scan thread before it gets 503.
const THREAD_WAIT_MAX: Duration = Duration::from_secs(1);
/// The capacity of the channel between the scan thread and the connection.
const PIECES_WAITING_MAX: usize = 2;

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

/// The parameters of one scan.
pub(crate) struct Request {
    /// One view of the store.
    pub(crate) reader: AnyReader,
    /// The tenant's scope.
    pub scope: ScopeId,
    /// The tenant's share of the response memory. The root key has none.
    pub(crate) scope_in_flight: Option<Arc<ScopeInFlight>>,
    /// The prefix, start and limit.
    pub(crate) page: Page,
    /// The JSON shape of the response.
    pub(crate) form: IterateForm,
}

/// Enforces the size limit of a page.
struct Length {
    keys: usize,
    key_bytes: usize,
    key_bytes_max: usize,
}

impl Length {
    /// Derives the limit from the maximum size of a key.
    fn new(value_bytes_max: usize) -> Self {
        Self { keys: 0, key_bytes: 0, key_bytes_max: bounds::PAGE_KEYS_MAX as usize * value_bytes_max }
    }

    /// Counts a key, and returns whether it still fits into the page.
    fn takes(&mut self, key: &[u8]) -> bool {
        self.keys += 1;
        self.key_bytes += key.len();
        self.keys <= bounds::PAGE_KEYS_MAX as usize || self.key_bytes <= self.key_bytes_max
    }
}

enum Piece {
    More(Bytes),
    Last(Bytes),
}

type Pieces = mpsc::Receiver<Result<Piece, Error>>;

/// Starts the scan, and responds once the first piece is ready.
///
/// # Errors
/// 503 if no thread is free in time, or the response memory is exhausted. 500 if the first piece cannot be read.
pub(crate) async fn respond(app: &App, request: Request, deadline: Instant) -> Result<Response, Error> {
    let thread_until = deadline.min(Instant::now() + THREAD_WAIT_MAX);
    let permit = timeout_at(thread_until, app.service.in_flight.scans.clone().acquire_owned())
        .await
        .map_err(|_| service::Error::Overloaded)?
        .expect("the semaphore is never closed");
    let (sender, mut pieces) = mpsc::channel(PIECES_WAITING_MAX);
    let (env, pool, length) = (
        app.service.env.clone(),
        app.service.in_flight.answer_bytes.clone(),
        Length::new(app.service.bounds.value_bytes_max),
    );
    app.service.env.run_blocking(Box::new(move || {
        write(&*env, &pool, &request, length, &sender);
        drop(permit);
    }));
    let first = timeout_at(deadline, pieces.recv()).await.map_err(|_| service::Error::Overloaded)?;
    let body = match first.ok_or_else(broken_off)?? {
        Piece::Last(bytes) => Body::from(bytes),
        Piece::More(bytes) => Body::from_stream(remaining(bytes, pieces)),
    };
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}

/// Streams `first` and all following pieces.
fn remaining(first: Bytes, pieces: Pieces) -> impl stream::Stream<Item = io::Result<Bytes>> {
    stream::unfold((Some(first), Some(pieces)), |(first, pieces)| async {
        if let Some(first) = first {
            return Some((Ok(first), (None, pieces)));
        }
        let mut pieces = pieces?;
        match pieces.recv().await.ok_or_else(broken_off).flatten() {
            Ok(Piece::More(bytes)) => Some((Ok(bytes), (None, Some(pieces)))),
            Ok(Piece::Last(bytes)) => Some((Ok(bytes), (None, None))),
            Err(error) => {
                tracing::error!(reason = ?error, "a page of keys broke off");
                Some((Err(io::Error::other("the page broke off")), (None, None)))
            }
        }
    })
}

fn broken_off() -> Error {
    service::Error::Internal("the thread that read a page of keys is gone".to_owned()).into()
}

/// Reads the page and sends its pieces. Stops when the client has disconnected, or the response memory is exhausted.
fn write(
    env: &dyn Env,
    pool: &Arc<Pool>,
    request: &Request,
    mut length: Length,
    sender: &mpsc::Sender<Result<Piece, Error>>,
) {
    let count = |json| count_answer(pool, request.scope_in_flight.clone(), json);
    let (open, close): (&[u8], &[u8]) = match request.form {
        IterateForm::Plain | IterateForm::LegacyArray => (b"[", b"]"),
        IterateForm::LegacyData => (b"{\"data\":[", b"]}"),
    };
    let mut json = open.to_vec();
    let mut first = true;
    let mut refused = None;
    // Keys that are not UTF-8 count neither for the offset nor for the limit.
    let (start, mut skipped) = match request.page.start() {
        PageStart::Offset(offset) => (PageStart::Offset(0), *offset),
        start => (start.clone(), 0),
    };
    let all = Page::unbounded(request.page.prefix(), start, u32::MAX);
    let read = request.reader.visit_keys(request.scope, &all, |key| {
        if length.keys >= request.page.limit() as usize {
            return false;
        }
        let Ok(key) = str::from_utf8(key) else { return true };
        if skipped > 0 {
            skipped -= 1;
            return true;
        }
        if !length.takes(key.as_bytes()) {
            refused = Some(Error::invalid("The keys are too long for one page: give a smaller `limit`"));
            return false;
        }
        if !std::mem::take(&mut first) {
            json.push(b',');
        }
        serde_json::to_writer(&mut json, key).expect("text always serializes, and memory takes every write");
        json.len() < PIECE_BYTES || {
            match count(std::mem::take(&mut json)) {
                Ok(piece) => block_on(env, sender.send(Ok(Piece::More(piece)))).is_ok(),
                Err(overloaded) => {
                    refused = Some(Error::from(overloaded));
                    false
                }
            }
        }
    });
    let last = match (read, refused) {
        (Ok(()), None) => {
            json.extend_from_slice(close);
            count(json).map(Piece::Last).map_err(Error::from)
        }
        (Ok(()), Some(error)) => Err(error),
        (Err(error), _) => Err(error.into()),
    };
    // Sending fails only if the client has disconnected.
    drop(block_on(env, sender.send(last)));
}
