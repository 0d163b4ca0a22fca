//! Serves one HTTP connection.
//!
//! 1. A connection over `connections_max` is surplus. Its first request gets 503, unless its tenant gets a place in the
//!    reserve, or it is a health check or a metrics scrape. Without such a place, the connection is then closed.
//! 2. hyper reads requests from a [`stream::Watched`], which enforces the timeouts for headers, idle connections and
//!    slow readers.
//! 3. hyper rejects a request head that is too large, malformed or too slow without an explanation. [`unread`] sends a
//!    normal error response instead, and [`other_protocol`] recognizes clients that do not speak HTTP/1.
//! 4. The socket is drained before it is closed: see [`listen::close`](close).
//! 5. At a shutdown, a client may be sending a request on a keep-alive connection. If the connection were simply
//!    closed, it could not tell whether the request was executed. So each connection serves one more request, with
//!    `Connection: close`, or is closed after [`FAREWELL_TIME_MAX`] of silence. A killed connection ends in the same way,
//!    because behind a proxy its next request may be another tenant's.
//! 6. hyper sends only the head of a response that may never end. The connection then [sends the body](endless).

use std::{convert::Infallible, mem, pin, sync::Arc};

use axum::{
    body::Body,
    http::{
        HeaderValue, Request, Version,
        header::{CONNECTION, HOST},
    },
    response::Response,
};
use bytes::Bytes;
use futures_util::{
    FutureExt,
    future::{Abortable, FusedFuture},
    stream::pending,
};
use host::listen::{Connection, Protocol, Stream, close, told_to_stop};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use service::journal::WaitsFor;
use timing::{FAREWELL_TIME_MAX, LINGER_TIME_MAX};
use tokio::{
    io::AsyncWriteExt,
    sync::watch,
    time::{sleep, timeout},
};

use crate::{dispatch::Router, error::ConnectionRefusal, layers::Admission, origin::Origin};

mod endless;
mod other_protocol;
mod stream;
mod unread;

use endless::EndlessBody;
use stream::{Activity, Ended, Watched};

/// The most bytes of a request's head: a URL of 65,534 bytes, and as much again for headers.
const HEAD_BYTES_MAX: usize = 128 * 1024;
/// The most bytes that hyper buffers of a connection's input or output.
const BUFFER_BYTES_MAX: usize = 256 * 1024;

impl Protocol for Router {
    async fn serve(&self, stream: impl Stream, connection: Connection) {
        let Connection { peer, surplus, times, mut shutdown, .. } = connection;
        let (origin, killed) = Origin::new(&self.app.service, peer, surplus);
        let activity = Arc::new(Activity::default());
        let stream = Watched::new(stream, times, activity.clone());
        let stopping = shutdown.clone();
        let mut must_end = pin::pin!(Abortable::new(told_to_stop(&mut shutdown), killed).map(drop).fuse());
        let answers = Answers { router: self, origin, activity: activity.clone(), stopping };
        let service = service_fn(|request: Request<Incoming>| answers.answer(request));
        let mut builder = http1::Builder::new();
        let mut was_silent = false;
        // A client that shuts down its sending side after the request still gets the response.
        builder
            .half_close(true)
            .header_read_timeout(None)
            .max_header_size(HEAD_BYTES_MAX)
            .max_buf_size(BUFFER_BYTES_MAX);
        let mut connection = builder.serve_connection(TokioIo::new(stream), service);
        let done = tokio::select! {
            done = &mut connection => done,
            () = &mut must_end => {
                match timeout(FAREWELL_TIME_MAX, &mut connection).await {
                    Ok(done) => done,
                    Err(_) => {
                        was_silent = !activity.is_serving();
                        pin::Pin::new(&mut connection).graceful_shutdown();
                        (&mut connection).await
                    }
                }
            }
        };
        let http1::Parts { io, read_buf: unread, .. } = connection.into_parts();
        let mut stream = io.into_inner();
        if let Some(body) = stream.endless.take() {
            drop((done, unread));
            return send_endless(body, stream, must_end).await;
        }
        if let Err(error) = done {
            tracing::debug!(%error, "connection ended");
        }
        let Ended { mut stream, refusal, head_start } = stream.end();
        if was_silent {
            // No response is in flight that a reset could discard, so there is no need to drain the socket.
            drop(timeout(LINGER_TIME_MAX, stream.shutdown()).await);
            return;
        }
        let closing = async {
            // After a request, `head_start` may hold the rest of a refused body.
            if let Some(reply) = activity.is_unused().then(|| other_protocol::reply(&head_start)).flatten() {
                stream.write_all(reply).await?;
            } else if let Some(reason) = refusal {
                // hyper may have consumed a malformed head, so use the saved copy of its first bytes.
                let head = if reason == ConnectionRefusal::NotHttp { &head_start[..] } else { &unread[..] };
                unread::refuse(self, reason, head, &mut stream).await;
            }
            close(stream).await
        };
        // Errors while closing do not matter.
        drop(timeout(LINGER_TIME_MAX, closing).await);
    }
}

/// Sends an endless body, and closes the connection. At a shutdown the body ends by itself, but a client that does not
/// read must not delay the exit.
async fn send_endless(body: EndlessBody, mut stream: Watched<impl Stream>, must_end: impl FusedFuture) {
    let cut_off = async {
        if !must_end.is_terminated() {
            must_end.await;
        }
        sleep(FAREWELL_TIME_MAX).await;
    };
    let sent = tokio::select! {
        biased;
        sent = body.send(&mut stream) => sent,
        () = cut_off => return,
    };
    match sent {
        Ok(()) => drop(timeout(LINGER_TIME_MAX, close(stream.end().stream)).await),
        Err(error) => tracing::debug!(%error, "connection ended"),
    }
}

/// Answers the requests of one connection.
struct Answers<'a> {
    router: &'a Router,
    origin: Origin,
    activity: Arc<Activity>,
    stopping: watch::Receiver<bool>,
}

impl Answers<'_> {
    async fn answer(&self, request: Request<Incoming>) -> Result<Response, Infallible> {
        self.activity.request_began();
        self.origin.connection.wait_for(WaitsFor::Reply);
        fair::restart_lap();
        let is_chunked = request.version() >= Version::HTTP_11;
        let request = request.map(Body::new);
        let mut answer = self.router.answer(self.admit(&request), request).await;
        let is_endless = answer.extensions().get::<crate::response::Endless>().is_some();
        if is_endless || self.origin.must_close() || self.origin.connection.is_closed() || *self.stopping.borrow() {
            answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        self.origin.connection.wait_for(if is_endless { WaitsFor::Message } else { WaitsFor::Request });
        if is_endless {
            let body = mem::replace(answer.body_mut(), Body::from_stream(pending::<Result<Bytes, Infallible>>()));
            self.activity.leave_endless(EndlessBody { body, is_chunked });
        } else {
            // Behind a proxy, the next request may be another tenant's.
            fair::exempt();
            self.activity.request_ended();
        }
        Ok(answer)
    }

    /// Checks a request before it is routed.
    fn admit(&self, request: &Request<Body>) -> Admission<'_> {
        let hosts = request.headers().get_all(HOST).iter().count();
        // RFC 9112 section 3.2; HTTP/1.0 knows no such header.
        if hosts > 1 || hosts == 0 && request.version() >= Version::HTTP_11 {
            return Err(ConnectionRefusal::Host);
        }
        let is_refused = self.origin.must_close() && !self.router.serves_surplus(request);
        if is_refused { Err(ConnectionRefusal::TooManyConnections) } else { Ok(&self.origin) }
    }
}
