//! Idempotency records for the admin commands that issue a secret.
//!
//! Records are stored by time period, each [`REQUEST_KEPT_MS`] long. A valid record is in the current or the previous
//! period, so a lookup reads two rows. Each new record deletes a few records of earlier periods.

use storage::Transaction;

use super::admin;
use crate::{
    bounds::REQUEST_KEPT_MS,
    command::AdminOnce,
    ids::Store,
    layout::{self, AdminRecord},
    outcome::{Done, Fault, Rejection},
    rows::{Abort, Rows},
};

/// How many outdated records a new record deletes. It is more than one so that the records of a burst disappear
/// eventually.
const DELETED_MAX: usize = 16;

pub(super) fn apply<T: Transaction>(
    rows: &mut Rows<T>,
    store: Store,
    command: &AdminOnce,
    now_ms: u64,
) -> Result<Done, Abort> {
    let AdminOnce { once, seed, admin } = command;
    let period = now_ms / REQUEST_KEPT_MS;
    let previous = period.saturating_sub(1);
    for period in [period, previous] {
        let first = rows.load::<AdminRecord>(&layout::admin_record_key(period, once.request))?;
        match first.filter(|first| now_ms.saturating_sub(first.at_ms) <= REQUEST_KEPT_MS) {
            Some(first) if first.fingerprint == once.fingerprint => return Ok(Done::Repeated(first.seed)),
            Some(_) => return Err(Rejection::RequestReused.into()),
            None => {}
        }
    }
    let done = admin::apply(rows, store, admin, now_ms)?;
    delete_before(rows, previous)?;
    let record = AdminRecord { fingerprint: once.fingerprint, at_ms: now_ms, seed: *seed };
    rows.store(&layout::admin_record_key(period, once.request), &record)?;
    Ok(done)
}

fn delete_before<T: Transaction>(rows: &mut Rows<T>, period: u64) -> Result<(), Fault> {
    let outdated = rows.scan(layout::admin_records_before(period)).take(DELETED_MAX);
    for (row_key, row) in outdated.collect::<Result<Vec<_>, _>>()? {
        rows.remove(&row_key, &row);
    }
    Ok(())
}
