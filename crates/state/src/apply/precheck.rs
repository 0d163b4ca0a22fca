//! Refuses a conditional write from a view, without going through the log.
//!
//! A client that waits for a lock retries its conditional write and is refused each time. Such a refusal changes
//! nothing, so any node that may serve reads can answer it like a read. Only a failed condition is answered this way. A
//! write that might succeed, or be refused for another reason, goes through the log.

use storage::Read;

use super::{
    data::{Request, check_caller},
    writer::Target,
};
use crate::{
    ids::Keyspace,
    layout,
    outcome::{DataOutcome, Fault},
    rows::Stop,
    usage::Account,
};

/// Returns the refusal of a single conditional write if its condition fails in this view, or `None` if the log must
/// decide. `now_ms` is called only if the key has an expiry.
pub(super) fn refusal(
    read: &impl Read,
    keyspace: Keyspace,
    request: Request<'_>,
    now_ms: impl FnOnce() -> u64,
) -> Result<Option<DataOutcome>, Fault> {
    let data = request.data;
    let Some((key, condition)) = data.conditional() else { return Ok(None) };
    let account: Option<Account> = layout::load(read, &layout::account_key(data.scope))?;
    let Some(account) = account.filter(|account| !account.closed) else { return Ok(None) };
    match check_caller(read, keyspace, data.scope, data.api_key, request.control_index) {
        Ok(()) => {}
        Err(Stop::Refused(_)) => return Ok(None),
        Err(Stop::Failed(fault)) => return Err(fault),
    }
    let target = Target::read(read, keyspace, data.scope, key)?;
    if target.expires_at_ms()?.is_some_and(|at_ms| layout::has_passed(at_ms, now_ms())) {
        return Ok(None);
    }
    let refusal = target.refusal(condition)?;
    Ok(refusal.map(|rejection| DataOutcome { revision: account.usage.revision, result: Err(rejection) }))
}
