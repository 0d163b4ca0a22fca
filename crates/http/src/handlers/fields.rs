//! Builds a write from the fields of a request. Single writes and batches share these rules.

use std::str::FromStr;

use api::write::{BatchWrite, Op, TTL_MS_MAX};
use state::{
    command::{Condition, Counter, Expiry, Write},
    ids::Store,
};

use crate::{
    Call,
    error::Error,
    request::{
        bytes::bytes,
        query::{Query, agree},
    },
};

/// Builds a write from its fields. `precondition` comes from `If-Match` or `If-None-Match`.
///
/// # Errors
/// 400, naming the field that is missing, invalid or not allowed.
pub(super) fn parse(
    call: &Call<'_>,
    store: Store,
    op: Op,
    fields: BatchWrite,
    precondition: Option<Condition>,
) -> Result<Write, Error> {
    let BatchWrite { key, key_base64, ttl_ms, keep_ttl, if_revision, if_value, if_value_base64, .. } = fields;
    let key = required("key", bytes("key", key, key_base64)?)?;
    let conditions = Conditions { if_revision, if_value: bytes("if_value", if_value, if_value_base64)?, precondition };
    let ttl_ms = match (op, ttl_ms) {
        (Op::Touch, ttl_ms) => required("ttl_ms", ttl_ms)?,
        (_, Some(None)) => return Err(Error::invalid("Field `ttl_ms` must be a whole number, 1 or more")),
        (_, ttl_ms) => ttl_ms.flatten(),
    };
    match op {
        Op::Set => {
            let value = required("value", bytes("value", fields.value, fields.value_base64)?)?;
            let (key, value) = (call.key(key)?, call.value(value)?);
            Ok(Write::Put { key, value, condition: conditions.of(call)?, expiry: expiry(ttl_ms, keep_ttl)? })
        }
        Op::SetNx => {
            let value = required("value", bytes("value", fields.value, fields.value_base64)?)?;
            let (key, value) = (call.key(key)?, call.value(value)?);
            conditions.refuse("setnx")?;
            if keep_ttl.is_some() {
                return Err(Error::invalid("Field `keep_ttl` is for a key that exists: setnx makes one"));
            }
            Ok(Write::Put { key, value, condition: Condition::Absent, expiry: expiry(ttl_ms, None)? })
        }
        Op::Cas => {
            let old = required("old_value", bytes("old_value", fields.old_value, fields.old_value_base64)?)?;
            let new = required("new_value", bytes("new_value", fields.new_value, fields.new_value_base64)?)?;
            let (key, old, new) = (call.key(key)?, call.value(old)?, call.value(new)?);
            conditions.refuse("cas")?;
            Ok(Write::Put { key, value: new, condition: Condition::ValueIs(old), expiry: expiry(ttl_ms, keep_ttl)? })
        }
        Op::Delete => Ok(Write::Delete { key: call.key(key)?, condition: conditions.of(call)? }),
        Op::Bump if store == Store::Cache => Err(Error::invalid("Only the Value Store has bump")),
        Op::Bump => {
            let value = required("value", fields.value)?;
            let key = call.key(key)?;
            let delta = i64::from_str(&value).map_err(|_| service::Error::NotAnInteger)?;
            let (condition, ttl_ms) = (conditions.of(call)?, ttl_ms.map(checked_ttl_ms).transpose()?);
            Ok(Write::Add { key, delta, counter: Counter::Clamped { condition, ttl_ms } })
        }
        Op::Touch => {
            let (key, condition) = (call.key(key)?, conditions.of(call)?);
            Ok(Write::Touch { key, condition, ttl_ms: ttl_ms.map(checked_ttl_ms).transpose()? })
        }
        Op::Check => match conditions.of(call)? {
            Condition::Always => Err(Error::invalid("A check takes `if_revision` or `if_value`")),
            condition => Ok(Write::Check { key: call.key(key)?, condition }),
        },
        _ => Err(Error::invalid("Field `op` is not known")),
    }
}

