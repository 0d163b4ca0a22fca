//! A connection's stream, which enforces the time limits that hyper does not.
//!
//! hyper has a single timer for request heads, which also runs while a connection is idle. When it fires, or when a
//! head is too large, the client gets an empty response or none. So this stream enforces the timeouts itself. It also
//! intercepts hyper's empty error responses and records the reason, so that a proper error can be sent instead.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use host::listen::Times;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};

use super::endless::EndlessBody;
use crate::error::ConnectionRefusal;

/// The most bytes of one write to a socket, between two checkpoints.
const WRITE_BYTES_MAX: usize = 256 * 1024;

/// The most bytes of a request line: the longest URL, of 65,534 bytes, plus a method and a version.
const FIRST_LINE_BYTES_MAX: usize = 65_534 + 64;

/// How many bytes of a request head are saved for the error response. hyper discards a complete head before it detects
/// an invalid header value.
const HEAD_START_BYTES_MAX: usize = 2 * 1024;

/// Tracks whether a request is being served.
#[derive(Default)]
pub(crate) struct Activity {
    /// Rises when a request begins and when it ends, so it is odd during a request.
    turn: AtomicU64,
    /// The body that the connection sends itself, once hyper has sent the head.
    endless: Mutex<Option<EndlessBody>>,
    /// Whether `endless` is set. Ordinary requests read only this.
    has_endless: AtomicBool,
}

impl Activity {
    /// Records that a request's head has been parsed.
    pub(crate) fn request_began(&self) {
        self.turn.fetch_add(1, Ordering::AcqRel);
    }

    /// Records that the response is ready.
    pub(crate) fn request_ended(&self) {
        self.turn.fetch_add(1, Ordering::AcqRel);
    }

    /// Records that the response has an endless body. The request does not end, so no idle timeout applies.
    pub(super) fn leave_endless(&self, body: EndlessBody) {
        *self.endless.lock() = Some(body);
        self.has_endless.store(true, Ordering::Release);
    }

    /// Takes the endless body, if there is one.
    fn take_endless(&self) -> Option<EndlessBody> {
        self.has_endless.store(false, Ordering::Release);
        self.endless.lock().take()
    }

    /// Whether a request is being served now.
    pub(crate) fn is_serving(&self) -> bool {
        is_serving(self.turn())
    }

    /// Whether the connection has had no request yet.
    pub(crate) fn is_unused(&self) -> bool {
        self.turn() == 0
    }

    fn turn(&self) -> u64 {
        self.turn.load(Ordering::Acquire)
    }
}

fn is_serving(turn: u64) -> bool {
    turn % 2 == 1
}

/// The stream and its state after hyper has finished with it.
pub(crate) struct Ended<S> {
    /// The stream.
    pub stream: S,
    /// Why the last request was refused, if the client has not been told yet.
    pub refusal: Option<ConnectionRefusal>,
    /// The first bytes of that request's head.
    pub(crate) head_start: Vec<u8>,
}

/// Wraps a connection's stream for hyper, and enforces the timeouts.
pub(crate) struct Watched<S> {
    stream: S,
    times: Times,
    activity: Arc<Activity>,
    /// The value of the `activity` counter to which `head`, `head_start` and `read_timer` belong.
    turn: u64,
    head: Head,
    head_start: Vec<u8>,
    read_timer: Timer,
    write_timer: Timer,
    refusal: Option<ConnectionRefusal>,
    /// Set if hyper has ended because it has sent the head of this body.
    pub(super) endless: Option<EndlessBody>,
}

/// How much of the next request's head has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Head {
    Nothing,
    /// This many bytes of the request line, which is still incomplete.
    PartOfFirstLine(usize),
    /// The complete request line, with its length.
    FirstLine(usize),
}

impl<S> Watched<S> {
    /// Watches `stream`.
    pub(crate) fn new(stream: S, times: Times, activity: Arc<Activity>) -> Self {
        Self {
            stream,
            times,
            activity,
            turn: 0,
            head: Head::Nothing,
            head_start: Vec::new(),
            read_timer: Timer::default(),
            write_timer: Timer::default(),
            refusal: None,
            endless: None,
        }
    }

