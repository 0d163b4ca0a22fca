//! Commands that go through the keys.

use state::kv::{Key, PageStart};

use super::{Args, Call, Steps, is};
use crate::redis::{cursors, errors::Error, glob, integer, views::Stop};

/// Keys that are looked at in one go.
const PAGE_KEYS: u32 = 1_000;
/// Keys that `SCAN` returns when it is not told how many.
const COUNT_DEFAULT: usize = 10;
/// Keys that one `SCAN` looks at, however many it is told to.
const LOOKS_MAX: usize = 10_000;
/// Bytes after which a step of `FLUSHDB` takes no further page of keys, and what counts for a key beside its own.
const STEP_BYTES_MAX: usize = 128 * 1024;
const KEY_OVERHEAD_BYTES: usize = 64;

pub(super) fn keys(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Stop> {
    let pattern = args[1];
    let prefix = glob::literal_prefix(pattern);
    let (mut found, mut bytes, mut start) = (Vec::new(), 0, Some(PageStart::Offset(0)));
    while let Some(from) = start {
        let (keys, last) = call.transaction.keys(prefix, from, PAGE_KEYS)?;
        let matching = call.transaction.matching(pattern, keys)?.into_iter();
        found.extend(matching.inspect(|key| bytes += key.len()));
        if bytes > super::REPLY_BYTES_MAX {
            return Err(Error::REPLY_TOO_LARGE.into());
        }
        start = last.map(PageStart::After);
    }
    call.write_keys(&found);
    Ok(())
}

impl Call<'_> {
    fn write_keys(&mut self, keys: &[Vec<u8>]) {
        let mut reply = self.reply();
        reply.array(keys.len());
        keys.iter().for_each(|key| reply.bytes(key));
    }
}

/// What `SCAN` is asked for.
struct Scan<'a> {
    pattern: &'a [u8],
    count: usize,
    /// Whether the type that it asks for is that of some keys.
    has_type: bool,
}

impl<'a> Scan<'a> {
    fn parse(options: Args<'a>) -> Result<Self, Error> {
        let mut scan = Self { pattern: b"*", count: COUNT_DEFAULT, has_type: true };
        for option in options.chunks(2) {
            let [name, value] = option else { return Err(Error::SYNTAX) };
            if is(name, "MATCH") {
                scan.pattern = value;
            } else if is(name, "TYPE") {
                scan.has_type = is(value, "string");
            } else if is(name, "COUNT") {
                let count = integer::argument(value)?;
                scan.count = usize::try_from(count).ok().filter(|count| *count > 0).ok_or(Error::SYNTAX)?;
            } else {
                return Err(Error::SYNTAX);
            }
        }
        Ok(scan)
    }
}

/// Returns about as many keys as it is asked for. It looks at more where few match, so that a scan for rare keys takes few
/// steps.
pub(super) fn scan(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Stop> {
    let cursor = cursor(args[1])?;
    let Scan { pattern, count, has_type } = Scan::parse(&args[2..])?;
    let prefix = glob::literal_prefix(pattern);
    let mut start = place_of(call, cursor, prefix)?;
    let (mut found, mut looked_at) = (Vec::new(), 0);
    let next = loop {
        let wanted = count.saturating_sub(found.len()).clamp(COUNT_DEFAULT, PAGE_KEYS as usize) as u32;
        let (keys, last) = call.transaction.keys(prefix, start, wanted)?;
        looked_at += wanted as usize;
        found.extend(call.transaction.matching(pattern, keys)?.into_iter().filter(|_| has_type));
        let Some(last) = last else { break 0 };
        if found.len() >= count || looked_at >= LOOKS_MAX {
            break cursor_behind(call, prefix, last)?;
        }
        start = PageStart::After(last);
    };
    call.reply().array(2);
    call.reply().bytes(next.to_string().as_bytes());
    call.write_keys(&found);
    Ok(())
}

/// Like Redis, this takes no text for 0.
fn cursor(text: &[u8]) -> Result<u64, Error> {
    let is_number = text.iter().all(u8::is_ascii_digit);
    let number = if text.is_empty() { Some(0) } else { std::str::from_utf8(text).ok().and_then(|it| it.parse().ok()) };
    number.filter(|_| is_number).ok_or_else(|| Error::invalid("invalid cursor".to_owned()))
}

/// The cursor that goes on behind `last`; 0 if nothing follows.
fn cursor_behind(call: &mut Call<'_>, prefix: &[u8], last: Vec<u8>) -> Result<u64, Stop> {
    let mut start = Some(last);
    while let Some(last) = start {
        let (keys, end) = call.transaction.keys(prefix, PageStart::After(last.clone()), 1)?;
        if let Some(next) = keys.first() {
            let cursor = cursors::leading_to(next);
            call.redis.cursors.remember(place(call, cursor), &last);
            return Ok(cursor);
        }
        start = end;
    }
    Ok(0)
}

fn place(call: &Call<'_>, cursor: u64) -> cursors::Place {
    (call.transaction.scope(), call.transaction.database, cursor)
}

/// Where a scan goes on: see [`cursors`].
fn place_of(call: &mut Call<'_>, cursor: u64, prefix: &[u8]) -> Result<PageStart, Stop> {
    if cursor == 0 {
        return Ok(PageStart::Offset(0));
    }
    if let Some(key) = call.redis.cursors.find(place(call, cursor)) {
        return Ok(PageStart::After(key));
    }
    let (mut start, mut before) = (Some(PageStart::Offset(0)), None);
    while let Some(from) = start {
        let (keys, last) = call.transaction.keys(prefix, from, PAGE_KEYS)?;
        for key in keys {
            if cursors::leading_to(&key) == cursor {
                return Ok(before.map_or(PageStart::Offset(0), PageStart::After));
            }
            before = Some(key);
        }
        start = last.map(PageStart::After);
    }
    Ok(PageStart::Offset(0))
}

/// `FLUSHDB`, in steps where it may.
pub(super) fn flush(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Stop> {
    match &args[1..] {
        [] => {}
        [how] if is(how, "ASYNC") || is(how, "SYNC") => {}
        _ => return Err(Error::SYNTAX.into()),
    }
    let (mut start, mut found, mut bytes) = (Some(PageStart::Offset(0)), Vec::new(), 0);
    while let Some(from) = start {
        let (keys, last) = call.transaction.keys(b"", from, PAGE_KEYS)?;
        bytes += keys.iter().map(|key| key.len() + KEY_OVERHEAD_BYTES).sum::<usize>();
        found.extend(keys);
        start = last.map(PageStart::After);
        if bytes > STEP_BYTES_MAX && start.is_some() {
            if call.steps == Steps::One {
                return Err(Error::TOO_MUCH_AT_ONCE.into());
            }
            call.steps = Steps::MoreToCome;
            break;
        }
    }
    // Only now: a refused command of a transaction must have done nothing.
    for key in found {
        call.transaction.remove(Key::new(key, usize::MAX)?);
    }
    call.ok()
}
