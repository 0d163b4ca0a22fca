//! Chooses and evicts keys of the Cache as release 0.7.0 does, until the cluster has feature level 11 (`evict.rs`).
//!
//! This is the CLOCK algorithm over the scope's keys in byte order, so it needs no index of its own.
//!
//! 1. A cursor moves through the keys and wraps around at the end.
//! 2. A key that was read or overwritten has an access count of at most [`ACCESS_COUNT_MAX`]. The cursor decrements the
//!    count and keeps the key. Reads bypass the log, so nodes report them in a log command, and all replicas evict the
//!    same keys.
//! 3. A *young* key is kept too. A key is young if its age in revisions is below three quarters of the scope's number
//!    of keys. Without this rule the cursor would follow ascending keys such as ids and timestamps, and evict each
//!    before its first read.
//! 4. The first key that is neither accessed nor young is evicted. If [`EVICT_CANDIDATES_MAX`] keys in a row would be
//!    kept, the least valuable of them is evicted.
//!
//! Clusters below feature level 6 use [`Eviction::ByUse`], which ignores age and does not count evicted keys.

use std::{collections::BTreeSet, mem};

use storage::{KeyRange, Row, Transaction};

use super::{
    evict::{count_evicted, in_scope},
    fence, flush,
    writer::{Target, Writer},
};
use crate::{
    bounds::{ACCESS_COUNT_MAX, EVICT_CANDIDATES_MAX, EVICT_KEYS_MAX, EVICT_SCANNED_MAX, EXPIRE_BYTES_MAX},
    changes::Removal,
    command::{Accessed, Evict, Eviction, Reclaim},
    ids::{ScopeId, Store},
    kv::Key,
    layout::{self, EvictionCursor, row},
    outcome::{Done, Fault, Rejection},
    rows::{Abort, Rows},
};

/// The number of keys that one scan reads ahead. It is small because one of the first few is usually evicted.
const READ_KEYS: usize = 8;

/// The result of one eviction step.
pub(super) enum Freed {
    /// The requested number of bytes was freed.
    Enough,
    /// The step reached its work limit first. Another step can free more.
    Partly,
    /// Evicting every key would not free enough, so nothing was evicted.
    Impossible,
}

/// How much a key is worth keeping. The lowest rank is evicted first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// The key is old and was not accessed recently.
    Unused,
    /// The key is old and was accessed recently.
    Used { access_count: u8, revision: u64 },
    /// The key was written recently.
    Young { revision: u64 },
}

/// The keys that the cursor has passed since the last eviction.
#[derive(Default)]
struct Candidates {
    count: u32,
    lowest: Option<(Rank, Row)>,
}

impl Candidates {
    /// Adds a key to the candidates. A spared key has no rank. Returns the key to evict once it is decided.
    fn offer(&mut self, rank: Option<Rank>, row: Row) -> Option<Row> {
        self.count += 1;
        if let Some(rank) = rank
            && self.lowest.as_ref().is_none_or(|(lowest, _)| rank < *lowest)
        {
            self.lowest = Some((rank, row));
        }
        let is_decided = rank == Some(Rank::Unused) || self.count >= EVICT_CANDIDATES_MAX;
        if is_decided { mem::take(self).lowest.map(|(_, row)| row) } else { None }
    }
}

/// Applies [`Evict`]: evicts from a scope regardless of its quota, because the node's cache memory is full.
pub(super) fn apply<T: Transaction>(
    rows: &mut Rows<T>,
    store: Store,
    now_ms: u64,
    step: &Evict,
) -> Result<Done, Abort> {
    if store != Store::Cache {
        return Err(Rejection::WrongGroup.into());
    }
    evict_for_node(rows, now_ms, step, Eviction::ByUse)
}

