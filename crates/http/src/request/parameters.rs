//! Checks the names of a request's URL parameters against those that its route declares.
//!
//! A condition or an expiry is never ignored: a route that does not support it refuses the request.

use percent_encoding::percent_decode_str;

use super::{body::Payload, json::nearest};
use crate::error::Error;

/// A route's response to a URL parameter that it does not declare.
#[derive(Clone, Copy)]
pub(crate) enum Unknown {
    /// Ignores the parameter and reports it in a response header, like an unknown field.
    Ignore,
    /// Refuses the request, and suggests the most similar parameter.
    RefuseWithNearest,
    /// Refuses the request, and lists all parameters. The message begins with `subject`.
    RefuseWithList { subject: &'static str },
}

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

/// Checks the names in a query string against the `known` ones, and notes those that the route ignores.
///
/// # Errors
/// 400 for a condition or a lifetime that the route does not read, and for any other name that `unknown` refuses.
pub(crate) fn check(query: &str, known: &[&str], unknown: Unknown, payload: &mut Payload) -> Result<(), Error> {
    // Fast path: almost every query consists of `key` alone.
    if query.starts_with("key=") && matches!(known, ["key", ..]) && !query.as_bytes().contains(&b'&') {
        return Ok(());
    }
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let name = pair.split_once('=').map_or(pair, |(name, _)| name);
        if !known.contains(&name) {
            let name = percent_decode_str(name).decode_utf8_lossy();
            if !known.contains(&&*name) {
                permit_unknown(&name, known, unknown)?;
                payload.note_ignored_parameter(&name);
            }
        }
    }
    Ok(())
}

fn permit_unknown(name: &str, known: &[&str], unknown: Unknown) -> Result<(), Error> {
    let meant = match (NEVER_IGNORED.into_iter().find(|listed| letters(listed).eq(letters(name))), unknown) {
        (Some(listed), _) if known.contains(&listed) => listed,
        (Some(listed), _) => {
            return Err(Error::invalid(format!(
                "This route has no parameter `{listed}`; nothing was done. Remove it, or use a field or header that the route takes"
            )));
        }
        (None, Unknown::RefuseWithList { subject }) => {
            let (name, known): (String, _) = (name.chars().take(64).collect(), known.join("`, `"));
            return Err(Error::invalid(format!("{subject} has no parameter {name:?}: it takes `{known}`")));
        }
        (None, Unknown::RefuseWithNearest) if known.is_empty() => {
            return Err(Error::invalid("This route takes no parameters: write a `?` in the path as `%3F`"));
        }
        (None, Unknown::RefuseWithNearest) => nearest(name, known),
        (None, Unknown::Ignore) => return Ok(()),
    };
    Err(Error::invalid(format!("A parameter is not known here: did you mean `{meant}`?")))
}

/// A name without case and punctuation, so that `ifValue` and `if-value` match `if_value`.
fn letters(name: &str) -> impl Iterator<Item = u8> {
    name.bytes().filter(u8::is_ascii_alphanumeric).map(|letter| letter.to_ascii_lowercase())
}
