//! Evicts the keys that a log entry names. Their proposer has chosen them, so replicas need no knowledge of use, and the policy can change
//! without a feature level.

use std::collections::BTreeSet;

use storage::Transaction;

use super::{accounts::Opened, fence, writer::Writer};
use crate::{
    changes::Removal,
    command::{EvictKeys, Victim},
    ids::{ScopeId, Store},
    layout::{self, EvictedKeys, row},
    outcome::{Done, Fault, Rejection},
    rows::{Abort, Rows},
};

/// Applies [`EvictKeys`], unless the scope's limits have changed since it was proposed.
pub(super) fn apply<T: Transaction>(
    rows: &mut Rows<T>,
    store: Store,
    now_ms: u64,
    step: &EvictKeys,
) -> Result<Done, Abort> {
    if store != Store::Cache {
        return Err(Rejection::WrongGroup.into());
    }
    if !fence::admits(rows.read(), step.scope, step.control_index)? {
        return Err(Rejection::Fenced.into());
    }
    in_scope(rows, step.scope, now_ms, |rows, writer| {
        let mut evicted = 0;
        for Victim { key, revision } in &step.victims {
            if writer.usage.bytes <= step.usage_bytes_max {
                break;
            }
            let row = writer.target(rows, key)?;
            if row.stored()?.is_some_and(|stored| stored.revision == *revision) {
                writer.delete(rows, key, row, Removal::Evicted)?;
                evicted += 1;
            }
        }
        Ok(count_evicted(rows, writer.scope, evicted)?)
    })
}

/// Lets `remove` delete keys of a scope in the Cache, and stores its account.
pub(super) fn in_scope<T: Transaction>(
    rows: &mut Rows<T>,
    scope: ScopeId,
    now_ms: u64,
    remove: impl FnOnce(&mut Rows<T>, &mut Writer) -> Result<(), Abort>,
) -> Result<Done, Abort> {
    let scope = rows.live(scope)?;
    let Some(mut opened) = Opened::find(rows, scope)?.filter(|opened| !opened.account.closed) else {
        return Ok(Done::Evicted { bytes: 0 });
    };
    let before = opened.account.usage;
    let mut writer = Writer::unlimited(Store::Cache, scope, now_ms, before);
    remove(rows, &mut writer)?;
    opened.account.usage = writer.usage;
    opened.store_changed(rows)?;
    Ok(Done::Evicted { bytes: before.bytes - writer.usage.bytes })
}

impl Writer {
    /// Returns the size of the scope's keys and values, excluding the `spared` keys.
    pub(super) fn evictable_bytes<T: Transaction>(
        &self,
        rows: &Rows<T>,
        spared: &BTreeSet<&[u8]>,
    ) -> Result<u64, Fault> {
        let (mut bytes, horizon) = (self.usage.bytes, rows.horizon(self.scope)?);
        for key in spared {
            if let Some(row) = rows.get(&layout::value_key(self.store, self.scope, key))?
                && !horizon.hides(&row)
            {
                bytes -= layout::decode_value(&row)?.size_bytes(key);
            }
        }
        Ok(bytes)
    }
}

/// Adds `keys` to the eviction counters of the scope and of the whole Cache.
pub(super) fn count_evicted<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId, keys: u32) -> Result<(), Fault> {
    for row_key in [&row::EVICTED.key(scope)[..], &row::EVICTED_TOTAL.key()] {
        let EvictedKeys(before) = rows.load(row_key)?.unwrap_or_default();
        rows.store(row_key, &EvictedKeys(before + u64::from(keys)))?;
    }
    Ok(())
}