/// Applies [`Reclaim`], unless the scope's limits have changed since it was proposed.
pub(super) fn reclaim<T: Transaction>(
    rows: &mut Rows<T>,
    store: Store,
    now_ms: u64,
    reclaim: &Reclaim,
) -> Result<Done, Abort> {
    if store != Store::Cache {
        return Err(Rejection::WrongGroup.into());
    }
    if !fence::admits(rows.read(), reclaim.step.scope, reclaim.control_index)? {
        return Err(Rejection::Fenced.into());
    }
    evict_for_node(rows, now_ms, &reclaim.step, Eviction::ByUseAndAge)
}

fn evict_for_node<T: Transaction>(
    rows: &mut Rows<T>,
    now_ms: u64,
    step: &Evict,
    eviction: Eviction,
) -> Result<Done, Abort> {
    in_scope(rows, step.scope, now_ms, |rows, writer| {
        writer.eviction = eviction;
        let mut bytes = step.bytes;
        if eviction == Eviction::ByUseAndAge {
            // The proposer may have seen an older state, in which the scope held more.
            bytes = bytes.min(writer.evictable_bytes(rows, &step.spared.iter().map(Key::stored).collect())?);
        }
        writer.evict(rows, bytes, step.spared.iter()).map(drop)
    })
}

/// Increments the access count of each key that was read. Keys that no longer exist are skipped.
pub(super) fn count_accesses<T: Transaction>(
    rows: &mut Rows<T>,
    store: Store,
    accessed: &Accessed,
) -> Result<Done, Abort> {
    if store != Store::Cache {
        return Err(Rejection::WrongGroup.into());
    }
    let scope = rows.live(accessed.scope)?;
    for key in &accessed.keys {
        if rows.contains(&layout::value_key(store, scope, key.stored()))? {
            count_access(rows, scope, key)?;
        }
    }
    Ok(Done::Accepted)
}

/// Increments the access count of an existing key that was read or overwritten.
pub(super) fn count_access<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId, key: &Key) -> Result<(), Fault> {
    let row_key = layout::access_count_key(scope, key.stored());
    let row = rows.get(&row_key)?;
    let count = layout::access_count_of(row.as_deref())?;
    if count < ACCESS_COUNT_MAX {
        rows.replace(&row_key, row.as_deref(), &[count + 1]);
    }
    Ok(())
}

