//! A connection that speaks HTTP.
//!
//! 1. A connection past the bound is surplus: its first request is read and answered with 503, and it is closed.
//! 2. hyper reads requests from a [`stream::Watched`], which enforces the time limits for heads, idleness and slow
//!    readers.
//! 3. hyper refuses some requests without a word: a head that is too large, that is no HTTP, or that arrives too
//!    slowly. Those are answered like every other request, as far as their heads can be read.
//! 4. The socket is closed gently: see [`listen::close`](close).
//! 5. At a shutdown a client may be sending on a connection that it keeps open, and could not tell whether a request
//!    that meets a close was done. So every such connection is served once more, and that answer says that it is the
//!    last. Only a connection that stays silent for [`FAREWELL_TIME_MAX`] is closed without one.

use std::{convert::Infallible, net::IpAddr, pin, sync::Arc, time::Duration};

use axum::{
    body::Body,
    http::{
        HeaderValue, Request, Version,
        header::{CONNECTION, HOST},
    },
    response::Response,
};
use host::listen::{Connection, FAREWELL_TIME_MAX, LINGER_TIME_MAX, Protocol, Stream, Times, close, told_to_stop};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::{io::AsyncWriteExt, sync::watch, time::timeout};

use crate::{dispatch::Router, error::ConnectionRefusal};

mod other_protocol;
mod stream;
mod unread;

use stream::{Activity, Ended, Watched};

/// A request's head, in bytes: a URL of 65,534 and as much again for headers.
const HEAD_BYTES_MAX: usize = 128 * 1024;
/// What hyper may hold of a connection's input or output, in bytes.
const BUFFER_BYTES_MAX: usize = 256 * 1024;
/// How long a connection past the bound may take for its request's head, or be silent.
const SURPLUS_TIME_MAX: Duration = Duration::from_secs(2);

impl Protocol for Router {
    async fn serve(&self, stream: impl Stream, connection: Connection) {
        let Connection { peer, is_surplus, times, mut shutdown } = connection;
        let activity = Arc::new(Activity::default());
        let times = if is_surplus { surplus_times(times) } else { times };
        let stream = Watched::new(stream, times, activity.clone());
        let stopping = shutdown.clone();
        let answers = Answers { router: self, peer: peer.ip(), is_surplus, activity: activity.clone(), stopping };
        let service = service_fn(|request: Request<Incoming>| answers.answer(request));
        let mut builder = http1::Builder::new();
        // A client may close its side once it has sent its request: it is answered all the same.
        let mut was_silent = false;
        builder
            .half_close(true)
            .keep_alive(!is_surplus)
            .header_read_timeout(None)
            .max_header_size(HEAD_BYTES_MAX)
            .max_buf_size(BUFFER_BYTES_MAX);
        let mut connection = builder.serve_connection(TokioIo::new(stream), service);
        let done = tokio::select! {
            done = &mut connection => done,
            () = told_to_stop(&mut shutdown) => {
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
        if let Err(error) = done {
            tracing::debug!(%error, "connection ended");
        }
        let http1::Parts { io, read_buf: unread, .. } = connection.into_parts();
        let Ended { mut stream, refusal, head_start } = io.into_inner().end();
        if was_silent {
            // No answer is on its way that a close could overtake.
            drop(timeout(LINGER_TIME_MAX, stream.shutdown()).await);
            return;
        }
        let closing = async {
            // After a request, `head_start` may hold the rest of a refused body.
            if let Some(reply) = activity.is_unused().then(|| other_protocol::reply(&head_start)).flatten() {
                stream.write_all(reply).await?;
            } else if let Some(reason) = refusal {
                // Of a head that hyper has read to its end, only the start is left.
                let head = if reason == ConnectionRefusal::NotHttp { &head_start[..] } else { &unread[..] };
                unread::refuse(self, reason, head, &mut stream).await;
            }
            close(stream).await
        };
        // Whatever fails now, the connection is over.
        drop(timeout(LINGER_TIME_MAX, closing).await);
    }
}

/// A connection past the bound has little time.
fn surplus_times(times: Times) -> Times {
    let [head_max, idle_max] = [times.head_max, times.idle_max].map(|time| time.min(SURPLUS_TIME_MAX));
    Times { head_max, idle_max, ..times }
}

/// Answers the requests of one connection.
struct Answers<'a> {
    router: &'a Router,
    peer: IpAddr,
    is_surplus: bool,
    activity: Arc<Activity>,
    stopping: watch::Receiver<bool>,
}

impl Answers<'_> {
    async fn answer(&self, request: Request<Incoming>) -> Result<Response, Infallible> {
        self.activity.request_began();
        let request = request.map(Body::new);
        let mut answer = match self.refusal(&request) {
            None => self.router.serve(self.peer, request).await,
            Some(reason) => self.router.refuse(reason, request).await,
        };
        if *self.stopping.borrow() {
            answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        self.activity.request_ended();
        Ok(answer)
    }

    /// Why the connection refuses a request, if it does.
    fn refusal(&self, request: &Request<Body>) -> Option<ConnectionRefusal> {
        let hosts = request.headers().get_all(HOST).iter().count();
        // RFC 9112 section 3.2; HTTP/1.0 knows no such header.
        if hosts > 1 || hosts == 0 && request.version() >= Version::HTTP_11 {
            return Some(ConnectionRefusal::Host);
        }
        (self.is_surplus && !self.router.is_probe(request)).then_some(ConnectionRefusal::TooManyConnections)
    }
}
