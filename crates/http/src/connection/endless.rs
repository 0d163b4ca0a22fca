//! Sends the body of a response that may never end, such as a watch.
//!
//! hyper sends the head, and is then dropped. It would keep 16 KiB of buffers for each connection, and it does not
//! notice that a client has left until the next write fails. The connection serves no further request.

use std::io;

use axum::body::Body;
use bytes::Buf;
use http_body_util::BodyExt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// An endless body whose head hyper sends.
pub(super) struct EndlessBody {
    pub(super) body: Body,
    /// Whether the head announces chunks. HTTP/1.0, which nginx speaks by default, has none.
    pub(super) is_chunked: bool,
}

impl EndlessBody {
    /// Sends the body until it ends or the client closes its side of the connection.
    ///
    /// # Errors
    /// When the client has left, or has read nothing for too long.
    pub(super) async fn send(mut self, stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<()> {
        loop {
            let frame = tokio::select! {
                biased;
                frame = self.body.frame() => frame,
                error = closed(stream) => return Err(error),
            };
            let Some(frame) = frame else { break };
            fair::checkpoint();
            let data = frame.map_err(io::Error::other)?.into_data().unwrap_or_default();
            let (size, end) =
                if self.is_chunked { (format!("{:x}\r\n", data.len()), "\r\n") } else { Default::default() };
            // An empty chunk would end the body.
            if !data.is_empty() {
                stream.write_all_buf(&mut Buf::chain(size.as_bytes(), data).chain(end.as_bytes())).await?;
                stream.flush().await?;
            }
        }
        if self.is_chunked {
            stream.write_all(b"0\r\n\r\n").await?;
        }
        stream.flush().await
    }
}

/// Discards input until it ends.
async fn closed(stream: &mut (impl AsyncRead + Unpin)) -> io::Error {
    loop {
        match stream.read(&mut [0; 64]).await {
            Ok(0) => return io::ErrorKind::UnexpectedEof.into(),
            Ok(_) => {}
            Err(error) => return error,
        }
    }
}
