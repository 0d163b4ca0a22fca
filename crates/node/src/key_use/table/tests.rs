//! The policy in a model of a full Cache.

use std::{collections::BTreeMap, ops::Range};

use super::*;

const KEYS: usize = 512;

struct Cache {
    table: UseTable,
    /// The keys and their revisions.
    keys: BTreeMap<u32, u64>,
    revision: u64,
}

fn fingerprint(key: u32) -> Fingerprint {
    Fingerprint::of_stored(&key.to_be_bytes())
}

impl Cache {
    fn new() -> Self {
        let mut table = UseTable::new(UseTable::buckets_for(KEYS as u64, KEYS as u64, 1 << 20), 0);
        table.set_keys(KEYS as u64);
        Self { table, keys: BTreeMap::new(), revision: 0 }
    }

    /// Reads keys, stores those that are missing, and returns their number.
    fn read(&mut self, keys: impl IntoIterator<Item = u32>) -> usize {
        keys.into_iter().filter(|key| self.misses(*key)).count()
    }

    fn misses(&mut self, key: u32) -> bool {
        let is_miss = !self.keys.contains_key(&key);
        if is_miss {
            if self.keys.len() == KEYS {
                self.evict();
            }
            self.revision += 1;
            self.keys.insert(key, self.revision);
        }
        self.table.record(fingerprint(key), if is_miss { Access::Write } else { Access::Read });
        is_miss
    }

    fn evict(&mut self) {
        let mut sample: Vec<u32> = self.keys.keys().copied().collect();
        sample.sort_by_key(|key| self.keys[key]);
        let ranks = self.table.rank(sample.iter().map(|key| fingerprint(*key)));
        let victims: Vec<u32> = ranks[..8].iter().map(|at| sample[*at]).collect();
        self.table.evict(victims.iter().map(|key| fingerprint(*key)));
        self.keys.retain(|key, _| !victims.contains(key));
    }
}

const SESSIONS: Range<u32> = 0..100;

fn pages(round: u32, count: u32) -> Range<u32> {
    1_000 + round * count..1_000 + (round + 1) * count
}

#[test]
fn keys_in_use_stay_while_the_clock_overflows_and_the_table_is_resized() {
    let mut cache = Cache::new();
    cache.read(SESSIONS);
    for round in 0..1_000 {
        cache.read(pages(round, 50));
        assert_eq!(cache.read(SESSIONS), 0, "round {round}");
        if round % 100 == 0 {
            cache.table.resize(40 + round as usize % 300 / 10);
        }
    }
    assert!(1_000 * 150 / (KEYS as u64 / TICKS_PER_TURNOVER) > Use::TICK_MAX.into());
}

#[test]
fn a_table_with_fewer_entries_than_keys_remembers_the_keys_that_were_read() {
    let mut cache = Cache::new();
    cache.table.resize(KEYS / 2 / WAYS);
    cache.read((0..40).chain(pages(0, 450)));
    for round in 2..20 {
        assert_eq!(cache.read(0..40), 0, "round {round}");
        cache.read(pages(round, 400));
    }
}

#[test]
fn a_long_scan_evicts_its_own_keys() {
    let mut cache = Cache::new();
    (0..3).for_each(|_| _ = cache.read(SESSIONS));
    cache.read(pages(0, 20 * KEYS as u32).flat_map(|page| [page, page]));
    assert_eq!(cache.read(SESSIONS), 0);
}

#[test]
fn a_few_keys_become_popular_although_nothing_else_is_used() {
    let mut cache = Cache::new();
    cache.read((0..20).chain(pages(0, 490)));
    (0..50).for_each(|_| _ = cache.read(0..20));
    (2..30).for_each(|round| _ = cache.read(pages(round, 100).chain(pages(round, 100))));
    assert_eq!(cache.read(0..20), 0);
}

#[test]
fn new_keys_stay_beside_busy_counters() {
    let mut cache = Cache::new();
    for round in 0..100 {
        cache.read(pages(round, 50));
        cache.read(SESSIONS.cycle().take(2_000));
        assert_eq!(cache.read(pages(round, 50)), 0, "round {round}");
    }
}

#[test]
fn keys_that_were_popular_give_way_to_a_new_working_set() {
    let mut cache = Cache::new();
    (0..10).for_each(|_| _ = cache.read(pages(0, 500)));
    (0..8).for_each(|_| _ = cache.read(pages(2, 450)));
    assert_eq!(cache.read(pages(2, 450)), 0);
}

#[test]
fn the_tables_share_their_memory_by_their_numbers_of_keys() {
    let bytes = |keys, all_keys| UseTable::new(UseTable::buckets_for(keys, all_keys, 1 << 20), 0).memory_bytes() >> 10;
    assert_eq!([bytes(1_000, 1_000), bytes(1 << 20, 1 << 20), bytes(1 << 18, 1 << 20)], [23, 1_024, 256]);
}
