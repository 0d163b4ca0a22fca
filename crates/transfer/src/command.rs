//! Redis commands as lists of arguments, and the key under which a large collection is staged.

use insidb_client::Value;

/// The most members of one page of a collection.
pub(crate) const PAGE_MEMBERS: u64 = 1_000;
/// A staged collection expires this long after its last page, so a killed import leaves nothing behind for good.
pub(crate) const STAGED_TTL_MS: u64 = 3_600_000;
/// Follows the key of a collection while it is staged. As a suffix, it keeps the key within the caller's rights.
pub(crate) const STAGED_SUFFIX: &[u8] = b"\xffinsic-import";

/// A command's name and its arguments.
pub(crate) type Command = Vec<Value>;

/// A command on a key. Its name may include a subcommand.
pub(crate) fn command(name: &str, key: &[u8], rest: &[&str]) -> Command {
    name.split(' ').map(Value::from).chain([key.into()]).chain(rest.iter().copied().map(Value::from)).collect()
}

pub(crate) fn request_bytes(words: &[Value]) -> usize {
    words.iter().map(|word| 16 + bytes(word).len()).sum()
}

pub(crate) fn bytes(value: &Value) -> &[u8] {
    match value {
        Value::Text(text) => text.as_bytes(),
        Value::Bytes(bytes) => bytes,
        _ => unreachable!("records hold text or bytes"),
    }
}

pub(crate) fn staging(key: &Value) -> Value {
    [bytes(key), STAGED_SUFFIX].concat().into()
}

/// A command with the key after its name, or after the subcommand of `XGROUP`.
pub(crate) fn with_key<'a>(key: &'a Value, command: &'a [Value]) -> impl Iterator<Item = &'a Value> {
    let (name, rest) = command.split_at(if bytes(&command[0]) == b"XGROUP" { 2 } else { 1 });
    name.iter().chain([key]).chain(rest)
}

/// `PEXPIRE`, without the key.
pub(crate) fn expiry(ttl_ms: u64) -> Command {
    vec!["PEXPIRE".into(), ttl_ms.to_string().into()]
}

/// Counts a page in a field of a staged hash whose other fields expire. So the hash stays, and its progress can be checked.
pub(crate) fn mark() -> Command {
    vec!["HINCRBY".into(), STAGED_SUFFIX.into(), "1".into()]
}

pub(crate) fn unmark() -> Command {
    vec!["HDEL".into(), STAGED_SUFFIX.into()]
}
