//! Generic key commands: `TYPE`, `DBSIZE`, `RENAME`, `COPY`, `RANDOMKEY`, `OBJECT ENCODING` and `MEMORY USAGE`.

use state::{
    collection::Kind,
    ids::Keyspace,
    kv::{Key, PageStart, Value},
};

use super::{Args, Call, database, is};
use crate::{
    collection::{Collection, list::End},
    errors::Error,
    integer,
    transaction::Entry,
    views::Abort,
};

/// `RANDOMKEY` picks among at most this many keys from the start, because skipping a key costs as much as reading it.
const RANDOM_OFFSET_MAX: u64 = 10_000;
/// The largest page that `RANDOMKEY` reads while it skips expired keys.
const RANDOM_PAGE_KEYS_MAX: u32 = 1_024;

/// `TYPE`
pub(super) fn kind(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let entry = call.transaction.get(&call.key(args[1])?)?;
    call.reply().simple(entry.as_ref().map_or("none", Entry::type_name));
    Ok(())
}

/// `OBJECT ENCODING`: the name of Redis's encoding that comes closest.
pub(super) fn encoding(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    /// Redis allocates a string up to this length together with its object.
    const EMBEDDED_BYTES_MAX: usize = 44;
    let Some(entry) = call.transaction.get(&call.key(args[2])?)? else { return call.bytes_or_null(None) };
    let name = match entry.members().map(|members| (members.summary().kind, members.is_inline())) {
        None if integer::parse(entry.value()).is_some() => "int",
        None if entry.value().len() <= EMBEDDED_BYTES_MAX => "embstr",
        None => "raw",
        Some((_, true)) => "listpack",
        Some((Kind::Hash | Kind::Set, false)) => "hashtable",
        Some((Kind::SortedSet, false)) => "skiplist",
        Some((Kind::List, false)) => "quicklist",
    };
    call.bytes_or_null(Some(name.as_bytes()))
}

/// `DBSIZE`
pub(super) fn count(call: &mut Call<'_>, _: Args<'_>) -> Result<(), Abort> {
    let count = call.transaction.count()?;
    call.integer(count)
}

pub(super) fn rename(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (from, to) = (call.key(args[1])?, call.key(args[2])?);
    let entry = call.transaction.get(&from)?.ok_or(Error::NO_SUCH_KEY)?;
    if from != to {
        move_entry(call, &from, to, &entry)?;
    }
    call.ok()
}

pub(super) fn rename_if_absent(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (from, to) = (call.key(args[1])?, call.key(args[2])?);
    let entry = call.transaction.get(&from)?.ok_or(Error::NO_SUCH_KEY)?;
    if call.transaction.get(&to)?.is_some() {
        return call.integer(0);
    }
    move_entry(call, &from, to, &entry)?;
    call.integer(1)
}

fn move_entry(call: &mut Call<'_>, from: &Key, to: Key, entry: &Entry) -> Result<(), Abort> {
    if entry.members().is_some() {
        return call.transaction.rename_collection(from, &to);
    }
    let value = call.value(entry.value())?;
    call.transaction.put(to, value, entry.expires_at_ms)?;
    call.transaction.delete(from)?;
    Ok(())
}

pub(super) fn copy(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (from, to) = (call.key(args[1])?, call.key(args[2])?);
    let home = call.transaction.database;
    let (target, replaces) = copy_options(&args[3..], home)?;
    if from == to && target == home {
        return Err(Error::invalid("source and destination objects are the same".to_owned()).into());
    }
    let Some(entry) = call.transaction.get(&from)? else { return call.integer(0) };
    let source = entry.members().map(|_| call.transaction.any_collection(&from, Kind::Hash)).transpose()?;
    let home_now_ms = call.transaction.now_ms()?;
    call.transaction.database = target;
    // Each store has its own time, so the copy gets the same time to live instead of the same deadline.
    let now_ms = call.transaction.now_ms()?;
    let expires_at_ms = entry.expires_at_ms.map(|at_ms| now_ms + at_ms.saturating_sub(home_now_ms));
    let is_free = replaces || call.transaction.get(&to)?.is_none();
    let copied = match source {
        _ if !is_free => Ok(()),
        Some(source) => copy_members(call, &source, &to, expires_at_ms),
        None => call.transaction.put(to, Value::new(entry.value(), usize::MAX)?, expires_at_ms),
    };
    call.transaction.database = home;
    copied?;
    call.integer(i64::from(is_free))
}

fn copy_members(
    call: &mut Call<'_>,
    source: &Collection<'_>,
    to: &Key,
    expires_at_ms: Option<u64>,
) -> Result<(), Abort> {
    let mut copy = call.transaction.new_collection(source.kind())?;
    copy.expect_changes(source.len())?;
    for member in source.all() {
        let member = member?;
        match source.kind() {
            Kind::List => copy.push(End::Right, &member.value)?,
            Kind::Hash | Kind::Set | Kind::SortedSet => drop(copy.set(&member.name, &member.value)?),
        }
    }
    call.transaction.replace(to, copy, expires_at_ms)
}

/// Parses the options of `COPY`. Returns the destination database, and whether to overwrite an existing key.
fn copy_options(options: Args<'_>, home: Keyspace) -> Result<(Keyspace, bool), Error> {
    let (mut target, mut replaces) = (home, false);
    let mut options = options.iter();
    while let Some(option) = options.next() {
        if is(option, "REPLACE") {
            replaces = true;
        } else if is(option, "DB") {
            target = database(options.next().ok_or(Error::SYNTAX)?)?;
        } else {
            return Err(Error::SYNTAX);
        }
    }
    Ok((target, replaces))
}

pub(super) fn random(call: &mut Call<'_>, _: Args<'_>) -> Result<(), Abort> {
    let count = call.transaction.count()?.min(RANDOM_OFFSET_MAX);
    let offset = call.redis.service.env.random_u64() % count.max(1);
    let mut key = first_live_key(call, offset)?;
    if key.is_none() && offset > 0 {
        key = first_live_key(call, 0)?;
    }
    call.bytes_or_null(key.as_deref())
}

/// Skips `offset` keys, expired ones included, and returns the next key that has not expired.
fn first_live_key(call: &mut Call<'_>, offset: u64) -> Result<Option<Vec<u8>>, Abort> {
    let (mut start, mut page_keys) = (Some(PageStart::Offset(offset)), 1);
    while let Some(from) = start {
        let (keys, last) = call.transaction.keys(b"", from, page_keys)?;
        if let Some(key) = keys.into_iter().next() {
            return Ok(Some(key));
        }
        (start, page_keys) = (last.map(PageStart::After), RANDOM_PAGE_KEYS_MAX.min(2 * page_keys));
    }
    Ok(None)
}

/// `MEMORY USAGE`: the bytes that count against the quota.
pub(super) fn memory_usage(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    match &args[3..] {
        [] => {}
        [samples, count] if is(samples, "SAMPLES") => {
            integer::argument(count)?;
        }
        _ => return Err(Error::SYNTAX.into()),
    }
    let key = call.key(args[2])?;
    match call.transaction.get(&key)? {
        Some(entry) => call.integer(key.as_bytes().len() + entry.content_bytes()),
        None => call.bytes_or_null(None),
    }
}
