//! Applies the writes that need no read.
//!
//! `SET`, `INCR`, `DEL` and their variants translate to writes of the state machine, and to an [`Answer`]. In a batch that has
//! nothing else, the state machine decides those writes. In a transaction, this module applies the same writes to its rows.

use resp::reply::Sink;
use state::command::{Condition, Counter, Expiry, Write};

use super::{Entry, Transaction};
use crate::{
    arguments::integer,
    error::{Abort, Error},
    seen,
};

/// How the result of a command's writes becomes its reply. That result is `None` if a condition did not hold. Otherwise
/// it is the new value of a counter, or the number of writes that have changed their key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// `OK`, or null.
    Status,
    /// The number, or 0.
    Integer,
}

impl Answer {
    /// Writes the reply.
    pub fn write(self, result: Option<i64>, reply: &mut dyn Sink) {
        match (self, result) {
            (Self::Status, Some(_)) => reply.ok(),
            (Self::Status, None) => reply.null(),
            (Self::Integer, result) => reply.integer(result.unwrap_or(0)),
        }
    }
}

impl Transaction<'_> {
    /// Applies a write as the state machine would. Returns its result as [`Answer`] describes it.
    pub(crate) fn apply(&mut self, write: Write) -> Result<Option<i64>, Abort> {
        match write {
            Write::Put { key, value, condition, expiry } => {
                let old = match (&condition, expiry) {
                    (Condition::ValueIs(_), _) => self.get_string(&key)?,
                    (Condition::Always, None | Some(Expiry::After(_))) => None,
                    _ => self.get(&key)?,
                };
                if !holds(&condition, old.as_ref()) {
                    return Ok(None);
                }
                match expiry {
                    None => self.put(key, value, None)?,
                    Some(Expiry::Kept) => self.put(key, value, old.and_then(|old| old.expires_at_ms))?,
                    Some(Expiry::After(ttl_ms)) => self.put_until(key, value, self.now_ms()?.saturating_add(ttl_ms))?,
                }
                Ok(Some(1))
            }
            Write::Delete { key, condition: Condition::Always } => Ok(Some(self.delete(&key)?.into())),
            Write::Add { key, delta, counter: Counter::Signed } => {
                let old = self.get_string(&key)?;
                let number = old.as_ref().map_or(Ok(0), |old| integer(old.value()))?;
                let sum = number.checked_add(delta).ok_or(Error::OVERFLOW)?;
                self.put(key, self.value(itoa::Buffer::new().format(sum))?, old.and_then(|old| old.expires_at_ms))
                    .map(|()| Some(sum))
            }
            write => unreachable!("no command translates to {write:?}"),
        }
    }
}

fn holds(condition: &Condition, old: Option<&Entry>) -> bool {
    match condition {
        Condition::Always => true,
        Condition::Absent => old.is_none(),
        Condition::ValueIs(expected) => old.is_some_and(|old| old.value() == expected.as_bytes()),
        exists if *exists == seen::exists() => old.is_some(),
        condition => unreachable!("no command translates to {condition:?}"),
    }
}
