//! Samples the keys of a scope in the Cache, as candidates for eviction.

use storage::{Bytes, KeyRange, Read, memory::MemoryView};

use super::Reader;
use crate::{
    command::Victim,
    ids::ScopeId,
    kv::{Fingerprint, Key},
    layout,
    outcome::Fault,
};

/// The neighbouring rows that are read at each random position, to share the cost of the search.
const RUN_ROWS: usize = 8;
/// Flushed rows may make a sample read this many times its size.
const READ_FACTOR_MAX: usize = 16;
/// A sample ends early when its keys have so many bytes.
const KEY_BYTES_MAX: usize = 4 << 20;

/// One key of a sample.
pub struct Candidate {
    row_key: Bytes,
    /// The key's fingerprint.
    pub fingerprint: Fingerprint,
    /// The revision of its last write.
    pub revision: u64,
    /// The bytes that it counts against the quota.
    pub size_bytes: u64,
}

impl Candidate {
    /// Names the key for the log.
    ///
    /// # Errors
    /// If its row is damaged.
    pub fn to_victim(&self) -> Result<Victim, Fault> {
        let key = Key::of_stored(layout::client_key(&self.row_key)?);
        Ok(Victim { key: key.map_err(|error| layout::damaged("a value's key", error))?, revision: self.revision })
    }
}

impl Reader<MemoryView> {
    /// Returns up to about `count` different keys of the scope, in the order of their last writes. A scope with no more keys than that is
    /// read whole. `random` returns numbers between 0 and 1.
    pub fn sample(&self, scope: ScopeId, count: usize, random: impl FnMut() -> f64) -> Result<Vec<Candidate>, Fault> {
        let (is_whole, scope) = (self.usage(scope)?.keys <= count as u64, self.live(scope)?);
        let (runs, run_rows) = if is_whole { (1, usize::MAX) } else { (READ_FACTOR_MAX * count / RUN_ROWS, RUN_ROWS) };
        let all = KeyRange::prefix(&layout::values(self.store).key(scope));
        let (mut horizon, mut sample, mut key_bytes) = (self.horizon(scope)?, Vec::with_capacity(count), 0);
        let run = |start: Bytes| {
            let before = KeyRange { start: all.start.clone(), end: Some(start.clone()) };
            let parts = [KeyRange { start, end: all.end.clone() }, before];
            parts.into_iter().flat_map(|part| self.view.scan(part)).take(run_rows)
        };
        for row in self.view.keys_at(&all, std::iter::repeat_with(random).take(runs)).flat_map(run) {
            let (row_key, row) = row?;
            if horizon.skips(&row) {
                continue;
            }
            let (key, stored) = (layout::client_key(&row_key)?, layout::decode_value(&row)?);
            let (fingerprint, size_bytes) = (Fingerprint::of_stored(key), stored.size_bytes(key));
            key_bytes += key.len();
            sample.push(Candidate { row_key, fingerprint, revision: stored.revision, size_bytes });
            if sample.len() >= count || key_bytes > KEY_BYTES_MAX {
                break;
            }
        }
        sample.sort_unstable_by_key(|candidate| (candidate.revision, candidate.fingerprint));
        sample.dedup_by(|one, other| one.row_key == other.row_key);
        Ok(sample)
    }
}
