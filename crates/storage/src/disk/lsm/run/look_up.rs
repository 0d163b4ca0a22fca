//! Point lookups in a run. They use [index summaries](super::summary) where possible, and index blocks otherwise.

use std::task::Poll;

use super::{Address, Run, Wait, parse, read_into, summary::Summary, waited};
use crate::{
    disk::lsm::{
        block::{BLOCK_BYTES, Payload},
        cache::Admission,
    },
    engine::Result,
};

/// Data blocks up to this size are read onto the stack. The cache admits few of them, and a heap allocation is slow.
const ON_STACK_BYTES: usize = BLOCK_BYTES * 5 / 4;

impl Run {
    /// Looks up `key`, and returns the result of calling `take` on its payload if the run has a row for it.
    pub(in crate::disk::lsm) fn get<T>(
        &self,
        key: &[u8],
        wait: Wait,
        take: impl FnOnce(Payload<'_>) -> T,
    ) -> Result<Poll<Option<T>>> {
        if self.trimmed_bytes.is_some() && *key < *self.start {
            return Ok(Poll::Ready(None));
        }
        let Poll::Ready(address) = self.rows_address(key, wait)? else { return Ok(Poll::Pending) };
        if address.bytes as usize > ON_STACK_BYTES {
            return Ok(self.block(address, Admission::WhenReadAgain, wait)?.map(|block| block.get(key).map(take)));
        }
        if let Some(block) = self.block_in_memory(address) {
            return Ok(Poll::Ready(block.get(key).map(take)));
        }
        let bytes = &mut [0; ON_STACK_BYTES][..address.bytes as usize];
        if read_into(bytes, &*self.file, &self.path, address, wait)?.is_pending() {
            return Ok(Poll::Pending);
        }
        let block = parse(&*bytes, &self.path)?;
        self.cache.offer(self.block_id(address), Admission::WhenReadAgain, &block);
        Ok(Poll::Ready(block.get(key).map(take)))
    }

    /// The disk space of the row for `key`, with its long value, and whether the row is a tombstone. A block above `bytes_max` counts as
    /// not having the key.
    pub(in crate::disk::lsm) fn row_bytes(&self, key: &[u8], bytes_max: u32) -> Result<Option<(u64, bool)>> {
        let wait = Wait::UpTo(bytes_max);
        if key < self.floor() {
            return Ok(None);
        }
        let Poll::Ready(address) = self.rows_address(key, wait)? else { return Ok(None) };
        let Poll::Ready(block) = self.block(address, Admission::Never, wait)? else { return Ok(None) };
        let (at, is_there) = block.search(key);
        Ok(is_there.then(|| (block.row_bytes(at), block.row(at).1.is_removal())))
    }

    /// The offset of the first block that a read of `key` or of a later key needs.
    pub(in crate::disk::lsm) fn offset_of(&self, key: &[u8]) -> Result<u64> {
        Ok(waited(self.rows_address(key, Wait::Yes)?).offset)
    }

    /// Returns the address of the only data block that can contain `key`. Builds missing index summaries on the way
    /// down.
    fn rows_address(&self, key: &[u8], wait: Wait) -> Result<Poll<Address>> {
        let (mut address, mut cell) = (self.info.root, Some(&self.summary));
        for height in (1..=self.info.height).rev() {
            let mut summary = cell.and_then(|cell| cell.get());
            let (at, child) = match summary.and_then(|summary| summary.last_up_to(key)) {
                Some(found) => found,
                None => {
                    // An index block that is read only to build its summary need not be cached.
                    let Poll::Ready(block) = self.block(address, Admission::WhenReadAgain, wait)? else {
                        return Ok(Poll::Pending);
                    };
                    if let (None, Some(cell)) = (summary, cell) {
                        summary = Summary::of(&block, height, &self.reservation).map(|new| cell.get_or_init(|| new));
                    }
                    let at = block.last_up_to(key);
                    (at, self.child_info(&block, at)?.address)
                }
            };
            (address, cell) = (child, summary.and_then(|summary| summary.below(at)));
        }
        Ok(Poll::Ready(address))
    }
}
