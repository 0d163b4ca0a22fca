//! Commands that go through the keys.

use crate::{
    cursors::{self, Resume},
    errors::Error,
    glob, integer,
    script::last_moment,
    views::Abort,
};
use state::kv::PageStart;
use tokio::time::Instant;

use super::{Args, Call, is};

/// Keys that are looked at in one go.
const PAGE_KEYS: u32 = 1_000;
/// Keys that `SCAN` returns when it is not told how many.
const COUNT_DEFAULT: usize = 10;
/// Keys that one `SCAN` looks at, however many it is told to.
const LOOKS_MAX: usize = 10_000;
/// Pages that one `SCAN` searches for a cursor of another node.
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

    /// Whether a `SCAN` has to reply with what it has found so far.
    fn is_late(&self) -> bool {
        Instant::now() >= last_moment(self.deadline)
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
/// steps. Its work is bounded, also among expired keys, so it may return no keys although more follow.
pub(super) fn scan(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let cursor = cursor(args[1])?;
    let Scan { pattern, count, has_type } = Scan::parse(&args[2..])?;
    let prefix = glob::literal_prefix(pattern);
    let Some(mut start) = place_of(call, cursor, prefix)? else { return call.write_page(cursor, &[]) };
    let (mut found, mut looked_at) = (Vec::new(), 0);
    let next = loop {
        let wanted = count.saturating_sub(found.len()).clamp(COUNT_DEFAULT, PAGE_KEYS as usize) as u32;
        let (keys, last) = call.transaction.keys(prefix, start, wanted)?;
        looked_at += wanted as usize;
        found.extend(call.transaction.matching(pattern, keys)?.into_iter().filter(|_| has_type));
        let Some(last) = last else { break 0 };
        if found.len() >= count || looked_at >= LOOKS_MAX || call.is_late() {
            break cursor_behind(call, prefix, last)?;
        }
        start = PageStart::After(last);
    };
    call.write_page(next, &found)
}

/// Like Redis, this takes no text for 0.
fn cursor(text: &[u8]) -> Result<u64, Error> {
    let is_number = text.iter().all(u8::is_ascii_digit);
    let number = if text.is_empty() { Some(0) } else { std::str::from_utf8(text).ok().and_then(|it| it.parse().ok()) };
    number.filter(|_| is_number).ok_or_else(|| Error::invalid("invalid cursor".to_owned()))
}

/// The cursor that continues after `last`; 0 if nothing follows.
fn cursor_behind(call: &mut Call<'_>, prefix: &[u8], last: Vec<u8>) -> Result<u64, Abort> {
    // Another node finds the cursor only by a live key. Where none is near, an expired key has to do.
    let (mut keys, mut end) = call.transaction.keys(prefix, PageStart::After(last.clone()), 1)?;
    if keys.is_empty() && end.is_some() {
        (keys, end) = call.transaction.keys(prefix, PageStart::After(last.clone()), PAGE_KEYS)?;
    }
    let Some(next) = keys.first().or(end.as_ref()) else { return Ok(0) };
    let cursor = cursors::leading_to(next);
    call.redis.cursors.remember(place(call, cursor), Resume::Scan(last));
    Ok(cursor)
}

fn place(call: &Call<'_>, cursor: u64) -> cursors::Place {
    (call.transaction.scope(), call.transaction.database, cursor)
}

/// Where a scan continues: see [`cursors`]. None if the search for the cursor needs another call.
fn place_of(call: &mut Call<'_>, cursor: u64, prefix: &[u8]) -> Result<Option<PageStart>, Abort> {
    if cursor == 0 {
        return Ok(Some(PageStart::Offset(0)));
    }
    let (cursors, place) = (&call.redis.cursors, place(call, cursor));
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
    // The key may come back. Then the next search must not begin after it.
    cursors.remember(place, Resume::Search(Vec::new()));
    Ok(Some(PageStart::Offset(0)))
}
