//! Keeps a tenant's scripts, and forgets the oldest beyond its bound.

use storage::Transaction;

use super::accounts::Opened;
use crate::{
    bounds::{PURGE_BYTES_MAX, PURGE_ROWS_MAX, SCRIPT_OVERHEAD_BYTES, SCRIPTS_BYTES_MAX},
    ids::ScopeId,
    layout::{
        row,
        scripts::{Scripts, number_key, text_key},
    },
    outcome::{Done, Fault},
    rows::Rows,
};

pub(super) fn keep<T: Transaction>(
    rows: &mut Rows<T>,
    scope: ScopeId,
    digest: &[u8],
    text: &[u8],
) -> Result<(), Fault> {
    if rows.contains(&text_key(scope, digest))? {
        return Ok(());
    }
    let mut scripts: Scripts = rows.load(&row::SCRIPT.key(scope))?.unwrap_or_default();
    rows.replace(&text_key(scope, digest), None, text);
    rows.replace(&number_key(scope, scripts.next), None, digest);
    scripts.next += 1;
    scripts.bytes += SCRIPT_OVERHEAD_BYTES + text.len() as u64;
    while scripts.bytes > SCRIPTS_BYTES_MAX {
        remove_oldest(rows, scope, &mut scripts)?;
    }
    rows.store(&row::SCRIPT.key(scope), &scripts)
}

/// One step of [`Cleanup::ForgetScripts`](crate::command::Cleanup::ForgetScripts).
pub(super) fn flush<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId, before: u64) -> Result<Done, Fault> {
    // Nothing would remove the row of a scope that is gone.
    let is_gone = scope != ScopeId::ROOT && Opened::find(rows, rows.live(scope)?)?.is_none();
    Ok(Done::Purged { rows: 0, done: is_gone || forget(rows, scope, before)? })
}

/// Removes some scripts of a deleted scope, and returns whether none is left.
pub(super) fn purge<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId) -> Result<bool, Fault> {
    let key = row::SCRIPT.key(scope);
    if rows.contains(&key)? && !forget(rows, scope, u64::MAX)? {
        return Ok(false);
    }
    rows.discard(&key).map(|()| true)
}

fn forget<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId, before: u64) -> Result<bool, Fault> {
    let old: Scripts = rows.load(&row::SCRIPT.key(scope))?.unwrap_or_default();
    let (mut scripts, end) = (Scripts { flushes: old.flushes + 1, ..old }, before.min(old.next));
    while scripts.first < end.min(old.first + u64::from(PURGE_ROWS_MAX))
        && old.bytes - scripts.bytes < PURGE_BYTES_MAX as u64
    {
        remove_oldest(rows, scope, &mut scripts)?;
    }
    rows.has_forgotten_scripts = true;
    rows.store(&row::SCRIPT.key(scope), &scripts).map(|()| scripts.first >= end)
}

fn remove_oldest<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId, scripts: &mut Scripts) -> Result<(), Fault> {
    let mut take = |key: &[u8]| rows.get(key)?.inspect(|row| rows.remove(key, row)).ok_or(Fault::Unbalanced { scope });
    let digest = take(&number_key(scope, scripts.first))?;
    let bytes = SCRIPT_OVERHEAD_BYTES + take(&text_key(scope, &digest))?.len() as u64;
    scripts.bytes = scripts.bytes.checked_sub(bytes).ok_or(Fault::Unbalanced { scope })?;
    (scripts.first, rows.has_forgotten_scripts) = (scripts.first + 1, true);
    Ok(())
}
