//! `KEYS` and `SCAN`.

use crate::{
    cursors::{self, Resume},
    errors::Error,
    glob, integer,
    time_budget::last_moment,
    views::Abort,
};
use state::kv::{Key, PageStart};
use tokio::time::Instant;

use super::{Args, Call, is};

/// The maximum number of keys that are read in one page.
const PAGE_KEYS: u32 = 1_000;
/// The default `COUNT` of `SCAN`.
const COUNT_DEFAULT: usize = 10;
/// One `SCAN` call stops after examining about this many keys, whatever its `COUNT`.
pub(super) const LOOKS_MAX: usize = 10_000;
/// The number of pages that one `SCAN` call searches for a cursor that this node has not cached.
const SEARCH_PAGES_MAX: usize = 50;

pub(super) fn keys(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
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

    fn write_page(&mut self, cursor: u64, keys: &[Vec<u8>]) -> Result<(), Abort> {
        self.reply().array(2);
        self.reply().bytes(cursor.to_string().as_bytes());
        self.write_keys(keys);
        Ok(())
    }

    /// Whether the `SCAN` is out of time, and must reply with the keys that it has found so far.
    fn is_late(&self) -> bool {
        Instant::now() >= last_moment(self.deadline)
    }
}

/// The options of `SCAN`, and of the scans of collections.
pub(super) struct Scan<'a> {
    pub(super) pattern: &'a [u8],
    pub(super) count: usize,
    /// The type that the keys must have.
    pub(super) type_name: Option<&'a [u8]>,
}

impl<'a> Scan<'a> {
    pub(super) fn parse(options: Args<'a>) -> Result<Self, Error> {
        let mut scan = Self { pattern: b"*", count: COUNT_DEFAULT, type_name: None };
        for option in options.chunks(2) {
            let [name, value] = option else { return Err(Error::SYNTAX) };
            if is(name, "MATCH") {
                scan.pattern = value;
            } else if is(name, "TYPE") {
                scan.type_name = Some(value);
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

/// `SCAN`. Returns about `COUNT` keys. If few keys match, it examines more than `COUNT`, so that a scan for rare keys
/// needs few calls. The work per call is bounded, and expired keys count towards it. So a reply may be empty although
/// more keys follow.
pub(super) fn scan(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let cursor = cursor(args[1])?;
    let Scan { pattern, count, type_name } = Scan::parse(&args[2..])?;
    let prefix = glob::literal_prefix(pattern);
    let Some(mut start) = place_of(call, cursor, prefix)? else { return call.write_page(cursor, &[]) };
    let (mut found, mut looked_at) = (Vec::new(), 0);
    let next = loop {
        let wanted = count.saturating_sub(found.len()).clamp(COUNT_DEFAULT, PAGE_KEYS as usize) as u32;
        let (keys, last) = call.transaction.keys(prefix, start, wanted)?;
        looked_at += wanted as usize;
        for key in call.transaction.matching(pattern, keys)? {
            if type_name.map_or(Ok(true), |name| has_type(call, &key, name))? {
                found.push(key);
            }
        }
        let Some(last) = last else { break 0 };
        if found.len() >= count || looked_at >= LOOKS_MAX || call.is_late() {
            break cursor_behind(call, prefix, last)?;
        }
        start = PageStart::After(last);
    };
    call.write_page(next, &found)
}

fn has_type(call: &mut Call<'_>, key: &[u8], name: &[u8]) -> Result<bool, Abort> {
    Ok(call.transaction.peek_type(&Key::new(key, usize::MAX)?)?.is_some_and(|found| is(name, found)))
}

/// Parses a cursor. As in Redis, an empty string means 0.
pub(super) fn cursor(text: &[u8]) -> Result<u64, Error> {
    let is_number = text.iter().all(u8::is_ascii_digit);
    let number = if text.is_empty() { Some(0) } else { std::str::from_utf8(text).ok().and_then(|it| it.parse().ok()) };
    number.filter(|_| is_number).ok_or_else(|| Error::invalid("invalid cursor".to_owned()))
}

/// Creates the cursor that continues after the key `last`. Returns 0 if no key follows.
fn cursor_behind(call: &mut Call<'_>, prefix: &[u8], last: Vec<u8>) -> Result<u64, Abort> {
    // Prefer a live key, because other nodes search only live keys for the cursor's hash. Fall back to an expired key
    // if the next page has no live one.
    let (mut keys, mut end) = call.transaction.keys(prefix, PageStart::After(last.clone()), 1)?;
    if keys.is_empty() && end.is_some() {
        (keys, end) = call.transaction.keys(prefix, PageStart::After(last.clone()), PAGE_KEYS)?;
    }
    let Some(next) = keys.first().or(end.as_ref()) else { return Ok(0) };
    let cursor = cursors::leading_to(next);
    call.redis.cursors.remember(cursor_id(call, cursor), Resume::Scan(last));
    Ok(cursor)
}

fn cursor_id(call: &Call<'_>, cursor: u64) -> cursors::CursorId {
    (call.transaction.scope(), call.transaction.database, cursor)
}

/// Finds the position at which a scan continues: see [`cursors`]. Returns `None` if the search for the cursor needs
/// another `SCAN` call.
fn place_of(call: &mut Call<'_>, cursor: u64, prefix: &[u8]) -> Result<Option<PageStart>, Abort> {
    if cursor == 0 {
        return Ok(Some(PageStart::Offset(0)));
    }
    let (cursors, place) = (&call.redis.cursors, cursor_id(call, cursor));
    let mut after = match cursors.find(place) {
        Some(Resume::Scan(key)) => return Ok(Some(PageStart::After(key))),
        Some(Resume::Search(key)) => key,
        None => Vec::new(),
    };
    for pages in 1.. {
        let (keys, last) = call.transaction.keys(prefix, PageStart::After(after.clone()), PAGE_KEYS)?;
        for key in keys {
            if cursors::leading_to(&key) == cursor {
                cursors.remember(place, Resume::Scan(after.clone()));
                return Ok(Some(PageStart::After(after)));
            }
            after = key;
        }
        let Some(last) = last else { break };
        after = last;
        if (pages >= SEARCH_PAGES_MAX || call.is_late()) && cursors.remember(place, Resume::Search(after.clone())) {
            return Ok(None);
        }
    }
    // The cursor's key was not found, so the scan restarts. Reset the search too, because the key may be created again.
    cursors.remember(place, Resume::Search(Vec::new()));
    Ok(Some(PageStart::Offset(0)))
}
