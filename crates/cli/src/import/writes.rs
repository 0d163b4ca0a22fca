//! The requests of an import.
//!
//! Values go in batches, which every release accepts and which are retried safely. Collections and `--only-missing` need
//! scripts: one script writes many keys, each whole or not at all, for one token of the rate limit.

use api::write::{Op, TTL_MS_MAX};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use insidb_client::{Batch, BatchWrite, Error, Keyspace, Reply, Store, Value};

use super::entry::{Entry, bytes};
use crate::records::Type;
use crate::retries;

/// A staged collection expires this long after its last page, so a killed import leaves nothing behind for good.
const STAGED_TTL_MS: u64 = 3_600_000;
/// Follows the key of a collection while it is staged. As a suffix, it keeps the key within the caller's rights.
pub(super) const STAGED_SUFFIX: &[u8] = b"\xffinsic-import";

/// Takes whether to keep existing keys, and for each key its command, its time to live, and the counted arguments. Returns
/// 1 for each key that it has set.
const SET_ALL: &str = "
local at, set = 2, {}
for number, key in ipairs(KEYS) do
  local command, ttl, last = ARGV[at], ARGV[at + 1], at + 2 + ARGV[at + 2]
  set[number] = ARGV[1] == '1' and 1 - redis.call('EXISTS', key) or 1
  if set[number] == 1 then
    redis.call('DEL', key)
    redis.call(command, key, unpack(ARGV, at + 3, last))
    if ttl ~= '' then redis.call('PEXPIRE', key, ttl) end
  end
  at = last + 1
end
return set";

/// Takes the commands that count and add, the length so far, a time to live, and the members. Returns the new length.
const STAGE: &str = "
if ARGV[3] == '0' then redis.call('DEL', KEYS[1]) end
if redis.call(ARGV[1], KEYS[1]) ~= tonumber(ARGV[3]) then return -1 end
redis.call(ARGV[2], KEYS[1], unpack(ARGV, 5))
redis.call('PEXPIRE', KEYS[1], ARGV[4])
return redis.call(ARGV[1], KEYS[1])";

/// Takes the command that counts, the length, a time to live, and whether to keep an existing key.
const PUBLISH: &str = "
if redis.call(ARGV[1], KEYS[1]) ~= tonumber(ARGV[2]) then return -1 end
if ARGV[4] == '1' and redis.call('EXISTS', KEYS[2]) == 1 then redis.call('DEL', KEYS[1]) return 0 end
redis.call('RENAME', KEYS[1], KEYS[2])
if ARGV[3] == '' then redis.call('PERSIST', KEYS[2]) else redis.call('PEXPIRE', KEYS[2], ARGV[3]) end
return 1";

const MEASURE: &str = "
local sizes = {}
for number, key in ipairs(KEYS) do sizes[number] = redis.call('MEMORY', 'USAGE', key) or 0 end
return sizes";

/// Why a request has failed.
pub(super) enum Unwritten {
    /// The node has refused what was asked, with this message.
    Refused(String),
    Failed(Error),
}

impl From<Error> for Unwritten {
    fn from(error: Error) -> Self {
        match error {
            Error::Refused(refusal) if refusal.status == 400 => {
                Self::Refused(refusal.to_string().replace(" (write 1 of the batch)", ""))
            }
            error => Self::Failed(error),
        }
    }
}

/// The node's `max_value_size`. `None` if its release does not tell.
pub(super) async fn value_bytes_max<S: Keyspace>(store: &Store<S>) -> Option<usize> {
    let command = ["CONFIG", "GET", "proto-max-bulk-len"].map(Value::from).to_vec();
    let Reply::Array(setting) = retries::read(vec![command], store).await.ok()?.pop()? else { return None };
    let Reply::Bytes(number) = setting.get(1)? else { return None };
    str::from_utf8(number).ok()?.parse().ok()
}

/// Writes whole keys, which are all values or all collections. Returns for each whether it was set.
pub(super) async fn set_all<S: Keyspace>(
    entries: &[Entry],
    only_missing: bool,
    store: &Store<S>,
) -> Result<Vec<bool>, Unwritten> {
    if !only_missing && entries.iter().all(|entry| entry.kind.is_none()) {
        store.batch(&entries.iter().map(set).collect::<Batch>()).await?;
        return Ok(vec![true; entries.len()]);
    }
    let mut arguments = vec![flag(only_missing)];
    for entry in entries {
        let name = entry.kind.map_or("SET", |kind| commands(kind)[1]);
        arguments.extend([name.into(), ttl_word(entry), entry.words.len().to_string().into()]);
        arguments.extend(entry.words.iter().cloned());
    }
    let script = script(SET_ALL, entries.iter().map(|entry| entry.key.clone()).collect(), arguments);
    Ok(numbers(retries::write(script, store).await?, entries.len())?.into_iter().map(|set| set == 1).collect())
}

