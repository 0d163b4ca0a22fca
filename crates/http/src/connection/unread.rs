//! Answers a request whose head hyper could not read.

use std::convert::Infallible;

use axum::{
    body::Body,
    http::{HeaderValue, Method, Request},
};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWrite;

use crate::{dispatch::Router, error::ConnectionRefusal};

/// Sends the error for an unparsable `head` on `stream`. It runs hyper on a substitute request, so the response has the
/// usual form.
pub(crate) async fn refuse<S: AsyncWrite + Unpin>(
    router: &Router,
    reason: ConnectionRefusal,
    head: &[u8],
    stream: &mut S,
) {
    let request = readable(head);
    let service = service_fn(|request: Request<Incoming>| async {
        Ok::<_, Infallible>(router.answer(Err(reason), request.map(Body::new)).await)
    });
    let stream = TokioIo::new(tokio::io::join(&request[..], stream));
    let answered = http1::Builder::new().half_close(true).keep_alive(false).serve_connection(stream, service).await;
    if let Err(error) = answered {
        tracing::debug!(%error, "connection ended");
    }
}

/// Builds a valid request from the parts of `head` that affect the response: the method and the first `Accept` header.
fn readable(head: &[u8]) -> Vec<u8> {
    let mut lines = head.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let method = lines.next().and_then(|line| line.split(|byte| *byte == b' ').next()).unwrap_or_default();
    // Replace an invalid method with a placeholder.
    let method = if Method::from_bytes(method).is_ok() { method } else { b"-" };
    let is_accept = |line: &&[u8]| {
        line.split_at_checked(ACCEPT.len())
            .is_some_and(|(name, value)| name.eq_ignore_ascii_case(ACCEPT) && HeaderValue::from_bytes(value).is_ok())
    };
    let accept = lines.take_while(|line| !line.is_empty()).find(is_accept).unwrap_or(b"accept: */*");
    [method, b" / HTTP/1.1\r\n", accept, b"\r\n\r\n"].concat()
}

const ACCEPT: &[u8] = b"accept:";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn method_and_accept_are_read_wherever_the_head_breaks_off() {
        for (head, expected) in [
            ("HEAD /x y HTTP/1.1\r\nHost: x\r\nAccept: a/b\r\n\r\n", "HEAD / HTTP/1.1\r\nAccept: a/b\r\n\r\n"),
            ("POST / HTTP/1.1\nX: y\nACCEPT:a/b\nAccept: c/d", "POST / HTTP/1.1\r\nACCEPT:a/b\r\n\r\n"),
            ("GET / HTTP/1.1\r\nAccept: \u{1}\r\n", "GET / HTTP/1.1\r\naccept: */*\r\n\r\n"),
            ("GET / HTTP/1.1\r\n\r\nAccept: a/b\r\n", "GET / HTTP/1.1\r\naccept: */*\r\n\r\n"),
            ("\u{16}\u{3}\u{1}", "- / HTTP/1.1\r\naccept: */*\r\n\r\n"),
            ("", "- / HTTP/1.1\r\naccept: */*\r\n\r\n"),
        ] {
            assert_eq!(String::from_utf8_lossy(&readable(head.as_bytes())), expected, "{head}");
        }
    }
}
