//! Finds the cursors that wait for a change of a key, so that no other change wakes them.
//!
//! Only cursors that have read everything are listed, and all those with one filter share one [`Waiter`]. The first
//! matching change takes it off the list. So the cost of a write depends neither on the number of watchers nor on how
//! far they lag.

use std::{
    collections::BTreeMap,
    mem,
    ops::Bound,
    sync::{Arc, OnceLock},
};

use tokio::{runtime::Handle, sync::Notify};

/// The state machine's thread wakes at most this many cursors itself. More are left to a task.
const WOKEN_AT_ONCE_MAX: usize = 16;

/// The keys that a cursor follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filter {
    /// The keys that begin with these bytes.
    Prefix(Arc<[u8]>),
    /// One key.
    Exact(Arc<[u8]>),
}

impl Filter {
    /// Whether the filter selects `key`.
    pub fn matches(&self, key: &[u8]) -> bool {
        match self {
            Self::Prefix(prefix) => key.starts_with(prefix),
            Self::Exact(exact) => key == &**exact,
        }
    }

    /// The prefix or the key.
    pub fn as_bytes(&self) -> &[u8] {
        let (Self::Prefix(bytes) | Self::Exact(bytes)) = self;
        bytes
    }
}

/// Waits for the next change that matches one filter.
pub(crate) struct Waiter {
    /// The revision of that change. It is set under the history's lock.
    pub(crate) revision: OnceLock<u64>,
    pub(crate) notify: Notify,
    /// The runtime of the first cursor that waited.
    runtime: Handle,
}

type ByBytes = BTreeMap<Arc<[u8]>, Arc<Waiter>>;

/// The waiters of one history.
#[derive(Default)]
pub(crate) struct Waiters {
    prefixes: ByBytes,
    keys: ByBytes,
}

impl Waiters {
    pub(crate) fn join(&mut self, filter: &Filter) -> Arc<Waiter> {
        let (waiters, bytes) = self.of(filter);
        let waiter =
            || Arc::new(Waiter { revision: OnceLock::new(), notify: Notify::new(), runtime: Handle::current() });
        waiters.entry(bytes.clone()).or_insert_with(waiter).clone()
    }

    /// Takes the waiter off the list, unless other cursors share it.
    pub(crate) fn leave(&mut self, filter: &Filter, waiter: Arc<Waiter>) {
        if waiter.revision.get().is_none() && Arc::strong_count(&waiter) == 2 {
            let (waiters, bytes) = self.of(filter);
            waiters.remove(bytes);
        }
    }

    /// Moves the waiters for a change of `key` to `woken`.
    pub(crate) fn take_matching(&mut self, key: &[u8], revision: u64, woken: &mut Vec<Arc<Waiter>>) {
        let first = woken.len();
        woken.extend(self.keys.remove(key));
        // Any prefix of `key` that is not the greatest entry up to `rest` is also a prefix of what the two share.
        let mut rest = key;
        while let Some((greatest, _)) =
            self.prefixes.range::<[u8], _>((Bound::Unbounded, Bound::Included(rest))).next_back()
        {
            let shared = greatest.iter().zip(rest).take_while(|(a, b)| a == b).count();
            rest = &rest[..shared];
            if shared == greatest.len() {
                woken.extend(self.prefixes.remove(rest));
            }
        }
        woken[first..].iter().for_each(|waiter| waiter.set(revision));
    }

    /// Removes all waiters, as if the change at `revision` matched each.
    pub(crate) fn take_all(&mut self, revision: u64) -> Vec<Arc<Waiter>> {
        let Self { prefixes, keys } = mem::take(self);
        prefixes.into_values().chain(keys.into_values()).inspect(|waiter| waiter.set(revision)).collect()
    }

    fn of<'a>(&mut self, filter: &'a Filter) -> (&mut ByBytes, &'a Arc<[u8]>) {
        match filter {
            Filter::Prefix(prefix) => (&mut self.prefixes, prefix),
            Filter::Exact(key) => (&mut self.keys, key),
        }
    }
}

impl Waiter {
    fn set(&self, revision: u64) {
        self.revision.get_or_init(|| revision);
    }
}

/// Wakes the cursors of these waiters.
pub(crate) fn wake(woken: Vec<Arc<Waiter>>) {
    let cursors: usize = woken.iter().map(|waiter| Arc::strong_count(waiter) - 1).sum();
    let runtime = woken.first().filter(|_| cursors > WOKEN_AT_ONCE_MAX).map(|first| first.runtime.clone());
    let notify = move || woken.iter().for_each(|waiter| waiter.notify.notify_waiters());
    match runtime {
        Some(runtime) => drop(runtime.spawn(async move { notify() })),
        None => notify(),
    }
}
