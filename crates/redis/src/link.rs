//! The way to a client: where its replies go, and the input that arrives while one of its commands waits.

use std::{future::pending, io, pin::pin, time::Duration};

use futures_util::FutureExt;
use host::listen::Stream;
use service::ledger::{Reservation, SMALL_ANSWER_BYTES};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

/// The most bytes of all replies to one HTTP request.
pub(super) const COLLECTED_BYTES_MAX: usize = 64 << 20;
/// The most bytes of one write to a socket, between two checkpoints.
const WRITE_BYTES_MAX: usize = 256 * 1024;
/// So much input is read before a blocking pop's first attempt. Twice as much needs no reservation.
pub(super) const SMALL_INPUT_BYTES: usize = 64 * 1024;

/// The way to a pipeline's client.
pub(super) struct Link {
    pub(super) transport: Transport,
    /// Input that has arrived while a command was waiting, and the memory reserved for it.
    pub(super) early_input: Vec<u8>,
    pub(super) early_reserved: Option<Reservation>,
    /// Why the link was lost while commands were being executed.
    pub(super) error: Option<io::Error>,
}

pub(super) enum Transport {
    /// A Redis connection, whose client may go without reading any byte of a reply for `write_stall_max`.
    Socket { stream: Box<dyn Stream>, write_stall_max: Duration },
    /// The replies so far to the commands of an HTTP request, and their reservation.
    Collected(Vec<u8>, Reservation),
}

/// As [`timeout`], without the cost of a timer if the future is ready.
async fn within<F: Future>(time: Duration, future: F, on_wait: impl FnOnce()) -> io::Result<F::Output> {
    let mut future = pin!(future);
    match future.as_mut().now_or_never() {
        Some(output) => Ok(output),
        None => {
            on_wait();
            Ok(Box::pin(timeout(time, future)).await?)
        }
    }
}

impl Link {
    pub(super) fn new(transport: Transport) -> Self {
        Self { transport, early_input: Vec::new(), early_reserved: None, error: None }
    }

    /// Reads further commands while one waits, and returns their size. Only so does the node learn that the client has gone,
    /// because the end of a stream comes after all its data. That is an error.
    pub(super) async fn read_early(&mut self) -> io::Result<usize> {
        if self.early_input.len() >= SMALL_INPUT_BYTES {
            self.early_input.reserve(SMALL_INPUT_BYTES);
        }
        match self.transport.read(&mut self.early_input).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            count => Ok(count),
        }
    }
}

impl Transport {
    /// Appends input to the buffer, and returns its size. 0 means that the client has closed the connection.
    pub(super) async fn read(&mut self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        match self {
            Self::Socket { stream, .. } => stream.read_buf(buffer).await,
            Self::Collected(..) => pending().await,
        }
    }

    /// Passes replies on, and calls `on_wait` before it waits for the client. After an error, the client has only some of them.
    pub(super) async fn write(&mut self, mut bytes: &[u8], mut on_wait: impl FnMut()) -> io::Result<()> {
        match self {
            Self::Socket { .. } if bytes.is_empty() => Ok(()),
            Self::Socket { stream, write_stall_max } => {
                while !bytes.is_empty() {
                    match within(
                        *write_stall_max,
                        stream.write(&bytes[..bytes.len().min(WRITE_BYTES_MAX)]),
                        &mut on_wait,
                    )
                    .await??
                    {
                        0 => return Err(io::ErrorKind::WriteZero.into()),
                        count => bytes = &bytes[count..],
                    }
                    if !bytes.is_empty() {
                        fair::checkpoint();
                    }
                }
                within(*write_stall_max, stream.flush(), on_wait).await?
            }
            Self::Collected(replies, reserved) => {
                let free_bytes = COLLECTED_BYTES_MAX - replies.len();
                let taken = &bytes[..bytes.len().min(free_bytes)];
                if replies.len() + taken.len() > SMALL_ANSWER_BYTES {
                    reserved.add(taken.len()).map_err(|_| io::ErrorKind::OutOfMemory)?;
                }
                if replies.len() > WRITE_BYTES_MAX && replies.len() + taken.len() > replies.capacity() {
                    fair::apart(|| fair::grow(replies, (replies.len() + taken.len()).max(2 * replies.capacity())));
                }
                for piece in taken.chunks(WRITE_BYTES_MAX) {
                    replies.extend_from_slice(piece);
                    fair::checkpoint();
                }
                if bytes.len() <= free_bytes { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
            }
        }
    }
}
