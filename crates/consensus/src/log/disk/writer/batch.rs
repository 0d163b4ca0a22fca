//! What the sync thread remembers of a batch while it is being written.

use std::io;

use openraft::storage::IOFlushed;
use tokio::sync::oneshot;

use crate::{
    log::disk::{ended::again, record::LogOffset, slot::Location},
    types::TypeConfig,
};

/// The bookkeeping for the records in the buffer, published once they are durable.
#[derive(Default)]
pub(super) struct Batch {
    /// The offset at which the records end, once they are being written.
    pub(super) end: u64,
    pub(super) mark: Option<LogOffset>,
    pub(super) records: usize,
    /// The oldest segment that the batch's last purge keeps, if it has one.
    pub(super) keep: Option<u64>,
    /// The batch's share of [`Live::queued_bytes`].
    pub(super) queued_bytes: u64,
    /// The index, ticket and future location of each entry.
    pub(super) entries: Vec<(u64, u64, Location)>,
    pub(super) waiting: Vec<Waiting>,
}

impl Batch {
    /// Tells the waiters of an error, and returns it.
    pub(super) fn fail(self, error: io::Error) -> io::Error {
        self.waiting.into_iter().for_each(|waiting| waiting.tell(Err(again(&error))));
        error
    }
}

/// A caller to notify once the batch is durable.
pub(super) enum Waiting {
    Append(IOFlushed<TypeConfig>),
    Other(oneshot::Sender<io::Result<()>>),
}

impl Waiting {
    pub(super) fn tell(self, result: io::Result<()>) {
        match self {
            Self::Append(done) => done.io_completed(result),
            Self::Other(done) => {
                // The requester may have stopped waiting.
                let _ = done.send(result);
            }
        }
    }
}
