//! Limits that apply while a transaction runs: the memory of its rows, and the time of a script's commands.

use tokio::time::Instant;

use super::{Row, Transaction};
use crate::{errors::Error, glob, views::Abort};

/// The memory of a row beside its key and its value.
const ROW_OVERHEAD_BYTES: usize = 128;
/// The rows are measured again when this much has been added. Overwrites and deletes are not tracked in between.
const ADDED_BYTES_MAX: usize = 4 << 20;
/// Bytes of a pattern that are matched between two checks of the deadline.
const MATCHED_BYTES_PER_CHECK: usize = 64 * 1024;

impl Transaction<'_> {
    /// Counts a key or value that is stored in a row.
    pub(super) fn count_added(&mut self, bytes: usize) {
        self.added_bytes += ROW_OVERHEAD_BYTES + bytes;
    }

    /// Stops a transaction whose rows take more than `bytes_max`. A few bytes of `SETRANGE` or `COPY` add a whole value, so
    /// the check at the commit would come too late.
    pub(crate) fn check_size(&mut self, bytes_max: usize) -> Result<(), Error> {
        if self.added_bytes < ADDED_BYTES_MAX {
            return Ok(());
        }
        self.added_bytes = 0;
        let value_bytes = |row: &Row| {
            row.entry.as_ref().map_or(0, |entry| entry.value().len())
                + row.edit.as_ref().map_or(0, |edit| edit.weight_bytes())
        };
        let rows = self.values.iter().chain(&self.cache);
        let bytes: usize = rows.map(|(key, row)| ROW_OVERHEAD_BYTES + key.as_bytes().len() + value_bytes(row)).sum();
        let message_bytes: usize =
            self.messages.iter().chain(&self.renames).map(|write| ROW_OVERHEAD_BYTES + write.weight_bytes()).sum();
        if bytes + message_bytes <= bytes_max { Ok(()) } else { Err(Error::TRANSACTION_TOO_LARGE) }
    }

    /// Stops a script inside a command that reads many keys.
    pub(super) fn check_deadline(&self) -> Result<(), Error> {
        match self.script_deadline {
            Some(deadline) if Instant::now() >= deadline + self.extra_time() => Err(Error::SCRIPT_TOO_LONG),
            Some(_) | None => Ok(()),
        }
    }

    /// The keys that match a pattern. Matching a long key against a long pattern can take minutes, so this obeys a
    /// script's deadline. Outside a script it has no time limit.
    pub(crate) fn matching<T: AsRef<[u8]>>(&self, pattern: &[u8], mut keys: Vec<T>) -> Result<Vec<T>, Abort> {
        let (mut bytes, mut result) = (0, Ok(()));
        let mut may_continue = || {
            bytes += pattern.len();
            if bytes > MATCHED_BYTES_PER_CHECK {
                (bytes, result) = (0, self.check_deadline());
            }
            result.is_ok()
        };
        keys.retain(|key| may_continue() && glob::matches_while(pattern, key.as_ref(), &mut may_continue));
        result?;
        Ok(keys)
    }
}
