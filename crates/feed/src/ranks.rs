//! Remembers how many keys come before a few keys of a scope, so that a page at an offset need not count them again.
//!
//! The state has no such counts. A [`Rank`] is exact at one revision, and the scope's [`History`](crate::History) brings it to a later one.

use std::collections::VecDeque;

use parking_lot::Mutex;
use state::{
    changes::{Change, Effect},
    kv::{Key, Page},
};

/// The memory of one scope's ranks. The oldest make room for new ones.
const RANKS_BYTES_MAX: usize = 16 << 10;
/// A longer key gets no rank.
const KEY_BYTES_MAX: usize = 1 << 10;

/// The place of a key among the keys in UTF-8 that have its space and a prefix of it. The key itself need not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rank {
    /// The key.
    pub key: Key,
    /// The length of the prefix.
    pub prefix_bytes: usize,
    /// The number of such keys up to and including this one. Expired keys count until they are removed.
    pub keys: u64,
    /// The scope's revision at which that holds.
    pub revision: u64,
}

impl Rank {
    fn prefix(&self) -> &[u8] {
        &self.key.as_bytes()[..self.prefix_bytes]
    }

    /// Whether this key is one of those that the rank counts.
    pub fn counts(&self, key: &Key) -> bool {
        let name = key.as_bytes();
        key.space() == self.key.space()
            && name.starts_with(self.prefix())
            && name <= self.key.as_bytes()
            && str::from_utf8(name).is_ok()
    }

    pub(crate) fn apply(&mut self, change: &Change) {
        if self.counts(&change.key) {
            self.keys =
                self.keys + u64::from(change.is_creation) - u64::from(matches!(change.effect, Effect::Delete(_)));
        }
        self.revision = change.revision;
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.key.as_bytes().len()
    }
}

/// A scope's ranks, the newest first.
#[derive(Default)]
pub struct Ranks(Mutex<VecDeque<Rank>>);

impl Ranks {
    /// Keeps a rank for later pages.
    pub fn add(&self, rank: Rank) {
        if rank.key.as_bytes().len() <= KEY_BYTES_MAX {
            let (mut ranks, mut bytes) = (self.0.lock(), 0);
            ranks.push_front(rank);
            ranks.retain(|rank| {
                bytes += rank.bytes();
                bytes <= RANKS_BYTES_MAX
            });
        }
    }

    /// The ranks in a page's listing that are no newer than `revision`, the nearest to `offset` first.
    pub fn near(&self, page: &Page, offset: u64, revision: u64) -> Vec<Rank> {
        let is_of_page = |rank: &&Rank| (rank.key.space(), rank.prefix()) == (page.space(), page.prefix());
        let ranks = self.0.lock();
        let mut found = Vec::from_iter(ranks.iter().filter(is_of_page).filter(|it| it.revision <= revision).cloned());
        found.sort_by_key(|rank| rank.keys.abs_diff(offset));
        found
    }
}
