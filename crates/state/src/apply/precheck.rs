//! Refuses conditional writes from a view, without the log.
//!
//! A client that waits for a lock repeats a write whose condition does not hold. Such a refusal changes nothing, so any
//! node that may serve a read may give it. The command must go through the log if any of its writes could be accepted,
//! could be refused for another reason, or addresses an expired or flushed key.

use storage::View;

use super::{
    data::{check_caller, is_for_group},
    writer::Target,
};
use crate::{
    command::{Mode, Write, Writes},
    layout::{self, row},
    outcome::{Accepted, Fault, Refusal, Rejection, WritesOutcome},
    query::Reader,
    rows::Abort,
    usage::Account,
};

impl<V: View> Reader<V> {
    /// Returns the outcome of a command if this view shows that the condition of each of its writes fails. Such a
    /// command changes nothing and need not be logged. `now_ms` is called only for keys that have an expiry.
    pub fn refusal(&self, command: &Writes, now_ms: impl Fn() -> u64) -> Result<Option<WritesOutcome>, Fault> {
        let (read, store, scope) = (self.view(), self.store(), self.live(command.scope)?);
        if !(command.is_conditional() && is_for_group(command, store)) || self.horizon(scope)?.hides_any() {
            return Ok(None);
        }
        let rejection = |write: &Write| -> Result<Option<Rejection>, Fault> {
            let target = Target::read(read, store, scope, write.key())?;
            let has_expired = target.ends_at_ms()?.is_some_and(|at_ms| layout::has_passed(at_ms, now_ms()));
            match write.condition() {
                Some(condition) if !has_expired => target.refusal(read, scope, condition),
                Some(_) | None => Ok(None),
            }
        };
        let result = match command.mode {
            Mode::Plain => rejection(&command.writes[0])?.map(|rejection| Err(rejection.into())),
            Mode::Atomic(_) => {
                rejection(&command.writes[0])?.map(|rejection| Err(Refusal { write: Some(0), rejection }))
            }
            Mode::Independent(_) => {
                // No write changes anything, so each sees the same view. The lookups stop at the first write that is not
                // refused.
                let results = command.writes.iter().map(|write| Ok(rejection(write)?.map(Err)));
                results.collect::<Result<Option<_>, Fault>>()?.map(|results| Ok(Accepted::of(results)))
            }
        };
        let Some(result) = result else { return Ok(None) };
        let account: Option<Account> = layout::load(read, &row::ACCOUNT.key(scope))?;
        let Some(account) = account.filter(|account| !account.closed) else { return Ok(None) };
        match check_caller(read, store, scope, command.api_key, command.control_index) {
            Ok(()) => Ok(Some(WritesOutcome { revision: account.usage.revision, result })),
            Err(Abort::Refused(_)) => Ok(None),
            Err(Abort::Failed(fault)) => Err(fault),
        }
    }
}
