//! Finds the cursors that wait for a change of a key, so that no other change wakes them.
//!
//! Only cursors that have read everything are listed, and all those with one filter share one [`Waiter`]. The first
//! matching change takes it off the list. So the cost of a write depends neither on the number of watchers nor on how
//! far they lag.

use std::{
    collections::BTreeMap,
    mem,
    sync::{Arc, OnceLock},
};

use rustc_hash::FxHashMap;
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

type ByBytes = FxHashMap<Arc<[u8]>, Arc<Waiter>>;

/// The waiters of one history.
#[derive(Default)]
pub(crate) struct Waiters {
    /// The prefixes by their length. A change costs one lookup for each length, which is less than a search in one ordered
    /// map of many prefixes.
    prefixes: BTreeMap<usize, ByBytes>,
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
            self.drop_empty(bytes.len());
        }
    }

    /// Moves the waiters for a change of `key` to `woken`.
    pub(crate) fn take_matching(&mut self, key: &[u8], revision: u64, woken: &mut Vec<Arc<Waiter>>) {
        let first = woken.len();
        woken.extend(self.keys.remove(key));
        let take = |length: &usize, prefixes: &mut ByBytes| {
            woken.extend(prefixes.remove(&key[..*length]));
            prefixes.is_empty()
        };
        self.prefixes.extract_if(..=key.len(), take).for_each(drop);
        woken[first..].iter().for_each(|waiter| waiter.set(revision));
    }

    /// Removes all waiters, as if the change at `revision` matched each.
    pub(crate) fn take_all(&mut self, revision: u64) -> Vec<Arc<Waiter>> {
        let Self { prefixes, keys } = mem::take(self);
        let prefixes = prefixes.into_values().flat_map(ByBytes::into_values);
        prefixes.chain(keys.into_values()).inspect(|waiter| waiter.set(revision)).collect()
    }

    fn drop_empty(&mut self, length: usize) {
        if self.prefixes.get(&length).is_some_and(ByBytes::is_empty) {
            self.prefixes.remove(&length);
        }
    }

    fn of<'a>(&mut self, filter: &'a Filter) -> (&mut ByBytes, &'a Arc<[u8]>) {
        match filter {
            Filter::Prefix(prefix) => (self.prefixes.entry(prefix.len()).or_default(), prefix),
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
