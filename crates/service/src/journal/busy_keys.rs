//! Finds the most used keys in a sample of the requests, with the Space-Saving algorithm (Metwally and others, 2005).
//!
//! A key that has more than one in [`COUNTERS`] of a minute's samples is certain to keep its counter.

use std::{cell::Cell, hash::BuildHasher, mem};

use rustc_hash::FxBuildHasher;
use state::ids::Store;

use super::shorten;

/// One in this many requests is sampled.
const SAMPLE_STEP: u32 = 32;
const COUNTERS: usize = 32;

/// Whether the keys of this request are counted. The choice is pseudo-random, because clients repeat fixed sequences.
#[inline]
pub fn is_sampled() -> bool {
    thread_local!(static STATE: Cell<u32> = const { Cell::new(1) });
    STATE.with(|state| state.replace(state.get().wrapping_mul(1_664_525).wrapping_add(1_013_904_223)))
        > u32::MAX - u32::MAX / SAMPLE_STEP
}

/// Identifies a key by its store and its hash.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Name(u64, Store);

impl Name {
    pub(super) fn of(store: Store, key: &[u8]) -> Self {
        Self(FxBuildHasher.hash_one(key), store)
    }
}

struct Counter {
    name: Name,
    /// The shortened key, from its second sample on.
    text: Option<String>,
    samples: u64,
    /// How many of them belong to the keys that had the counter before.
    inherited: u64,
}

/// The counters of this minute and of the one before.
#[derive(Default)]
pub(crate) struct BusyKeys {
    current: Vec<Counter>,
    previous: Vec<Counter>,
}

impl BusyKeys {
    pub(super) fn count(&mut self, name: Name, key: &[u8]) {
        let new = |inherited| Counter { name, text: None, samples: inherited + 1, inherited };
        if let Some(counter) = self.current.iter_mut().find(|counter| counter.name == name) {
            counter.samples += 1;
            counter.text.get_or_insert_with(|| shorten(key));
        } else if self.current.len() < COUNTERS {
            self.current.push(new(0));
        } else if let Some(least) = self.current.iter_mut().min_by_key(|counter| counter.samples) {
            *least = new(least.samples);
        }
    }

    pub(super) fn end_minute(&mut self) {
        self.previous = mem::take(&mut self.current);
    }

    /// The keys with their estimated requests, once for each minute.
    pub(crate) fn estimates(&self) -> impl Iterator<Item = (Store, &str, u64)> {
        self.current.iter().chain(&self.previous).filter_map(|Counter { name, text, samples, inherited }| {
            Some((name.1, text.as_deref()?, (samples - inherited) * u64::from(SAMPLE_STEP)))
        })
    }
}
