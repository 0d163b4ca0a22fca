//! Keeps several writes of the log in flight, so that a write on a slow disk need not wait for the one before it.
//!
//! 1. Buffered writes of one file queue in the kernel. So these are *direct* writes, each on a thread of its own.
//! 2. They may complete in any order, and are returned in the order in which they began.
//! 3. The [`Pace`] decides whether writes overlap, and when the next may begin.

use std::{collections::VecDeque, io, sync::Arc, time::Duration};

use parking_lot::Mutex;
use storage::fs::File;

use super::{
    pace::{Pace, WRITES_MAX},
    shared::{PoisonOnPanic, Shared},
};
use crate::env::{Body, Env, Signal};

/// Whole pages of a segment.
pub(super) struct Pages {
    pub(super) file: Arc<dyn File>,
    pub(super) offset: u64,
    pub(super) bytes: Vec<u8>,
}

/// A direct write that has ended.
pub(super) struct Completed {
    pub(super) pages: Pages,
    pub(super) result: io::Result<()>,
    pub(super) took: Duration,
}

/// The direct writes in flight, each with a `T` of its caller. Dropping it ends their threads.
pub(super) struct Overlap<T> {
    threads: [Arc<Mailbox>; WRITES_MAX],
    in_flight: VecDeque<InFlight<T>>,
    /// The thread of the oldest write. Each later write has the next thread.
    first: usize,
    pub(super) pace: Pace,
}

struct InFlight<T> {
    batch: T,
    began: Duration,
    is_lone: bool,
}

/// What the sync thread shares with one writing thread.
struct Mailbox {
    state: Mutex<State>,
    work: Arc<dyn Signal>,
}

#[derive(Default)]
struct State {
    requested: Option<Pages>,
    completed: Option<Completed>,
    is_stopped: bool,
}

impl<T> Overlap<T> {
    pub(super) fn new(env: &dyn Env) -> Self {
        let threads = std::array::from_fn(|_| Arc::new(Mailbox { state: Mutex::default(), work: env.signal() }));
        Self { threads, in_flight: VecDeque::new(), first: 0, pace: Pace::default() }
    }

    /// The bodies of the writing threads. Each completed write wakes the sync thread.
    pub(super) fn bodies(&self, shared: &Arc<Shared>, env: &Arc<dyn Env>) -> [Body; WRITES_MAX] {
        self.threads.clone().map(|mailbox| {
            let (shared, env) = (Arc::clone(shared), Arc::clone(env));
            Box::new(move || mailbox.serve(&shared, &*env)) as Body
        })
    }

    /// When the oldest write in flight began, if there is one.
    pub(super) fn since(&self) -> Option<Duration> {
        self.in_flight.front().map(|oldest| oldest.began)
    }

    /// When the next write may begin. `None` if one must complete first.
    pub(super) fn next_at(&self) -> Option<Duration> {
        let Some(newest) = self.in_flight.back() else { return Some(Duration::ZERO) };
        (self.in_flight.len() < WRITES_MAX).then(|| newest.began + self.pace.interval())
    }

    /// Begins a write, which [`Overlap::next_at`] must have allowed.
    pub(super) fn begin(&mut self, pages: Pages, batch: T, now: Duration) {
        assert!(self.in_flight.len() < WRITES_MAX, "a thread is free");
        let mailbox = &self.threads[(self.first + self.in_flight.len()) % WRITES_MAX];
        self.in_flight.push_back(InFlight { batch, began: now, is_lone: self.in_flight.is_empty() });
        mailbox.state.lock().requested = Some(pages);
        mailbox.work.raise();
    }

    /// Takes the oldest write, if it has ended.
    pub(super) fn take_oldest(&mut self) -> Option<(Completed, T)> {
        let completed = self.threads[self.first].state.lock().completed.take()?;
        let InFlight { batch, began, is_lone } = self.in_flight.pop_front()?;
        self.first = (self.first + 1) % WRITES_MAX;
        match completed.result {
            Ok(()) if is_lone => self.pace.note_lone(completed.took),
            Ok(()) => self.pace.note_overlapped(completed.took, began),
            Err(_) => self.pace.note_refused(began),
        }
        Some((completed, batch))
    }

    /// Gives up the writes in flight, whose outcome is then unknown.
    pub(super) fn abandon(&mut self) -> impl Iterator<Item = T> {
        self.in_flight.drain(..).map(|write| write.batch)
    }
}

impl<T> Drop for Overlap<T> {
    fn drop(&mut self) {
        for mailbox in &self.threads {
            mailbox.state.lock().is_stopped = true;
            mailbox.work.raise();
        }
    }
}

impl Mailbox {
    fn serve(&self, shared: &Shared, env: &dyn Env) {
        let _guard = PoisonOnPanic(shared);
        while !self.state.lock().is_stopped {
            let Some(pages) = self.state.lock().requested.take() else {
                self.work.wait(None);
                continue;
            };
            let began = env.monotonic();
            let result = pages.file.write_direct_at(&pages.bytes, pages.offset);
            let took = env.monotonic().saturating_sub(began);
            self.state.lock().completed = Some(Completed { pages, result, took });
            shared.work.raise();
        }
    }
}
