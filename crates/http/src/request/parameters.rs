//! Checks the names of a request's URL parameters against those that its route declares.

use percent_encoding::percent_decode_str;

use super::unknown::{self, Known, Part, letters};
use crate::error::Error;

/// How the names of conditions, expiries and databases begin, without punctuation. Not even a read ignores those.
const NEVER_FOREIGN: [&str; 7] = ["if", "oldvalue", "ttl", "keepttl", "expire", "database", "db"];
/// The most foreign parameters of one read, which bounds the time for comparing them.
const FOREIGN_MAX: usize = 16;

/// Checks the names in a query string. With `allows_foreign`, a name may be unknown if it is no condition or expiry, and
/// resembles no known one. Cache busters are such names.
///
/// # Errors
/// 400 for any other name that is not `known`.
pub(crate) fn check(query: &str, known: &[&str], allows_foreign: bool) -> Result<(), Error> {
    // Fast path: almost every query consists of `key` alone.
    if query.starts_with("key=") && matches!(known, ["key", ..]) && !query.as_bytes().contains(&b'&') {
        return Ok(());
    }
    let mut foreign = 0;
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let name = percent_decode_str(pair.split_once('=').map_or(pair, |(name, _)| name)).decode_utf8_lossy();
        if known.contains(&&*name) {
            continue;
        }
        foreign += 1;
        let is_ours = NEVER_FOREIGN.iter().any(|start| letters(&name).starts_with(start));
        match unknown::nearest_first(&name, known) {
            Known::Others(_) if allows_foreign && !is_ours && foreign <= FOREIGN_MAX => {}
            known => return Err(unknown::refuse(Part::Parameter, &name, known)),
        }
    }
    Ok(())
}
