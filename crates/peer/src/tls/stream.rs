//! A connection between two nodes, which has TLS unless the peer's release lacks it.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use host::listen::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsStream;
use tonic::transport::server::Connected;

/// Whether this node may talk to peers in plain text, as releases up to 0.7.0 need. It is forbidden by default, and only
/// the node's own data directory and settings allow it, never a peer. Clones share the value.
#[derive(Clone, Debug, Default)]
pub struct Plaintext(Arc<AtomicBool>);

impl Plaintext {
    /// Allows or forbids plain text. Once it is forbidden, open connections without TLS fail at their next read or write.
    pub fn set_allowed(&self, is_allowed: bool) {
        self.0.store(is_allowed, Ordering::Relaxed);
    }

    /// Whether plain text is allowed now.
    pub fn is_allowed(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Either end of a connection between nodes.
pub(crate) enum PeerStream<S> {
    Tls(Box<TlsStream<S>>),
    Plain(S, Plaintext),
}

impl<S: Stream> PeerStream<S> {
    pub(crate) fn tls(stream: impl Into<TlsStream<S>>) -> Self {
        Self::Tls(Box::new(stream.into()))
    }

    fn usable(&mut self) -> io::Result<Pin<&mut dyn Stream>> {
        let stream: &mut dyn Stream = match self {
            Self::Tls(stream) => &mut **stream,
            Self::Plain(stream, plaintext) if plaintext.is_allowed() => stream,
            Self::Plain(..) => return Err(io::Error::other("the cluster no longer allows plain text")),
        };
        Ok(Pin::new(stream))
    }
}

impl<S: Connected> Connected for PeerStream<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> S::ConnectInfo {
        match self {
            Self::Tls(stream) => stream.get_ref().0.connect_info(),
            Self::Plain(stream, _) => stream.connect_info(),
        }
    }
}

impl<S: Stream> AsyncRead for PeerStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.usable()?.poll_read(cx, buf)
    }
}

impl<S: Stream> AsyncWrite for PeerStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.usable()?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.usable()?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.usable()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.usable()?.poll_shutdown(cx)
    }
}
