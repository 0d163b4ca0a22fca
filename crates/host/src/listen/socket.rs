//! A client's socket. It follows its task to another runtime, or each of its events would wake the former runtime's thread too. It also
//! keeps the tally of its [buffers](super::buffers).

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

use super::buffers::Tally;

/// A socket that only one task uses.
pub(super) struct Socket {
    /// `None` after a runtime has refused it.
    stream: Option<TcpStream>,
    runtime: Id,
    tally: Tally,
}

impl Socket {
    /// The stream must belong to the current runtime.
    pub(super) fn new(stream: TcpStream, tally: Tally) -> Self {
        Self { stream: Some(stream), runtime: Handle::current().id(), tally }
    }

    fn parts(&mut self) -> io::Result<(Pin<&mut TcpStream>, &mut Tally)> {
        if self.runtime != Handle::current().id() {
            self.follow()?;
        }
        Ok((Pin::new(self.stream.as_mut().ok_or(io::ErrorKind::NotConnected)?), &mut self.tally))
    }

    fn poll_written(
        &mut self,
        write: impl FnOnce(Pin<&mut TcpStream>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let (stream, tally) = self.parts()?;
        let written = write(stream);
        tally.note_write(written.is_pending());
        written
    }

    #[cold]
    #[inline(never)]
    fn follow(&mut self) -> io::Result<()> {
        if let Some(stream) = self.stream.take() {
            (self.stream, self.runtime) = (Some(TcpStream::from_std(stream.into_std()?)?), Handle::current().id());
        }
        Ok(())
    }
}

impl AsyncRead for Socket {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let ((mut stream, tally), free_bytes) = (self.parts()?, to.remaining());
        let read = stream.as_mut().poll_read(context, to);
        tally.note_read(&stream, free_bytes - to.remaining(), to.remaining() == 0)?;
        read
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_written(|stream| stream.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_written(|stream| stream.poll_write_vectored(context, pieces))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// A TCP socket has nothing to flush.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.parts()?.0.poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;
    use socket2::SockRef;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
        runtime::Builder,
    };

    use super::{super::Buffers, *};

    async fn connect(listener: &TcpListener, buffers: &Arc<Buffers>) -> Socket {
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let tally = Tally::new(buffers.clone(), &stream).unwrap();
        Socket::new(stream, tally)
    }

    #[tokio::test]
    async fn unread_input_and_stalled_output_count() {
        let (listener, buffers) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Buffers::new(0));
        let mut socket = connect(&listener, &buffers).await;
        let mut other_end = listener.accept().await.unwrap().0;
        other_end.write_all(b"abc").await.unwrap();
        assert_eq!((socket.read(&mut [0; 2]).await.unwrap(), buffers.held_bytes()), (2, 1));
        other_end.write_all(&[0; 60_000]).await.unwrap();
        while buffers.held_bytes() != 128 << 10 {
            socket.read_u8().await.unwrap();
        }
        while socket.read(&mut [0; 1 << 16]).now_or_never().is_some() {}
        assert_eq!(buffers.held_bytes(), 0);
        while socket.write(&[0; 1 << 16]).now_or_never().is_some() {}
        assert_eq!(buffers.held_bytes(), 96 << 10);
        drop(socket);
        assert_eq!(buffers.held_bytes(), 0);
    }

    #[tokio::test]
    async fn only_as_many_receive_buffers_grow_as_the_memory_allows() {
        let (listener, buffers) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Buffers::new(32 << 20));
        let after_upload = async || {
            let (mut socket, mut bytes) = (connect(&listener, &buffers).await, [0, 1].map(|_| vec![0; 8 << 20]));
            let (mut other_end, [sent, received]) = (listener.accept().await.unwrap().0, &mut bytes);
            tokio::try_join!(other_end.write_all(sent), socket.read_exact(received)).unwrap();
            (SockRef::from(socket.stream.as_ref().unwrap()).recv_buffer_size().unwrap() > 128 << 10, socket)
        };
        let ((is_first_wide, first), (is_second_wide, _second)) = (after_upload().await, after_upload().await);
        drop(first);
        assert_eq!([is_first_wide, is_second_wide, after_upload().await.0], [true, false, true]);
    }

    #[test]
    fn it_keeps_its_input_and_outlives_the_runtime_that_it_has_left() {
        let [former, next] = [(); 2].map(|()| Builder::new_current_thread().enable_io().build().unwrap());
        let listener = next.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let mut socket = former.block_on(connect(&listener, &Buffers::new(0)));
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
