//! The way to a client: where its replies go, and the input that arrives meanwhile.
//!
//! Some clients send a whole pipeline before they read a reply. Once the sockets' buffers are full, each side would wait for the other.
//!
//! 1. A write that makes no progress for [`READ_AFTER`] reads the client's further commands, within its tenant's memory. A client that
//!    reads while it sends rarely gets that far, and is held back by TCP.
//! 2. If that memory is used up and the client still does not read, the link is *flooded*. The connection then
//!    [refuses](crate::connection) the rest of the pipeline.

use std::{future::pending, io, time::Duration};

use futures_util::FutureExt;
use host::listen::Stream;
use service::ledger::Budget;
use timing::{OUTAGE_PAUSE, REQUEST_TIME_MAX};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::{Instant, sleep, sleep_until, timeout_at},
};

pub use self::collected::Collected;
use self::early::EarlyInput;
pub(super) use self::{
    collected::FULL,
    early::{Account, CHUNK_BYTES},
};

mod collected;
mod early;

/// The most bytes of one write to a socket, between two checkpoints.
const WRITE_BYTES_MAX: usize = 256 * 1024;
/// How long a write waits for the client to read, before the node reads instead.
const READ_AFTER: Duration = Duration::from_millis(50);
/// How long a client may read nothing while the node is short of memory.
const STALL_WHEN_FULL_MAX: Duration = Duration::from_secs(5);

/// The error of each command that is not executed because the link is flooded.
pub(super) const FLOODED: commands::Error = commands::Error::too_large(
    "the pipeline is over this API key's share of body_bytes_in_flight_max; nothing was done, send shorter ones",
);

/// The way to a pipeline's client.
pub(super) struct Link {
    pub(super) transport: Transport,
    pub(super) early: EarlyInput,
    pub(super) is_flooded: bool,
    /// Set once the client's commands have waited for their admission. It may close without reading its replies, and Redis would have
    /// executed all of them by then. So replies that nobody takes are dropped, and the commands go on.
    pub(super) is_slowed: bool,
    /// Why the link was lost while commands were being executed.
    pub(super) error: Option<io::Error>,
}

pub(super) enum Transport {
    /// A Redis connection, whose client may go without reading or sending any byte for `write_stall_max` while a reply waits.
    Socket { stream: Box<dyn Stream>, write_stall_max: Duration },
    /// The replies so far to the commands of an HTTP request.
    Collected(Box<Collected>),
}

impl Link {
    pub(super) fn new(transport: Transport) -> Self {
        Self { transport, early: EarlyInput::default(), is_flooded: false, is_slowed: false, error: None }
    }

    /// Whether the replies to an HTTP request leave no room for those of further commands.
    pub(super) fn is_full(&self) -> bool {
        matches!(&self.transport, Transport::Collected(replies) if replies.is_full())
    }

    /// Reads further commands while one waits. Only so does the node learn that the client has gone,
    /// because the end of a stream comes after all its data. That is an error.
    pub(super) async fn read_early(&mut self) -> io::Result<()> {
        let Transport::Socket { stream, .. } = &mut self.transport else { return pending().await };
        match self.early.read(stream).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }

    /// Passes replies on, and returns how many bytes. Those are all, unless the link is flooded. After an error, the client has only some.
    ///
    /// It calls `on_wait` before it waits for the client. Only a client with an `account` has its input read meanwhile.
    pub(super) async fn write(
        &mut self,
        bytes: &[u8],
        account: Option<Account<'_>>,
        mut on_wait: impl FnMut(),
    ) -> io::Result<usize> {
        let (stream, stall_max) = match &mut self.transport {
            Transport::Socket { .. } if bytes.is_empty() || self.is_flooded => return Ok(0),
            Transport::Socket { stream, write_stall_max } => (stream, *write_stall_max),
            Transport::Collected(replies) => {
                replies.add(bytes);
                return Ok(bytes.len());
            }
        };
        let mut rest = bytes;
        loop {
            let written = match write_some(stream, rest).now_or_never() {
                Some(written) => written.map(Some),
                None => {
                    on_wait();
                    Box::pin(write_and_read(stream, rest, (&mut self.early, account), stall_max)).await
                }
            };
            let written = match written {
                Err(error)
                    if self.is_slowed
                        && matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) =>
                {
                    return Ok(bytes.len());
                }
                written => written?,
            };
            self.is_flooded = written.is_none();
            let Some(count @ 1..) = written else { return Ok(bytes.len() - rest.len()) };
            rest = &rest[count..];
            if !rest.is_empty() {
                fair::checkpoint();
            }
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
}

/// Writes the first bytes, and returns how many. Without bytes it flushes. It is safe to cancel.
pub(super) async fn write_some(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<usize> {
    if bytes.is_empty() {
        return to.flush().await.map(|()| 0);
    }
    match to.write(&bytes[..bytes.len().min(WRITE_BYTES_MAX)]).await? {
        0 => Err(io::ErrorKind::WriteZero.into()),
        count => Ok(count),
    }
}

/// As [`write_some`], for a client that is not reading. Returns `None` if it has flooded the link.
async fn write_and_read(
    stream: &mut Box<dyn Stream>,
    bytes: &[u8],
    (early, account): (&mut EarlyInput, Option<Account<'_>>),
    stall_max: Duration,
) -> io::Result<Option<usize>> {
    let ((mut reader, mut writer), budget) = (tokio::io::split(stream), account.and_then(|(pool, _)| pool.budget()));
    tokio::select! {
        biased;
        written = write_some(&mut writer, bytes) => written.map(Some),
        flooded = read_until_flooded(&mut reader, early, account, stall_max) => flooded.map(|()| None),
        () = until_budget_is_full(budget) => {
            Err(io::Error::new(io::ErrorKind::OutOfMemory, "the client does not read its replies, and the node's `memory` is full"))
        }
    }
}

/// The buffers of a connection have no reservation. So thousands of clients that do not read can only be closed.
async fn until_budget_is_full(budget: Option<&Budget>) {
    loop {
        sleep(STALL_WHEN_FULL_MAX).await;
        if budget.is_some_and(Budget::is_full) {
            return;
        }
    }
}

/// Reads early input until its memory has been used up for a while.
///
/// # Errors
/// If the client sends nothing for `stall_max`.
async fn read_until_flooded(
    from: &mut (impl AsyncRead + Unpin),
    early: &mut EarlyInput,
    account: Option<Account<'_>>,
    stall_max: Duration,
) -> io::Result<()> {
    let mut active_at = Instant::now();
    sleep(READ_AFTER.min(stall_max)).await;
    while let Some(account) = account {
        let full_since = Instant::now();
        while early.reserve(account).is_err() {
            if full_since.elapsed() >= REQUEST_TIME_MAX {
                return Ok(());
            }
            sleep(OUTAGE_PAUSE).await;
        }
        // The end of the input, or its error, shows again when the connection reads next.
        let Ok(Ok(1..)) = timeout_at(active_at + stall_max, early.read(from)).await else { break };
        active_at = fair::checkpoint();
    }
    sleep_until(active_at + stall_max).await;
    Err(io::Error::new(io::ErrorKind::TimedOut, "the client does not read its replies"))
}
