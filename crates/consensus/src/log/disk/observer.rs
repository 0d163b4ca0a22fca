//! Reports the log's syncs to the metrics.

use std::{fmt, time::Duration};

/// Receives every sync of the log, for the metrics. It is called on the sync thread, so it must be fast.
pub trait Observer: Send + Sync + fmt::Debug + 'static {
    /// A batch of `records` and `bytes` (padding included) is durable; writing and syncing it took `took`.
    fn synced(&self, took: Duration, bytes: usize, records: usize);
}

/// Observes nothing.
impl Observer for () {
    fn synced(&self, _: Duration, _: usize, _: usize) {}
}
