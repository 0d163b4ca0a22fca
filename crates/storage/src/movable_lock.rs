//! A mutex whose guard is `Send`, so that a transaction can move between threads.
//!
//! A panic releases the lock instead of poisoning it, because an unfinished transaction changes nothing. The holder can
//! check whether other threads are waiting.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

#[derive(Debug, Default)]
pub(crate) struct MovableLock {
    queue: Mutex<Queue>,
    released: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    taken: bool,
    waiting: usize,
}

impl MovableLock {
    /// Blocks until the lock is free, and holds it until the guard is dropped.
    pub(crate) fn take(&self) -> MovableGuard<'_> {
        let mut queue = self.lock();
        queue.waiting += 1;
        while queue.taken {
            queue = self.released.wait(queue).unwrap_or_else(PoisonError::into_inner);
        }
        queue.waiting -= 1;
        queue.taken = true;
        MovableGuard { lock: self }
    }

    /// Whether another thread is waiting for the lock.
    pub(crate) fn is_awaited(&self) -> bool {
        self.lock().waiting > 0
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Releases the lock when dropped.
#[derive(Debug)]
pub(crate) struct MovableGuard<'a> {
    lock: &'a MovableLock,
}

impl Drop for MovableGuard<'_> {
    fn drop(&mut self) {
        let mut queue = self.lock.lock();
        queue.taken = false;
        // A notification is a system call, even if nobody waits.
        if queue.waiting > 0 {
            self.lock.released.notify_one();
        }
    }
}
