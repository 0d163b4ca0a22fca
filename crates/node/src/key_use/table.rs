//! The eviction policy: remembers how recently and how often the keys of one scope were used, and ranks a sample of them.
//!
//! 1. The table's clock *ticks* whenever a sixteenth of the scope's keys have been used. A key's count of uses rises once in each
//!    tick, so the several steps of one request do not make it look popular. Busy counters, whose count is at its maximum, age no other key.
//! 2. The most recently used keys always stay. They are between a quarter and three quarters of the scope.
//! 3. Of the other keys, the least often used go first, and the oldest among those. So a scan that is read once evicts its own keys.
//! 4. An entry outlives its key, and a key that returns gets its count back.
//! 5. As in ARC (Megiddo and Modha, FAST 2003), those entries decide the recent part. It grows when a key returns that plain LRU would
//!    have kept, and shrinks when a key is used that LRU would have evicted.
//!
//! The table has a fixed size, and holds fingerprints instead of keys. A key without an entry counts as unused.

use std::ops::Range;

use peer::message::Access;
use state::kv::Fingerprint;

/// The entries of a bucket. With fewer, full buckets would lose popular keys while the table has room.
const WAYS: usize = 32;
const TICKS_PER_TURNOVER: u64 = 16;
const TICK_USES_MIN: u64 = 4;
/// So many repeated uses within a tick advance the clock like one first use. So a few keys that are read all the time become popular.
const REPEATS_PER_USE: u64 = 8;
const COUNT_MAX: u16 = 5;
const RECENT_PART: [f32; 2] = [0.25, 0.75];
/// The last written keys of a sample stay too, because another node's report of them may be on its way.
const WRITTEN_DIVISOR: usize = 8;
/// The buckets from which the age of LRU's victims is estimated.
const SURVEYED_BUCKETS: usize = 16;
/// More entries for each key gain no hits.
const ENTRIES_PER_KEY_MAX: u64 = 4;

/// The tick of a key's last use in the upper 12 bits, then its count of uses, and whether it was evicted since. 0 is no use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Use(u16);

impl Use {
    const TICK_MAX: u16 = u16::MAX >> 4;
    const EVICTED: u16 = 1;

    fn new(tick: u16, count: u16) -> Self {
        Self(tick << 4 | count << 1)
    }

    fn tick(self) -> u16 {
        self.0 >> 4
    }

    fn count(self) -> u16 {
        self.0 >> 1 & 7
    }

    fn is_evicted(self) -> bool {
        self.0 & Self::EVICTED != 0
    }
}

#[derive(Clone, Default)]
struct Bucket {
    fingerprints: [Fingerprint; WAYS],
    uses: [Use; WAYS],
}

impl Bucket {
    fn find(&self, key: Fingerprint) -> Option<usize> {
        self.fingerprints.iter().position(|it| *it == key)
    }

    /// Replaces the least often used entry of the older half.
    fn insert(&mut self, key: Fingerprint, used: Use) {
        let median = *self.uses.clone().select_nth_unstable(WAYS / 2 - 1).1;
        let older = (0..WAYS).filter(|way| self.uses[*way] <= median);
        let way = older.min_by_key(|way| (self.uses[*way].count(), self.uses[*way])).expect("the median is among them");
        (self.fingerprints[way], self.uses[way]) = (key, used);
    }
}

/// The uses of one scope's keys.
pub(super) struct UseTable {
    /// In the order of their fingerprints.
    buckets: Vec<Bucket>,
    /// The number of the scope's keys.
    keys: u64,
    tick: u16,
    /// The uses in this tick. A first use counts `REPEATS_PER_USE`, and a repeated one counts 1.
    uses_in_tick: u64,
    recent_part: f32,
    /// Plain LRU would by now have evicted the keys that were last used before this tick.
    lru_tick: u16,
}

impl UseTable {
    pub(super) fn new(buckets: usize, tick: u16) -> Self {
        let buckets = vec![Bucket::default(); buckets.max(1)];
        Self { buckets, keys: 0, tick, uses_in_tick: 0, recent_part: RECENT_PART[0], lru_tick: 0 }
    }

    /// The number of buckets for a scope with so many keys, if `bytes_max` are for the tables of `all_keys`.
    pub(super) fn buckets_for(keys: u64, all_keys: u64, bytes_max: u64) -> usize {
        let affordable = (bytes_max / size_of::<Bucket>() as u64).saturating_mul(keys) / all_keys.max(keys).max(1);
        1 + affordable.min(keys * ENTRIES_PER_KEY_MAX / WAYS as u64) as usize
    }

    pub(super) fn buckets(&self) -> usize {
        self.buckets.len()
    }

    pub(super) fn tick(&self) -> u16 {
        self.tick
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of_val(&*self.buckets)
    }

    pub(super) fn set_keys(&mut self, keys: u64) {
        self.keys = keys;
    }

    /// Changes the number of buckets, and keeps the entries that fit.
    pub(super) fn resize(&mut self, buckets: usize) {
        let mut resized = Self::new(buckets, self.tick);
        resized.extend(self.entries(0..self.buckets()));
        self.buckets = resized.buckets;
    }

