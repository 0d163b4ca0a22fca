//! A pool that reuses the buffers of evicted blocks.
//!
//! Allocators keep freed memory in the arena of the thread that allocated it. If one thread filled the cache and other
//! threads replaced its blocks with new allocations, the process would use several times the cache's size.

use std::{
    collections::VecDeque,
    iter,
    sync::{Arc, Mutex, PoisonError},
};

/// Buffer sizes are rounded up to a multiple of this, so that most blocks fit each other's buffers.
const GRAIN_BYTES: usize = 256;

const SPARES_MAX: usize = 128;

/// Unused buffers, oldest first.
#[derive(Default)]
pub(super) struct Spares(Mutex<VecDeque<Arc<[u8]>>>);

impl Spares {
    /// Returns a buffer of at least `bytes`, from the pool if possible.
    pub(super) fn take(&self, bytes: usize) -> Arc<[u8]> {
        let bytes = bytes.next_multiple_of(GRAIN_BYTES);
        let spare = {
            let mut spares = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            spares.iter().position(|spare| spare.len() == bytes).and_then(|at| spares.remove(at))
        };
        spare.unwrap_or_else(|| iter::repeat_n(0, bytes).collect())
    }

    pub(super) fn keep(&self, buffer: Arc<[u8]>) {
        let mut spares = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if spares.len() == SPARES_MAX {
            spares.pop_front();
        }
        spares.push_back(buffer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spare_is_taken_once_for_a_block_of_about_its_length() {
        let spares = Spares::default();
        spares.keep([7; 4_352].into());
        let taken = [4_096, 4_353, 4_100, 4_100].map(|bytes| spares.take(bytes));
        assert_eq!(taken.map(|buffer| (buffer.len(), buffer[0])), [(4_096, 0), (4_608, 0), (4_352, 7), (4_352, 0)]);
    }

    #[test]
    fn spares_that_nobody_takes_give_way() {
        let spares = Spares::default();
        spares.keep([7; 512].into());
        (0..SPARES_MAX).for_each(|_| spares.keep([7; 256].into()));
        assert_eq!(spares.take(512)[0], 0);
    }
}