impl Writer {
    /// Evicts keys until `bytes` are freed or the step's work limit is reached. Keys in `spared` are never evicted. If
    /// the other keys hold fewer than `bytes`, nothing is evicted.
    pub(super) fn evict<'a, T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        bytes: u64,
        spared: impl Iterator<Item = &'a Key>,
    ) -> Result<Freed, Abort> {
        let spared: BTreeSet<&[u8]> = spared.map(Key::stored).collect();
        if self.evictable_bytes(rows, &spared)? < bytes {
            return Ok(Freed::Impossible);
        }
        let (before, mut removed, mut scanned) = (self.usage.bytes, 0, 0);
        let (mut candidates, horizon) = (Candidates::default(), rows.horizon(self.scope)?);
        let cursor_key = row::EVICTION_CURSOR.key(self.scope);
        let mut passed = rows.load::<EvictionCursor>(&cursor_key)?.unwrap_or_default().passed;
        let mut freed = Freed::Enough;
        'round: while before - self.usage.bytes < bytes {
            let next = self.next_keys(rows, &passed)?;
            if next.is_empty() {
                if passed.is_empty() {
                    // The usage counts bytes that no key holds.
                    return Err(Fault::Unbalanced { scope: self.scope }.into());
                }
                passed.clear();
            }
            // Each read-ahead counts against the scan budget, including the empty one at which the cursor wraps around.
            scanned += 1;
            for (row_key, row) in next {
                if removed >= EVICT_KEYS_MAX
                    || scanned >= EVICT_SCANNED_MAX
                    || before - self.usage.bytes >= EXPIRE_BYTES_MAX
                {
                    freed = Freed::Partly;
                    break 'round;
                }
                scanned += 1;
                let key = layout::client_key(&row_key)?.to_vec();
                passed.clone_from(&key);
                if horizon.hides(&row) {
                    flush::remove(rows, self.store, self.scope, (row_key, row))?;
                    continue;
                }
                let access_count =
                    if spared.contains(&*key) { None } else { Some(self.decrement_access_count(rows, &key)?) };
                let victim = if self.eviction == Eviction::ByUseAndAge {
                    let rank = access_count.map(|access_count| self.rank(&row, access_count)).transpose()?;
                    candidates.offer(rank, (row_key, row))
                } else {
                    (access_count == Some(0)).then_some((row_key, row))
                };
                if let Some(victim) = victim {
                    // After wrapping around, the victim may be among the rows that were read ahead. Those rows must
                    // then be read again.
                    let is_ahead = layout::client_key(&victim.0)? > &*passed;
                    self.remove(rows, victim)?;
                    removed += 1;
                    if is_ahead || before - self.usage.bytes >= bytes {
                        break;
                    }
                }
            }
        }
        if self.eviction == Eviction::ByUseAndAge {
            // The whole key is stored. With a truncated one, the cursor would never advance among keys with a long
            // common prefix.
            rows.store(&cursor_key, &EvictionCursor { passed })?;
            count_evicted(rows, self.scope, removed)?;
        } else {
            rows.store(&cursor_key, &EvictionCursor::after(&passed))?;
        }
        self.settled = self.usage;
        Ok(freed)
    }

    fn rank(&self, row: &[u8], access_count: u8) -> Result<Rank, Fault> {
        let revision = layout::decode_value(row)?.revision;
        // A longer span favours recent keys and a shorter one popular keys.
        let young_revisions = self.usage.keys - self.usage.keys / 4;
        Ok(match access_count {
            _ if self.usage.revision.saturating_sub(revision) < young_revisions => Rank::Young { revision },
            0 => Rank::Unused,
            _ => Rank::Used { access_count, revision },
        })
    }

    fn remove<T: Transaction>(&mut self, rows: &mut Rows<T>, (row_key, row): Row) -> Result<(), Abort> {
        let key = Key::of_stored(layout::client_key(&row_key)?);
        let key = key.map_err(|error| layout::damaged("a value's key", error))?;
        self.delete(rows, &key, Target::found(&row_key, row), Removal::Evicted)
    }

    fn next_keys<T: Transaction>(&self, rows: &Rows<T>, passed: &[u8]) -> Result<Vec<Row>, Fault> {
        let prefix = layout::values(self.store).key(self.scope);
        let range = match passed {
            [] => KeyRange::prefix(&prefix),
            passed => KeyRange::prefix_after(&prefix, &layout::value_key(self.store, self.scope, passed)),
        };
        Ok(rows.scan(range).take(READ_KEYS).collect::<Result<_, _>>()?)
    }

    /// Decrements the key's access count, and returns its previous value.
    fn decrement_access_count<T: Transaction>(&self, rows: &mut Rows<T>, key: &[u8]) -> Result<u8, Fault> {
        let row_key = layout::access_count_key(self.scope, key);
        let Some(row) = rows.get(&row_key)? else { return Ok(0) };
        let count = layout::access_count_of(Some(&row))?;
        match count {
            ..=1 => rows.remove(&row_key, &row),
            _ => rows.replace(&row_key, Some(&row), &[count - 1]),
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use storage::{Engine, MemoryEngine};

    use super::*;
    use crate::{applied::Applied, usage::Usage};

    #[test]
    fn usage_without_keys_is_a_fault_and_no_endless_search() {
        let engine = MemoryEngine::new();
        let mut rows = Rows::new(engine.begin(), &Applied::new(Store::Cache));
        let usage = Usage { bytes: 10, keys: 1, revision: 1 };
        let freed = Writer::unlimited(Store::Cache, ScopeId::ROOT, 0, usage).evict(&mut rows, 5, [].into_iter());
        assert!(matches!(freed, Err(Abort::Failed(Fault::Unbalanced { .. }))));
    }
}
