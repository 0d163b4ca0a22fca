//! Keeps a tenant's scripts, and forgets the oldest of a queue that is beyond its bound.

use storage::Transaction;

use super::accounts::Opened;
use crate::{
    bounds::{PURGE_BYTES_MAX, PURGE_ROWS_MAX, SCRIPT_OVERHEAD_BYTES, SCRIPTS_BYTES_MAX},
    ids::ScopeId,
    layout::scripts::{Queue, Scripts},
    outcome::{Done, Fault},
    rows::Rows,
};

pub(super) fn keep<T: Transaction>(rows: &mut Rows<T>, queue: Queue, digest: &[u8], text: &[u8]) -> Result<(), Fault> {
    if rows.contains(&queue.text_key(digest))? {
        return Ok(());
    }
    let mut scripts: Scripts = rows.load(&queue.key())?.unwrap_or_default();
    rows.replace(&queue.text_key(digest), None, text);
    rows.replace(&queue.number_key(scripts.next), None, digest);
    scripts.next += 1;
    scripts.bytes += SCRIPT_OVERHEAD_BYTES + text.len() as u64;
    while scripts.bytes > SCRIPTS_BYTES_MAX {
        remove_oldest(rows, queue, &mut scripts)?;
    }
    rows.store(&queue.key(), &scripts)
}

/// One step of [`Cleanup::ForgetScripts`](crate::command::Cleanup::ForgetScripts).
pub(super) fn flush<T: Transaction>(rows: &mut Rows<T>, queue: Queue, before: u64) -> Result<Done, Fault> {
    // Nothing would remove the row of a scope that is gone.
    let is_gone = queue.scope != ScopeId::ROOT && Opened::find(rows, rows.live(queue.scope)?)?.is_none();
    Ok(Done::Purged { rows: 0, done: is_gone || forget(rows, queue, before)? })
}

/// Removes some scripts of a deleted scope, and returns whether none is left.
pub(super) fn purge<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId) -> Result<bool, Fault> {
    for queue in [false, true].map(|is_loaded| Queue { scope, is_loaded }) {
        if rows.contains(&queue.key())? && !forget(rows, queue, u64::MAX)? {
            return Ok(false);
        }
        rows.discard(&queue.key())?;
    }
    Ok(true)
}

fn forget<T: Transaction>(rows: &mut Rows<T>, queue: Queue, before: u64) -> Result<bool, Fault> {
    let old: Scripts = rows.load(&queue.key())?.unwrap_or_default();
    let (mut scripts, end) = (Scripts { flushes: old.flushes + 1, ..old }, before.min(old.next));
    while scripts.first < end.min(old.first + u64::from(PURGE_ROWS_MAX))
        && old.bytes - scripts.bytes < PURGE_BYTES_MAX as u64
    {
        remove_oldest(rows, queue, &mut scripts)?;
    }
    rows.has_forgotten_scripts = true;
    rows.store(&queue.key(), &scripts).map(|()| scripts.first >= end)
}

fn remove_oldest<T: Transaction>(rows: &mut Rows<T>, queue: Queue, scripts: &mut Scripts) -> Result<(), Fault> {
    let scope = queue.scope;
    let mut take = |key: &[u8]| rows.get(key)?.inspect(|row| rows.remove(key, row)).ok_or(Fault::Unbalanced { scope });
    let digest = take(&queue.number_key(scripts.first))?;
    let bytes = SCRIPT_OVERHEAD_BYTES + take(&queue.text_key(&digest))?.len() as u64;
    scripts.bytes = scripts.bytes.checked_sub(bytes).ok_or(Fault::Unbalanced { scope })?;
    (scripts.first, rows.has_forgotten_scripts) = (scripts.first + 1, true);
    Ok(())
}
