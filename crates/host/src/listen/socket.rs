//! A socket that follows its task to another runtime. Otherwise each of its events would wake the former runtime's thread too.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    runtime::{Handle, Id},
};

/// A socket that only one task uses.
pub(super) struct Socket {
    /// `None` after a runtime has refused it.
    stream: Option<TcpStream>,
    runtime: Id,
}

impl Socket {
    /// The stream must belong to the current runtime.
    pub(super) fn new(stream: TcpStream) -> Self {
        Self { stream: Some(stream), runtime: Handle::current().id() }
    }

    fn stream(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        if self.runtime != Handle::current().id() {
            self.follow()?;
        }
        self.stream.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }

    #[cold]
    #[inline(never)]
    fn follow(&mut self) -> io::Result<()> {
        if let Some(stream) = self.stream.take() {
            *self = Self::new(TcpStream::from_std(stream.into_std()?)?);
        }
        Ok(())
    }
}

impl AsyncRead for Socket {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_read(context, to)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// A TCP socket has nothing to flush.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
        runtime::Builder,
    };

    use super::*;

    #[test]
    fn it_keeps_its_input_and_outlives_the_runtime_that_it_has_left() {
        let [former, next] = [(); 2].map(|()| Builder::new_current_thread().enable_io().build().unwrap());
        let listener = next.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let connecting = async { Socket::new(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap()) };
        let mut socket = former.block_on(connecting);
        let mut other_end = next.block_on(listener.accept()).unwrap().0;
        next.block_on(other_end.write_all(b"ab")).unwrap();
        assert_eq!(former.block_on(socket.read_u8()).unwrap(), b'a');
        assert_eq!(next.block_on(socket.read_u8()).unwrap(), b'b');
        drop(former);
        next.block_on(async {
            let (read, written) = tokio::join!(socket.read_u8(), other_end.write_all(b"c"));
            assert_eq!((read.unwrap(), written.unwrap()), (b'c', ()));
        });
    }
}
