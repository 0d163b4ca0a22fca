//! Keeps a thread's empty lists of jobs for its next batches. A job has hundreds of bytes, and passes through two lists.

use std::cell::RefCell;

use crate::job::Job;

/// The most lists that a thread keeps, and the most jobs that each has room for.
const LISTS_MAX: usize = 4;
const CAPACITY_MAX: usize = 128;

thread_local!(static SPARE: RefCell<Vec<Vec<Job>>> = const { RefCell::new(Vec::new()) });

/// An empty list with room for so many jobs.
pub(crate) fn with_room(jobs: usize) -> Vec<Job> {
    let mut list = SPARE.with_borrow_mut(Vec::pop).unwrap_or_default();
    // Most queues of many tenants never get a second job, and a larger block takes the allocator's slow path.
    if jobs == 1 {
        list.reserve_exact(1)
    } else {
        list.reserve(jobs)
    }
    list
}

/// Drops the jobs of a list, and keeps its memory.
pub(crate) fn recycle(mut list: Vec<Job>) {
    list.clear();
    if (1..=CAPACITY_MAX).contains(&list.capacity()) {
        SPARE.with_borrow_mut(|spare| spare.extend((spare.len() < LISTS_MAX).then_some(list)));
    }
}
