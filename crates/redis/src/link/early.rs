//! The input that arrives while a connection waits: for a command's reply, or for its client to read.

use std::{collections::VecDeque, io, sync::Arc};

use service::ledger::{Pool, Reservation, ScopeInFlight};
use tokio::io::{AsyncRead, AsyncReadExt};

/// The input is kept, and later executed, in chunks of this size. So much is read before a blocking pop's first attempt.
pub(crate) const CHUNK_BYTES: usize = 64 * 1024;
/// So much input needs no reservation.
const FREE_BYTES: usize = 2 * CHUNK_BYTES;

/// The pool of request bodies, and the scope that is charged.
pub(crate) type Account<'a> = (&'a Arc<Pool>, Option<&'a Arc<ScopeInFlight>>);

/// Input that is not parsed yet, and the memory reserved for it.
#[derive(Default)]
pub(crate) struct EarlyInput {
    chunks: VecDeque<Vec<u8>>,
    bytes: usize,
    reserved: Option<Reservation>,
}

impl EarlyInput {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Reads once, and returns the size. 0 means that the client has closed its side. It is safe to cancel.
    pub(super) async fn read(&mut self, from: &mut (impl AsyncRead + Unpin)) -> io::Result<usize> {
        if self.chunks.back().is_none_or(|last| last.len() >= CHUNK_BYTES) {
            // Most blocked clients send nothing, so the first chunk grows as it fills.
            self.chunks.push_back(Vec::with_capacity(self.bytes.min(CHUNK_BYTES)));
        }
        let count = from.read_buf(self.chunks.back_mut().expect("there is a chunk")).await?;
        self.bytes += count;
        Ok(count)
    }

    /// Reserves the memory of what was read.
    ///
    /// # Errors
    /// If the tenant's share is used up. The input is kept, and the caller reads no more.
    pub(crate) fn reserve(&mut self, (pool, scope): Account<'_>) -> Result<(), service::Error> {
        if self.bytes <= FREE_BYTES {
            return Ok(());
        }
        self.reserved.get_or_insert_with(|| Reservation::new(pool, scope.cloned())).resize(self.bytes)
    }

    /// Moves the oldest chunk to the end of `input`, and returns its size. That is 0 if there is none.
    pub(crate) fn take_chunk(&mut self, input: &mut Vec<u8>) -> usize {
        if self.bytes == 0 {
            return 0;
        }
        let chunk = self.chunks.pop_front().expect("the bytes are in chunks");
        input.extend_from_slice(&chunk);
        self.bytes -= chunk.len();
        if self.bytes == 0 {
            *self = Self::default();
        } else if let Some(reserved) = &mut self.reserved {
            // This fails only if the last read did not fit either.
            drop(reserved.resize(self.bytes));
        }
        chunk.len()
    }
}
