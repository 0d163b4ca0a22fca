//! Reads rows before the transaction that needs them, in one batch or on another thread.

use std::{
    collections::{HashMap, hash_map::Entry},
    fmt,
    task::Poll,
};

use super::{Bytes, Result, View};

/// The typical number of rows that a transaction reads under load.
const ROWS_EXPECTED: usize = 28;

/// The values of some keys in a [checkpoint](crate::Engine::checkpointed), for [`crate::Engine::begin_with`].
pub struct Prefetched<V> {
    durable: V,
    rows: HashMap<Vec<u8>, Option<Bytes>>,
}

impl<V: View> Prefetched<V> {
    /// Looks up `keys` in `durable` until the keys and values exceed `bytes_max`. The transaction reads the rest
    /// itself. All disk reads are started before any is awaited.
    ///
    /// # Errors
    /// The error of the first lookup that fails.
    pub fn look_up(durable: V, keys: impl Iterator<Item = Vec<u8>>, bytes_max: usize) -> Result<Self> {
        let (mut rows, mut pending, mut bytes) = (HashMap::with_capacity(ROWS_EXPECTED), Vec::new(), 0);
        let mut fits = |key: &[u8], value: &Option<Bytes>| {
            bytes += key.len() + value.as_ref().map_or(0, |value| value.len());
            bytes <= bytes_max
        };
        for key in keys {
            let Entry::Vacant(row) = rows.entry(key) else { continue };
            match durable.poll_get(row.key())? {
                Poll::Ready(value) if fits(row.key(), &value) => _ = row.insert(value),
                Poll::Ready(_) => break,
                Poll::Pending => pending.push(row.into_key()),
            }
        }
        for key in pending {
            let Entry::Vacant(row) = rows.entry(key) else { continue };
            let value = durable.get(row.key())?;
            if !fits(row.key(), &value) {
                break;
            }
            row.insert(value);
        }
        Ok(Self { durable, rows })
    }

    /// The view in which the rows were looked up.
    pub(crate) fn durable(&self) -> &V {
        &self.durable
    }

    /// Returns the result of looking up `key`, or `None` if it was not prefetched.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        self.rows.get(key)
    }

    /// How many keys were looked up.
    pub fn count(&self) -> usize {
        self.rows.len()
    }
}

#[cfg(test)]
impl<V> Prefetched<V> {
    /// Returns the same rows, as if they had been looked up in `durable`.
    pub(crate) fn seen_in<W>(self, durable: W) -> Prefetched<W> {
        Prefetched { durable, rows: self.rows }
    }
}

impl<V> fmt::Debug for Prefetched<V> {
    /// Prints only the row count, because tenants' data must not reach a log.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Prefetched").field("count", &self.rows.len()).finish_non_exhaustive()
    }
}
