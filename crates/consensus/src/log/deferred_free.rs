//! Frees the memory of purged entries a few at a time.
//!
//! A purge removes all entries up to a checkpoint, which can be hundreds of thousands of commands. Freeing them at once
//! would stall the group for tens of milliseconds, even on another thread, because all threads share the allocator's
//! locks. So a few are freed with each appended entry.

use std::{collections::VecDeque, mem};

/// Removes the first `count` of `items`, or all when there are fewer.
pub(super) fn take_front<T>(items: &mut VecDeque<T>, count: usize) -> VecDeque<T> {
    let kept = items.split_off(count.min(items.len()));
    mem::replace(items, kept)
}

/// The number of items freed for each append. It is more than one so that all are freed long before the next purge.
const FREED_AT_ONCE: usize = 4;

/// The items of the last purge that are not freed yet.
#[derive(Debug)]
pub(super) struct DeferredFree<T>(VecDeque<T>);

impl<T> Default for DeferredFree<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> DeferredFree<T> {
    /// Takes the items that a purge has removed, and frees the leftovers of the previous purge at once. Otherwise, with
    /// many small purged entries and few large appends, the leftovers would grow with each purge.
    pub(super) fn take(&mut self, purged: VecDeque<T>) {
        self.0 = purged;
    }

    /// Frees up to [`FREED_AT_ONCE`] items.
    pub(super) fn free_some(&mut self) {
        self.0.drain(..FREED_AT_ONCE.min(self.0.len()));
        if self.0.is_empty() {
            self.0 = VecDeque::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn what_is_gone_is_freed_bit_by_bit() {
        let alive = Arc::new(());
        let mut items: VecDeque<_> = (0..10).map(|number| (number, alive.clone())).collect();
        let mut gone = DeferredFree::default();
        gone.take(take_front(&mut items, 9));
        assert_eq!(items.iter().map(|(number, _)| *number).collect::<Vec<_>>(), [9]);
        let left = |gone: &mut DeferredFree<_>| {
            gone.free_some();
            Arc::strong_count(&alive) - 1 - 1
        };
        assert_eq!([left(&mut gone), left(&mut gone), left(&mut gone), left(&mut gone)], [5, 1, 0, 0]);
    }

    #[test]
    fn no_more_waits_than_one_purge_has_taken() {
        let alive = Arc::new(());
        let mut gone = DeferredFree::default();
        for _ in 0..3 {
            gone.take((0..9).map(|_| alive.clone()).collect());
            gone.free_some();
            assert_eq!(Arc::strong_count(&alive) - 1, 5);
        }
    }
}
