//! The clients of [HTTP](insidb_testkit::http) and of [Redis](insidb_testkit::redis) on a socket of tokio.

use std::{io, net::SocketAddr};

use insidb_testkit::{
    http::{Answer, Responses},
    redis::{self, Replies, Reply},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

/// The size of one read.
const READ_BYTES: usize = 16 * 1024;

/// A connection that carries one request at a time.
pub(crate) struct Connection {
    stream: TcpStream,
    responses: Responses,
    replies: Replies,
}

/// The outcome of an HTTP request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Exchange {
    pub(crate) status: u16,
    /// Whether the server closes the connection after this response.
    pub(crate) is_last: bool,
}

impl Connection {
    pub(crate) async fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, responses: Responses::default(), replies: Replies::default() })
    }

    /// Sends a Redis command, and reads its reply.
    pub(crate) async fn call(&mut self, arguments: &[&str]) -> io::Result<Reply> {
        let Self { stream, responses, replies } = self;
        stream.write_all(&redis::command(arguments)).await?;
        read(stream, responses, |responses| replies.take(&mut responses.received)).await
    }

    /// Sends an HTTP request, and reads its response to the end. A node may respond before it has read all of the
    /// request, and close.
    pub(crate) async fn exchange(&mut self, request: &[u8]) -> io::Result<Exchange> {
        let Self { stream, responses, .. } = self;
        let (mut reader, mut writer) = stream.split();
        let answer = async {
            let head: Answer = read(&mut reader, responses, Responses::head).await?;
            read(&mut reader, responses, |responses| responses.body(&head)).await?;
            let is_last = head.header("connection").is_some_and(|value| value.eq_ignore_ascii_case("close"));
            Ok(Exchange { status: head.status, is_last })
        };
        tokio::pin!(answer);
        tokio::select! {
            biased;
            sent = writer.write_all(request) => {
                let answered = answer.await;
                // A response that arrived before the close counts. Otherwise report the error of the send.
                answered.map_err(|error| sent.err().unwrap_or(error))
            }
            answered = &mut answer => answered.map(|answer| Exchange { is_last: true, ..answer }),
        }
    }
}

/// Receives until `part` is complete.
async fn read<T>(
    socket: &mut (impl AsyncRead + Unpin),
    responses: &mut Responses,
    mut part: impl FnMut(&mut Responses) -> io::Result<Option<T>>,
) -> io::Result<T> {
    loop {
        if let Some(part) = part(responses)? {
            return Ok(part);
        }
        responses.received.reserve(READ_BYTES);
        if socket.read_buf(&mut responses.received).await? == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the node closed the connection"));
        }
    }
}
