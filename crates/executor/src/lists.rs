//! Keeps a thread's empty lists for its next batches. Jobs and writes have over a hundred bytes each.

use std::{cell::RefCell, thread::LocalKey};

use state::command::Write;

use crate::job::Job;

/// The most lists of one type that a thread keeps, and the largest capacity of each.
const LISTS_MAX: usize = 4;
const CAPACITY_MAX: usize = 128;

/// An element of such lists.
pub(crate) trait Element: Sized + 'static {
    const SPARE: &'static LocalKey<RefCell<Vec<Vec<Self>>>>;
}

thread_local! {
    static JOBS: RefCell<Vec<Vec<Job>>> = const { RefCell::new(Vec::new()) };
    static WRITES: RefCell<Vec<Vec<Write>>> = const { RefCell::new(Vec::new()) };
}

impl Element for Job {
    const SPARE: &'static LocalKey<RefCell<Vec<Vec<Self>>>> = &JOBS;
}

impl Element for Write {
    const SPARE: &'static LocalKey<RefCell<Vec<Vec<Self>>>> = &WRITES;
}

/// An empty list with room for so many elements.
pub(crate) fn with_room<T: Element>(count: usize) -> Vec<T> {
    let mut list = T::SPARE.with_borrow_mut(Vec::pop).unwrap_or_default();
    // Most queues of many tenants never get a second job, and a larger block takes the allocator's slow path.
    if count == 1 {
        list.reserve_exact(1)
    } else {
        list.reserve(count)
    }
    list
}

/// Drops the elements of a list, and keeps its memory.
pub(crate) fn recycle<T: Element>(mut list: Vec<T>) {
    list.clear();
    if (1..=CAPACITY_MAX).contains(&list.capacity()) {
        T::SPARE.with_borrow_mut(|spare| spare.extend((spare.len() < LISTS_MAX).then_some(list)));
    }
}
