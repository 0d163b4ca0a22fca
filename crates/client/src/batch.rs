//! Atomic batches of writes.

use api::write::{self, BatchWrite, Op};

use crate::options::{Value, WriteOptions, whole_ms};
use std::time::Duration;

/// Writes to one store that are applied atomically and in order.
///
/// ```
/// use insidb_client::{Batch, WriteOptions};
/// // A bump stops at 0, so the shelf must still have the count that was read.
/// let move_one = Batch::new()
///     .bump("stock/shelf", -1, WriteOptions::new().if_value("5"))
///     .bump("stock/cart", 1, WriteOptions::new())
///     .check("order/17", WriteOptions::new().if_revision(3));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    writes: Vec<BatchWrite>,
    /// Whether a touch has a time to live among its options, so that the batch is refused.
    pub(crate) has_misplaced_ttl: bool,
}

/// The result of one write of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outcome {
    /// The store's revision after the write; `None` for a check.
    pub revision: Option<u64>,
    /// The sum, if the write is a bump.
    pub sum: Option<i64>,
}

/// A batch that was not applied, because a condition does not hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unmet {
    /// The index of the write whose condition failed, from 0.
    pub write: usize,
}

impl Batch {
    /// An empty batch.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates or replaces a key.
    #[must_use]
    pub fn set(self, key: &str, value: impl Into<Value>, options: WriteOptions) -> Self {
        let mut write = named(Op::Set, key);
        (write.value, write.value_base64) = value.into().into_fields();
        self.write(options.applied_to(write))
    }

    /// Creates a key, which must be absent.
    #[must_use]
    pub fn setnx(self, key: &str, value: impl Into<Value>, options: WriteOptions) -> Self {
        let mut write = named(Op::SetNx, key);
        (write.value, write.value_base64) = value.into().into_fields();
        self.write(options.applied_to(write))
    }

    /// Deletes a key. A missing key is not an error.
    #[must_use]
    pub fn delete(self, key: &str, options: WriteOptions) -> Self {
        self.write(options.applied_to(named(Op::Delete, key)))
    }

    /// Adds to an integer of the Value Store. A sum below 0 is stored as 0.
    #[must_use]
    pub fn bump(self, key: &str, delta: i64, options: WriteOptions) -> Self {
        let mut write = named(Op::Bump, key);
        write.value = Some(delta.to_string());
        self.write(options.applied_to(write))
    }

    /// Sets the time to live of a key, which must exist. `None` removes the expiry.
    #[must_use]
    pub fn touch(mut self, key: &str, ttl: Option<Duration>, options: WriteOptions) -> Self {
        self.has_misplaced_ttl |= options.has_ttl();
        let mut write = options.applied_to(named(Op::Touch, key));
        write.ttl_ms = Some(ttl.map(whole_ms));
        self.write(write)
    }

    /// Requires the condition of `options` to hold for `key`, without changing the key.
    #[must_use]
    pub fn check(self, key: &str, options: WriteOptions) -> Self {
        self.write(options.applied_to(named(Op::Check, key)))
    }

    /// Adds a write in the form of the HTTP API.
    #[must_use]
    pub fn write(mut self, write: BatchWrite) -> Self {
        self.writes.push(write);
        self
    }

    pub(crate) fn body(&self) -> write::Batch {
        let mut body = write::Batch::default();
        body.writes = Some(self.writes.clone());
        body
    }
}

impl FromIterator<BatchWrite> for Batch {
    fn from_iter<I: IntoIterator<Item = BatchWrite>>(writes: I) -> Self {
        Self { writes: writes.into_iter().collect(), ..Self::default() }
    }
}

/// A write with only its operation and key set.
pub(crate) fn named(op: Op, key: &str) -> BatchWrite {
    let mut write = BatchWrite::default();
    write.op = Some(op);
    write.key = Some(key.to_owned());
    write
}
