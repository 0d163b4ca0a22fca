//! Tells a client that connects to a TLS port without TLS what is wrong, in the client's own protocol.

use std::io;

use timing::LINGER_TIME_MAX;
use tokio::{io::AsyncWriteExt, net::TcpStream, time::timeout};

use super::close;

/// The response to an HTTP client. Its body ends when the connection is closed.
///
/// The status is 503 and not 400, so that a client with several URLs tries the next one.
const HTTP_RESPONSE: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\n\
    content-type: text/plain; charset=utf-8\r\n\
    cache-control: no-store\r\n\
    connection: close\r\n\r\n\
    This port requires TLS: use https://\n";
const REDIS_REPLY: &[u8] = b"-ERR this port requires TLS: use rediss://, or redis-cli --tls\r\n";

/// If the first byte begins an HTTP method or a RESP array, sends the matching error, closes the connection and fails.
/// Otherwise returns the socket with its input unread.
pub(super) async fn refuse(mut socket: TcpStream) -> io::Result<TcpStream> {
    let mut first = [0];
    socket.peek(&mut first).await?;
    let reply = match first {
        [b'A'..=b'Z'] => HTTP_RESPONSE,
        [b'*'] => REDIS_REPLY,
        _ => return Ok(socket),
    };
    socket.write_all(reply).await?;
    drop(timeout(LINGER_TIME_MAX, close(socket)).await);
    Err(io::Error::other("the client does not use TLS"))
}
