//! How the metrics learn of the log's syncs.

use std::{fmt, time::Duration};

/// Is told of every sync, for the metrics. Called on the sync thread: it must be quick.
pub trait Observer: Send + Sync + fmt::Debug + 'static {
    /// A batch of `records` and `bytes` (padding included) is durable; writing and syncing it took `took`.
    fn synced(&self, took: Duration, bytes: usize, records: usize);
}

/// Observes nothing.
impl Observer for () {
    fn synced(&self, _: Duration, _: usize, _: usize) {}
}