/// Adds members to a collection's staging key, which must have `length` members. Returns its new length.
pub(super) async fn stage<S: Keyspace>(
    (key, kind): (&Value, Type),
    length: u64,
    words: Vec<Value>,
    store: &Store<S>,
) -> Result<u64, Unwritten> {
    let numbers = [length, STAGED_TTL_MS].map(|number| number.to_string().into());
    let arguments = commands(kind).map(Value::from).into_iter().chain(numbers).chain(words).collect();
    staged(retries::write(script(STAGE, vec![staging(key)], arguments), store).await?)
}

/// Puts a staged collection in the place of its key. Returns whether it was set.
pub(super) async fn publish<S: Keyspace>(
    (entry, kind): (&Entry, Type),
    length: u64,
    only_missing: bool,
    store: &Store<S>,
) -> Result<bool, Unwritten> {
    let arguments = vec![commands(kind)[0].into(), length.to_string().into(), ttl_word(entry), flag(only_missing)];
    let script = script(PUBLISH, vec![staging(&entry.key), entry.key.clone()], arguments);
    Ok(staged(retries::write(script, store).await?)? == 1)
}

pub(super) async fn unstage<S: Keyspace>(key: &Value, store: &Store<S>) -> Result<(), Unwritten> {
    Ok(retries::write(vec!["DEL".into(), staging(key)], store).await.map(drop)?)
}

/// The bytes that each key uses now, or 0 if it does not exist.
pub(super) async fn measure<S: Keyspace>(entries: &[Entry], store: &Store<S>) -> Result<Vec<u64>, Unwritten> {
    let script = script(MEASURE, entries.iter().map(|entry| entry.key.clone()).collect(), Vec::new());
    numbers(retries::read(vec![script], store).await?.remove(0), entries.len())
}

fn set(entry: &Entry) -> BatchWrite {
    let fields = |value: &Value| match value {
        Value::Text(text) => (Some(text.clone()), None),
        value => (None, Some(STANDARD.encode(bytes(value)))),
    };
    let mut write = BatchWrite::default();
    (write.op, write.ttl_ms) = (Some(Op::Set), ttl_ms(entry).map(Some));
    ((write.key, write.key_base64), (write.value, write.value_base64)) = (fields(&entry.key), fields(&entry.words[0]));
    write
}

/// A key that has expired while it waited for its request lives for one millisecond.
fn ttl_ms(entry: &Entry) -> Option<u64> {
    entry.ttl_ms().unwrap_or(Some(1)).map(|ttl_ms| ttl_ms.min(TTL_MS_MAX))
}

fn ttl_word(entry: &Entry) -> Value {
    ttl_ms(entry).map(|ttl_ms| ttl_ms.to_string()).unwrap_or_default().into()
}

fn flag(is_set: bool) -> Value {
    u8::from(is_set).to_string().into()
}

/// The commands that count a type's members, and that add some.
fn commands(kind: Type) -> [&'static str; 2] {
    match kind {
        Type::Hash => ["HLEN", "HSET"],
        Type::Set => ["SCARD", "SADD"],
        Type::Zset => ["ZCARD", "ZADD"],
        Type::List => ["LLEN", "RPUSH"],
    }
}

fn staging(key: &Value) -> Value {
    [bytes(key), STAGED_SUFFIX].concat().into()
}

fn script(source: &str, keys: Vec<Value>, arguments: Vec<Value>) -> Vec<Value> {
    [vec!["EVAL".into(), source.into(), keys.len().to_string().into()], keys, arguments].into_iter().flatten().collect()
}

fn staged(reply: Reply) -> Result<u64, Unwritten> {
    let changed = "the collection was evicted while it was staged, or another import writes it too";
    if reply == Reply::Integer(-1) { Err(Unwritten::Refused(changed.to_owned())) } else { number(reply) }
}

fn numbers(reply: Reply, count: usize) -> Result<Vec<u64>, Unwritten> {
    match reply {
        Reply::Array(replies) if replies.len() == count => replies.into_iter().map(number).collect(),
        other => Err(unexpected(other)),
    }
}

fn number(reply: Reply) -> Result<u64, Unwritten> {
    if let Reply::Integer(number @ 0..) = reply { Ok(number.unsigned_abs()) } else { Err(unexpected(reply)) }
}

fn unexpected(reply: Reply) -> Unwritten {
    let Reply::Error(error) = reply else { return Unwritten::Refused("the reply has an unexpected form".to_owned()) };
    Unwritten::Refused(error.split(" script: ").next().unwrap_or_default().to_owned())
}