    /// Returns the inner stream, with any pending refusal.
    pub(crate) fn end(self) -> Ended<S> {
        Ended { stream: self.stream, refusal: self.refusal, head_start: self.head_start }
    }

    /// Resets the state of the head and the read timer if a request has begun or ended since the last call.
    fn catch_up(&mut self) {
        let turn = self.activity.turn();
        if turn != self.turn {
            self.turn = turn;
            self.head = Head::Nothing;
            self.head_start.clear();
            self.read_timer.disarm();
        }
    }

    fn arrived(&mut self, bytes: &[u8]) {
        if is_serving(self.turn) || bytes.is_empty() {
            return;
        }
        if self.head == Head::Nothing {
            self.head = Head::PartOfFirstLine(0);
            self.read_timer.disarm(); // from idleness to the head's own time
        }
        let free_bytes = HEAD_START_BYTES_MAX - self.head_start.len();
        self.head_start.extend_from_slice(&bytes[..bytes.len().min(free_bytes)]);
        if let Head::PartOfFirstLine(before) = self.head {
            self.head = match bytes.iter().position(|byte| *byte == b'\n') {
                Some(end) => Head::FirstLine(before + end),
                None => Head::PartOfFirstLine(before + bytes.len()),
            };
        }
    }

    /// Called when no input is ready. Ends the connection if the idle or header timeout has expired.
    fn poll_silence(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if is_serving(self.turn) {
            return Poll::Pending;
        }
        match self.head {
            Head::Nothing => {
                ready!(self.read_timer.poll(cx, self.times.idle_max));
                Poll::Ready(Ok(())) // to hyper, the end of the input: an orderly close
            }
            Head::PartOfFirstLine(_) | Head::FirstLine(_) => {
                ready!(self.read_timer.poll(cx, self.times.head_max));
                self.refusal = Some(ConnectionRefusal::HeadTooSlow);
                Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
            }
        }
    }

    /// Detects an error response that hyper has generated itself, and records its reason. Such a response has an empty
    /// body, which InsiDB's errors never have.
    fn take_automatic_answer(&mut self, bytes: &[u8]) -> bool {
        let refusal = match bytes.get(..13) {
            Some(b"HTTP/1.1 400 ") => ConnectionRefusal::NotHttp,
            Some(b"HTTP/1.1 414 ") => ConnectionRefusal::UrlTooLong,
            Some(b"HTTP/1.1 431 ") => match self.head {
                // hyper reports 431 for any head that is too large. If the request line is the cause, report the URL
                // instead.
                Head::PartOfFirstLine(_) => ConnectionRefusal::UrlTooLong,
                Head::FirstLine(bytes) if bytes > FIRST_LINE_BYTES_MAX => ConnectionRefusal::UrlTooLong,
                Head::Nothing | Head::FirstLine(_) => ConnectionRefusal::HeadersTooLarge,
            },
            _ => return false,
        };
        let is_empty = bytes.windows(EMPTY.len()).any(|window| window.eq_ignore_ascii_case(EMPTY));
        if is_empty {
            self.refusal = Some(refusal);
        }
        is_empty
    }
}

const EMPTY: &[u8] = b"\r\ncontent-length: 0\r\n";

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        this.catch_up();
        let before = buf.filled().len();
        match Pin::new(&mut this.stream).poll_read(cx, buf) {
            Poll::Ready(read) => {
                this.arrived(&buf.filled()[before..]);
                Poll::Ready(read)
            }
            Poll::Pending => this.poll_silence(cx),
        }
    }
}

impl<S: AsyncWrite + Unpin> Watched<S> {
    /// Polls a write operation, and fails it if the client has read nothing for `write_stall_max`.
    fn poll_timed<T>(
        &mut self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        match poll(Pin::new(&mut self.stream), cx) {
            Poll::Ready(done) => {
                self.write_timer.disarm();
                Poll::Ready(done)
            }
            Poll::Pending => {
                ready!(self.write_timer.poll(cx, self.times.write_stall_max));
                Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
            }
        }
    }

    /// Starts the idle timer after a response. hyper polled the input while the request was being served, and does not
    /// poll it again until the task is woken.
    fn await_idleness(&mut self, cx: &mut Context<'_>) {
        self.catch_up();
        let is_idle = !is_serving(self.turn) && self.head == Head::Nothing;
        if is_idle && self.read_timer.poll(cx, self.times.idle_max).is_ready() {
            // The timer expired between the last read and this flush, so nothing would wake the task. Restart the
            // timer.
            self.read_timer.disarm();
            let _ = self.read_timer.poll(cx, self.times.idle_max);
        }
    }

