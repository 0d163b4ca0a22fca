//! Errors for damaged data: each tells the operator what to do.

use anyhow::anyhow;
use consensus::log::disk::Error as LogError;

/// The default advice in an error about a damaged data directory.
pub(crate) const REBUILD: &str = "A node of a cluster is rebuilt from the others: remove this data directory, and start \
                                  the node again. A single node has its data nowhere else: restore a backup";

/// Converts an error from opening the store, adding advice if the store is damaged.
pub(crate) fn of_store(error: storage::Error) -> anyhow::Error {
    match error {
        storage::Error::Corrupt { .. } => anyhow!("{error}. {REBUILD}"),
        storage::Error::Io { .. } | storage::Error::DiskFull { .. } | storage::Error::Cancelled => error.into(),
    }
}

/// Converts an error from opening the log, adding advice if the log is damaged.
pub(crate) fn of_log(error: LogError) -> anyhow::Error {
    match error {
        LogError::Corrupt { .. } | LogError::Missing { .. } | LogError::Foreign { .. } => anyhow!("{error}. {REBUILD}"),
        LogError::Io { .. } | LogError::Version { .. } | LogError::RecordVersion { .. } | LogError::SegmentBytes(_) => {
            error.into()
        }
    }
}
