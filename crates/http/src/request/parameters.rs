//! The URL parameters of each route, and the handling of unknown ones.
//!
//! An unknown parameter is ignored and reported in a response header, like an unknown field. The `raw` and `watch` routes
//! refuse it instead. A condition or an expiry is never ignored: a route that does not support it refuses the request.

use percent_encoding::percent_decode_str;

use super::{body::Payload, json::nearest};
use crate::{
    error::Error,
    routes::{IterateForm, Operation},
};

/// The parameters that express a condition or an expiry. Ignoring one would make a write that the client did not
/// intend.
const NEVER_IGNORED: [&str; 15] = [
    "if_revision",
    "if_value",
    "if_value_base64",
    "old_value",
    "old_value_base64",
    "up_to_revision",
    "If-Match",
    "If-None-Match",
    "Idempotency-Key",
    "ttl_ms",
    "keep_ttl",
    "expires_at",
    "expires_at_ms",
    "grace_ms",
    "delete_aliases",
];

/// Checks the names in a query string, and notes those that the operation ignores.
///
/// # Errors
/// 400 for a condition or a lifetime that the operation does not read, and for any unknown parameter of `raw` or
/// `watch`.
pub(crate) fn check(query: &str, operation: Operation, payload: &mut Payload) -> Result<(), Error> {
    let known = known(operation);
    // Fast path: almost every query consists of `key` alone.
    if query.starts_with("key=") && matches!(known, ["key", ..]) && !query.as_bytes().contains(&b'&') {
        return Ok(());
    }
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let name = pair.split_once('=').map_or(pair, |(name, _)| name);
        if !known.contains(&name) {
            let name = percent_decode_str(name).decode_utf8_lossy();
            if !known.contains(&&*name) {
                permit_unknown(&name, operation)?;
                payload.note_ignored_parameter(&name);
            }
        }
    }
    Ok(())
}

fn permit_unknown(name: &str, operation: Operation) -> Result<(), Error> {
    let known = known(operation);
    let is_strict = matches!(operation, Operation::GetRaw(_) | Operation::PutRaw(_) | Operation::DeleteRaw(_));
    let meant = match NEVER_IGNORED.into_iter().find(|listed| letters(listed).eq(letters(name))) {
        Some(listed) if known.contains(&listed) => listed,
        Some(listed) => {
            return Err(Error::invalid(format!(
                "This route has no parameter `{listed}`; nothing was done. Remove it, or use a field or header that the route takes"
            )));
        }
        // Clients try the parameters of other routes here, such as `key`, which resemble none of these.
        None if matches!(operation, Operation::Watch(_)) => {
            let (name, known): (String, _) = (name.chars().take(64).collect(), known.join("`, `"));
            return Err(Error::invalid(format!("A watch has no parameter {name:?}: it takes `{known}`")));
        }
        None if is_strict => nearest(name, known),
        None => return Ok(()),
    };
    Err(Error::invalid(format!("A parameter is not known here: did you mean `{meant}`?")))
}

/// A name without case and punctuation, so that `ifValue` and `if-value` match `if_value`.
fn letters(name: &str) -> impl Iterator<Item = u8> {
    name.bytes().filter(u8::is_ascii_alphanumeric).map(|letter| letter.to_ascii_lowercase())
}

/// The parameters that an operation's handler reads.
pub(crate) fn known(operation: Operation) -> &'static [&'static str] {
    match operation {
        Operation::GetByBody(_) => &["key", "key_base64", "consistency", "types"],
        Operation::Get(_) | Operation::GetRaw(_) => &["key", "key_base64", "consistency"],
        Operation::Set(_) | Operation::SetIfAbsent(_) => {
            &["key", "key_base64", "ttl_ms", "keep_ttl", "if_revision", "if_value", "if_value_base64"]
        }
        Operation::CompareAndSwap(_) => &["key", "key_base64", "ttl_ms", "keep_ttl", "old_value", "old_value_base64"],
        Operation::Touch(_) | Operation::Bump => {
            &["key", "key_base64", "ttl_ms", "if_revision", "if_value", "if_value_base64"]
        }
        Operation::Delete(_) => &["key", "key_base64", "if_revision", "if_value", "if_value_base64"],
        Operation::PutRaw(_) => &["key", "key_base64", "ttl_ms", "keep_ttl"],
        Operation::DeleteRaw(_) => &["key", "key_base64"],
        Operation::Watch(_) => &["prefix", "prefix_base64", "exact", "values", "snapshot", "after", "types"],
        Operation::Clear(_) => &["up_to_revision"],
        Operation::Iterate(_, form) | Operation::IterateByBody(_, form) => match form {
            IterateForm::Plain => &[
                "prefix",
                "prefix_base64",
                "offset",
                "limit",
                "after",
                "after_base64",
                "consistency",
                "entries",
                "delimiter",
                "values",
                "types",
            ],
            IterateForm::LegacyArray | IterateForm::LegacyData => {
                &["prefix", "prefix_base64", "offset", "limit", "after", "after_base64", "consistency"]
            }
        },
        Operation::Stats => &["minutes"],
        Operation::AdminStats => &["minutes", "limit", "key_uuid"],
        Operation::Batch(_)
        | Operation::Commands(..)
        | Operation::Limits
        | Operation::Ping
        | Operation::AliasCreate
        | Operation::AliasGrant
        | Operation::AliasDelete
        | Operation::AliasList
        | Operation::Rights
        | Operation::AdminCreate
        | Operation::AdminDelete
        | Operation::AdminRotate
        | Operation::AdminExpiry
        | Operation::AdminMove
        | Operation::AdminRightsSet
        | Operation::AdminRightsGet
        | Operation::AdminLimitsSet
        | Operation::AdminLimitsGet
        | Operation::AdminEntity
        | Operation::AdminEntities
        | Operation::AdminEntityByAlias
        | Operation::AdminOps
        | Operation::Backup
        | Operation::Reload
        | Operation::OperatorsCreate
        | Operation::OperatorsDelete
        | Operation::OperatorsList
        | Operation::ClusterStatus
        | Operation::ClusterAdd
        | Operation::ClusterRemove
        | Operation::ClusterTransfer
        | Operation::Live
        | Operation::Ready
        | Operation::Metrics
        | Operation::OpenApi
        | Operation::ConsoleFile(_) => &[],
    }
}