    /// Polls a write, and resets the idle timer on progress: a client that is reading a long response is not idle.
    /// Flushes do not reset it, since hyper flushes at every wake-up, even with nothing to send.
    fn poll_taken(
        &mut self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let written = ready!(self.poll_timed(cx, poll));
        if self.head == Head::Nothing {
            self.read_timer.disarm();
        }
        Poll::Ready(written)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.take_automatic_answer(buf) {
            return Poll::Ready(Ok(buf.len()));
        }
        if buf.len() > WRITE_BYTES_MAX {
            fair::checkpoint();
        }
        self.poll_taken(cx, |stream, cx| stream.poll_write(cx, &buf[..buf.len().min(WRITE_BYTES_MAX)]))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if bufs.first().is_some_and(|buf| self.take_automatic_answer(buf)) {
            return Poll::Ready(Ok(bufs.iter().map(|buf| buf.len()).sum()));
        }
        if bufs.iter().any(|buf| buf.len() > WRITE_BYTES_MAX)
            && let Some(first) = bufs.iter().find(|buf| !buf.is_empty())
        {
            return self.poll_write(cx, first);
        }
        self.poll_taken(cx, |stream, cx| stream.poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = self.poll_timed(cx, |stream, cx| stream.poll_flush(cx));
        if matches!(flushed, Poll::Ready(Ok(()))) && self.activity.has_endless.load(Ordering::Acquire) {
            // hyper flushes only when it has written all that it had. An error makes it return the stream.
            (self.endless, self.head_start) = (self.activity.take_endless(), Vec::new());
            return Poll::Ready(Err(io::Error::other("the connection sends the body itself")));
        }
        self.await_idleness(cx);
        flushed
    }

    /// Only flushes. The caller of [`Watched::end`] closes the stream, since it may still have to send an error.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_timed(cx, |stream, cx| stream.poll_flush(cx))
    }
}

/// A reusable timer that allocates only once.
#[derive(Default)]
struct Timer {
    sleep: Option<Pin<Box<Sleep>>>,
    armed: bool,
}

impl Timer {
    fn disarm(&mut self) {
        self.armed = false;
    }

    /// Ready when `after` has passed since the timer was first polled after being disarmed.
    fn poll(&mut self, cx: &mut Context<'_>, after: Duration) -> Poll<()> {
        let sleep = self.sleep.get_or_insert_with(|| Box::pin(sleep(after)));
        if !self.armed {
            self.armed = true;
            sleep.as_mut().reset(fair::now() + after);
        }
        sleep.as_mut().poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The refusal that results when these pieces of a head have arrived and hyper responds 431.
    fn refusal_of(pieces: &[&str]) -> ConnectionRefusal {
        let time = Duration::from_secs(1);
        let times = Times { head_max: time, idle_max: time, write_stall_max: time };
        let mut watched = Watched::new(tokio::io::empty(), times, Arc::default());
        for piece in pieces {
            watched.arrived(piece.as_bytes());
        }
        assert!(watched.take_automatic_answer(b"HTTP/1.1 431 T\r\ncontent-length: 0\r\n\r\n"));
        watched.end().refusal.unwrap()
    }

    #[test]
    fn a_head_that_is_too_large_is_told_from_a_url_that_is_however_it_arrives() {
        let long = "a".repeat(200_000);
        let (url, header) =
            (format!("GET /{long} HTTP/1.1\r\nHost: x\r\n\r\n"), format!("GET / HTTP/1.1\r\nX: {long}"));
        for pieces in [&[&url[..]][..], &[&url[..9], &url[9..]], &[&url[..150_000]], &[&url[..9], &url[9..150_000]]] {
            assert_eq!(refusal_of(pieces), ConnectionRefusal::UrlTooLong);
        }
        for pieces in [&[&header[..]][..], &[&header[..9], &header[9..]]] {
            assert_eq!(refusal_of(pieces), ConnectionRefusal::HeadersTooLarge);
        }
    }
}
