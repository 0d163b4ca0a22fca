//! Where the replies of a pipeline go.

use std::{future::pending, io, time::Duration};

use host::listen::Stream;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

/// The most bytes of all replies to one HTTP request.
const COLLECTED_BYTES_MAX: usize = 64 << 20;

/// The way to a pipeline's client.
pub(super) enum Link {
    /// A Redis connection, whose client may go without reading any byte of a reply for `write_stall_max`.
    Socket { stream: Box<dyn Stream>, write_stall_max: Duration },
    /// The replies so far to the commands of an HTTP request.
    Collected(Vec<u8>),
}

impl Link {
    /// Appends input to the buffer, and returns its size. 0 means that the client has closed the connection.
    pub(super) async fn read(&mut self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        match self {
            Self::Socket { stream, .. } => stream.read_buf(buffer).await,
            Self::Collected(_) => pending().await,
        }
    }

    /// Passes replies on. After an error, the client has only some of them.
    pub(super) async fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Socket { .. } if bytes.is_empty() => Ok(()),
            Self::Socket { stream, write_stall_max } => {
                while !bytes.is_empty() {
                    match timeout(*write_stall_max, stream.write(bytes)).await?? {
                        0 => return Err(io::ErrorKind::WriteZero.into()),
                        count => bytes = &bytes[count..],
                    }
                }
                timeout(*write_stall_max, stream.flush()).await?
            }
            Self::Collected(replies) => {
                let free_bytes = COLLECTED_BYTES_MAX - replies.len();
                replies.extend_from_slice(&bytes[..bytes.len().min(free_bytes)]);
                if bytes.len() <= free_bytes { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
            }
        }
    }
}