    /// The bucket that has the key, if any has.
    pub(super) fn bucket_of(&self, key: Fingerprint) -> usize {
        ((u64::from(key.0) * self.buckets() as u64) >> u32::BITS) as usize
    }

    /// The entries of some buckets, for [`UseTable::extend`].
    pub(super) fn entries(&self, buckets: Range<usize>) -> impl Iterator<Item = (Fingerprint, u16)> {
        let all = self.buckets[buckets].iter().flat_map(|bucket| bucket.fingerprints.into_iter().zip(bucket.uses));
        all.filter(|(_, used)| used.count() > 0).map(|(key, used)| (key, used.0))
    }

    /// Adds entries of another table with the same clock.
    pub(super) fn extend(&mut self, entries: impl Iterator<Item = (Fingerprint, u16)>) {
        for (key, used) in entries {
            let bucket = self.bucket_mut(key);
            match bucket.uses.iter().position(|used| used.count() == 0) {
                Some(way) => (bucket.fingerprints[way], bucket.uses[way]) = (key, Use(used)),
                None => bucket.insert(key, Use(used)),
            }
        }
    }

    fn bucket_mut(&mut self, key: Fingerprint) -> &mut Bucket {
        let at = self.bucket_of(key);
        &mut self.buckets[at]
    }

    fn last_use(&self, key: Fingerprint) -> Use {
        let bucket = &self.buckets[self.bucket_of(key)];
        bucket.find(key).map_or_else(Use::default, |way| bucket.uses[way])
    }

    /// Records a read or a write.
    pub(super) fn record(&mut self, key: Fingerprint, access: Access) {
        let tick = self.tick;
        let bucket = self.bucket_mut(key);
        let last = bucket.find(key).map(|way| {
            let last = bucket.uses[way];
            bucket.uses[way] = Use::new(tick, COUNT_MAX.min(last.count() + u16::from(last.tick() != tick)));
            last
        });
        match last {
            Some(last) => self.adapt(last),
            // A key that is read was written before, although the table has forgotten that.
            None => bucket.insert(key, Use::new(tick, if access == Access::Read { 2 } else { 1 })),
        }
        let repeated = last.filter(|last| last.tick() == tick);
        self.uses_in_tick += repeated.map_or(REPEATS_PER_USE, |last| (last.count() < COUNT_MAX).into());
        if self.uses_in_tick >= REPEATS_PER_USE * TICK_USES_MIN.max(self.keys / TICKS_PER_TURNOVER) {
            self.advance();
        }
    }

    fn adapt(&mut self, last: Use) {
        let step = match last.is_evicted() {
            true if last.tick() > self.lru_tick => 1.0,
            false if last.tick() < self.lru_tick => -1.0,
            true | false => return,
        };
        self.recent_part = (self.recent_part + step / self.keys.max(1) as f32).clamp(RECENT_PART[0], RECENT_PART[1]);
    }

    /// Begins the next tick. When the clock overflows, the older half of the ticks become one.
    fn advance(&mut self) {
        if self.tick == Use::TICK_MAX {
            let earlier = |tick: u16| tick.saturating_sub(Use::TICK_MAX / 2);
            for used in self.buckets.iter_mut().flat_map(|bucket| &mut bucket.uses) {
                *used = Use(Use::new(earlier(used.tick()), used.count()).0 | used.0 & Use::EVICTED);
            }
            (self.tick, self.lru_tick) = (earlier(self.tick), earlier(self.lru_tick));
        }
        (self.tick, self.uses_in_tick) = (self.tick + 1, 0);
    }

    /// Takes a sample in the order of its last writes, and returns the indexes of its keys in the order of their eviction.
    pub(super) fn rank(&self, sample: impl ExactSizeIterator<Item = Fingerprint>) -> Vec<usize> {
        let count = sample.len();
        let mut keys: Vec<_> = sample.map(|key| self.last_use(key)).zip(0..).collect();
        keys.sort_unstable_by_key(|(used, at)| (used.tick(), *at));
        let (older, _) = keys.split_at_mut(count - (count as f32 * self.recent_part).ceil() as usize);
        older.sort_by_key(|(used, _)| used.count());
        keys.sort_by_key(|(_, at)| *at >= count - count / WRITTEN_DIVISOR);
        keys.into_iter().map(|(_, at)| at).collect()
    }

    /// Notes that keys are evicted.
    pub(super) fn evict(&mut self, keys: impl Iterator<Item = Fingerprint>) {
        for key in keys {
            let bucket = self.bucket_mut(key);
            bucket.find(key).into_iter().for_each(|way| bucket.uses[way].0 |= Use::EVICTED);
        }
        let mut uses: Vec<_> = self.buckets.iter().take(SURVEYED_BUCKETS).flat_map(|bucket| bucket.uses).collect();
        let kept = self.keys as usize * uses.len() / (self.buckets() * WAYS);
        let oldest_kept = uses.len().saturating_sub(kept + 1);
        self.lru_tick = uses.select_nth_unstable(oldest_kept).1.tick();
    }
}

#[cfg(test)]
mod tests;