/// Adds the conditions and the time to live in a URL to the fields of its body. Parameters that the route does not take
/// have been [refused](crate::request::parameters) already.
///
/// # Errors
/// 400 when a parameter is malformed, or differs from the field of the same name.
pub(super) fn add_parameters(query: &Query<'_>, fields: &mut BatchWrite) -> Result<(), Error> {
    fields.ttl_ms = agree("ttl_ms", query.number("ttl_ms")?.map(Some), fields.ttl_ms)?;
    fields.keep_ttl = agree("keep_ttl", query.truth("keep_ttl")?, fields.keep_ttl)?;
    fields.if_revision = agree("if_revision", query.number("if_revision")?, fields.if_revision)?;
    for (name, field) in [
        ("if_value", &mut fields.if_value),
        ("if_value_base64", &mut fields.if_value_base64),
        ("old_value", &mut fields.old_value),
        ("old_value_base64", &mut fields.old_value_base64),
    ] {
        *field = agree(name, query.text(name)?.map(str::to_owned), field.take())?;
    }
    Ok(())
}

/// Unwraps a required field.
///
/// # Errors
/// 400 if the field is missing.
pub(super) fn required<T>(name: &str, field: Option<T>) -> Result<T, Error> {
    field.ok_or_else(|| Error::missing_field(name))
}

/// The conditions of a write. At most one may be set.
struct Conditions {
    if_revision: Option<u64>,
    if_value: Option<Vec<u8>>,
    precondition: Option<Condition>,
}

impl Conditions {
    fn of(self, call: &Call<'_>) -> Result<Condition, Error> {
        match (self.if_revision, self.if_value, self.precondition) {
            (None, None, None) => Ok(Condition::Always),
            (Some(revision), None, None) => Ok(Condition::RevisionAmong(vec![revision])),
            (None, Some(value), None) => Ok(Condition::ValueIs(call.value(value)?)),
            (None, None, Some(precondition)) => Ok(precondition),
            (Some(_), Some(_), _) => Err(Error::invalid("Give `if_revision` or `if_value`, not both")),
            (_, _, Some(_)) => Err(Error::invalid("Give one condition: a field or a parameter, or a header, not both")),
        }
    }

    /// Refuses all conditions, for setnx and cas, which have their own.
    fn refuse(&self, write: &str) -> Result<(), Error> {
        let given = [
            (self.if_revision.is_some(), "`if_revision`"),
            (self.if_value.is_some(), "`if_value`"),
            (self.precondition.is_some(), "If-Match and no If-None-Match"),
        ];
        match given.iter().find(|(is_given, _)| *is_given) {
            Some((_, name)) => Err(Error::invalid(format!("{write} takes no {name}: it has a condition of its own"))),
            None => Ok(()),
        }
    }
}

/// The expiry of a written key. `None` means that it never expires.
///
/// # Errors
/// 400 when both are given, or the time is out of its range.
pub(super) fn expiry(ttl_ms: Option<u64>, keep_ttl: Option<bool>) -> Result<Option<Expiry>, Error> {
    match (ttl_ms, keep_ttl) {
        (Some(_), Some(true)) => Err(Error::invalid("Give `ttl_ms` or `keep_ttl`, not both")),
        (Some(ttl_ms), _) => checked_ttl_ms(ttl_ms).map(|ttl_ms| Some(Expiry::After(ttl_ms))),
        (None, Some(true)) => Ok(Some(Expiry::Kept)),
        (None, _) => Ok(None),
    }
}

fn checked_ttl_ms(ttl_ms: u64) -> Result<u64, Error> {
    if (1..=TTL_MS_MAX).contains(&ttl_ms) {
        Ok(ttl_ms)
    } else {
        Err(Error::invalid(format!("Field `ttl_ms` must be 1 to {TTL_MS_MAX}")))
    }
}
