//! The commands that list keys: `KEYS`, `SCAN`, `RANDOMKEY`, and the flushes inside a transaction.

use std::collections::VecDeque;

use resp::reply::Sink;
use state::kv::{Key, PageStart};

use super::{Op, Parsed};
use crate::{
    arguments::{Args, is},
    cursors::{self, Resume},
    error::{Abort, Done, Error},
    glob,
    members::{COUNT_DEFAULT, EXAMINED_MAX, ScanOptions, cursor},
    transaction::Transaction,
};

/// The maximum number of keys that are read in one page.
const PAGE_KEYS: u32 = 1_000;
/// The number of pages that one `SCAN` call searches for a cursor that this node has not cached.
const SEARCH_PAGES_MAX: usize = 50;
/// The keys that it examines before that, after the positions of recent scans.
const NEARBY_KEYS_MAX: u32 = 30_000;
/// `RANDOMKEY` picks among at most this many keys from the start, because skipping a key costs as much as reading it.
const RANDOM_OFFSET_MAX: u64 = 10_000;

/// The options of `SCAN`.
#[derive(Clone, Copy)]
pub struct Scan<'a>(ScanOptions<'a>);

/// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`
pub(crate) fn scan(args: Args<'_>) -> Parsed<'_> {
    Ok(Op::Scan(cursor(args[1])?, Scan(ScanOptions::parse(&args[2..], None)?)))
}

/// Calls `visit` with each page of the keys that have this prefix.
fn for_each_page(
    prefix: &[u8],
    tx: &mut Transaction<'_>,
    mut visit: impl FnMut(&mut Transaction<'_>, Vec<Vec<u8>>) -> Done,
) -> Done {
    let mut start = Some(PageStart::Offset(0));
    while let Some(from) = start {
        let (keys, last) = tx.keys(prefix, from, PAGE_KEYS)?;
        visit(tx, keys)?;
        start = last.map(PageStart::After);
    }
    Ok(())
}

/// Deletes all keys.
pub(crate) fn flush(tx: &mut Transaction<'_>) -> Done {
    for_each_page(b"", tx, |tx, keys| {
        keys.into_iter().try_for_each(|key| tx.remove(Key::within(tx.database.space(), &key, usize::MAX)?))
    })?;
    tx.announce_flush();
    Ok(())
}

/// Deletes the keys of all databases.
pub(crate) fn flush_all(tx: &mut Transaction<'_>) -> Done {
    let selected = tx.database;
    let flushed = tx.databases().layout().iter().try_for_each(|database| {
        tx.databases().admit(database)?;
        tx.database = database;
        flush(tx)
    });
    tx.database = selected;
    flushed
}

/// Replies with all keys that match a pattern.
pub(super) fn matching(pattern: &[u8], tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
    let (mut found, mut bytes) = (Vec::new(), 0);
    for_each_page(glob::literal_prefix(pattern), tx, |tx, keys| {
        found.extend(select(pattern, keys, tx)?.into_iter().inspect(|key| bytes += key.len()));
        if bytes > tx.reply_bytes_max() { Err(Error::REPLY_TOO_LARGE.into()) } else { Ok(()) }
    })?;
    write_keys(&found, reply);
    Ok(())
}

/// The keys that match a pattern, and that the client does not get from another node.
fn select(pattern: &[u8], mut keys: Vec<Vec<u8>>, tx: &Transaction<'_>) -> Result<Vec<Vec<u8>>, Abort> {
    keys.retain(|key| tx.context.slots.is_none_or(|slots| slots.has(key)));
    tx.context.work.matching(pattern, keys)
}

pub(super) fn random_key(tx: &mut Transaction<'_>) -> Result<Option<Vec<u8>>, Abort> {
    let offset = tx.context.host.caches().random() % tx.count()?.clamp(1, RANDOM_OFFSET_MAX);
    match first_live_key(tx, offset)? {
        None if offset > 0 => first_live_key(tx, 0),
        key => Ok(key),
    }
}

/// Skips `offset` keys, expired ones included, and returns the next key that has not expired.
fn first_live_key(tx: &mut Transaction<'_>, offset: u64) -> Result<Option<Vec<u8>>, Abort> {
    let (mut start, mut page_keys) = (Some(PageStart::Offset(offset)), 1);
    while let Some(from) = start {
        let (keys, last) = tx.keys(b"", from, page_keys)?;
        if let Some(key) = keys.into_iter().next() {
            return Ok(Some(key));
        }
        (start, page_keys) = (last.map(PageStart::After), PAGE_KEYS.min(2 * page_keys));
    }
    Ok(None)
}

impl Scan<'_> {
    /// Replies with about `COUNT` keys. If few keys match, it examines more than `COUNT`, so that a scan for rare keys
    /// needs few calls. The work per call is bounded, and expired keys count towards it. So a reply may be empty although
    /// more keys follow.
    pub(super) fn run(self, cursor: u64, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let (prefix, mut next, mut found) = (glob::literal_prefix(self.0.pattern), cursor, Vec::new());
        if let Some(after) = resume(tx, cursor, prefix)? {
            let last = self.page(&after, &mut found, tx)?;
            tx.context.host.caches().cursors.advance(
                cursor_id(tx, cursor),
                &after,
                last.as_deref().unwrap_or_default(),
            );
            next = last.map_or(Ok(0), |last| cursor_after(tx, prefix, last))?;
        }
        reply.array(2);
        reply.bytes(next.to_string().as_bytes());
        write_keys(&found, reply);
        Ok(())
    }

    /// Collects the keys of one call. Returns the last key that it has examined, unless the scan has ended.
    fn page(self, after: &[u8], found: &mut Vec<Vec<u8>>, tx: &mut Transaction<'_>) -> Result<Option<Vec<u8>>, Abort> {
        let ScanOptions { pattern, count, type_name, .. } = self.0;
        let (prefix, mut start, mut examined) = (glob::literal_prefix(pattern), PageStart::After(after.to_vec()), 0);
        loop {
            let wanted = count.saturating_sub(found.len()).clamp(COUNT_DEFAULT, PAGE_KEYS as usize) as u32;
            let (keys, last) = tx.keys(prefix, start, wanted)?;
            examined += wanted as usize;
            for key in select(pattern, keys, tx)? {
                if type_name.map_or(Ok(true), |name| has_type(tx, &key, name))? {
                    found.push(key);
                }
            }
            let Some(last) = last else { return Ok(None) };
            if found.len() >= count || examined >= EXAMINED_MAX || tx.context.work.is_late() {
                return Ok(Some(last));
            }
            start = PageStart::After(last);
        }
    }
}

fn write_keys(keys: &[Vec<u8>], reply: &mut dyn Sink) {
    reply.array(keys.len());
    keys.iter().for_each(|key| reply.bytes(key));
}

fn has_type(tx: &mut Transaction<'_>, key: &[u8], name: &[u8]) -> Result<bool, Abort> {
    Ok(tx.peek_type(&Key::within(tx.database.space(), key, usize::MAX)?)?.is_some_and(|found| is(name, found)))
}

/// Creates the cursor that continues after the key `last`. Returns 0 if no key follows.
fn cursor_after(tx: &mut Transaction<'_>, prefix: &[u8], last: Vec<u8>) -> Result<u64, Abort> {
    // Prefer a live key, because other nodes search only live keys for the cursor's hash. Fall back to an expired key
    // if the next page has no live one.
    let (mut keys, mut end) = tx.keys(prefix, PageStart::After(last.clone()), 1)?;
    if keys.is_empty() && end.is_some() {
        (keys, end) = tx.keys(prefix, PageStart::After(last.clone()), PAGE_KEYS)?;
    }
    let Some(next) = keys.first().or(end.as_ref()) else { return Ok(0) };
    let cursor = cursors::leading_to(next);
    tx.context.host.caches().cursors.remember(cursor_id(tx, cursor), Resume::Scan(last));
    Ok(cursor)
}

fn cursor_id(tx: &Transaction<'_>, cursor: u64) -> cursors::CursorId {
    (tx.scope(), (tx.database.store(), tx.database.space()), cursor)
}

/// Finds the key after which a scan continues, which is empty at the start: see [`cursors`]. Returns `None` if the search for the cursor needs
/// another `SCAN` call.
fn resume(tx: &mut Transaction<'_>, cursor: u64, prefix: &[u8]) -> Result<Option<Vec<u8>>, Abort> {
    if cursor == 0 {
        return Ok(Some(Vec::new()));
    }
    let (cursors, id) = (&tx.context.host.caches().cursors, cursor_id(tx, cursor));
    let mut after = match cursors.find(id) {
        Some(Resume::Scan(key)) => return Ok(Some(key)),
        Some(Resume::Search(key)) => key,
        None if let Some(key) = search_nearby(tx, cursor, prefix)? => return Ok(Some(key)),
        None => Vec::new(),
    };
    for pages in 1.. {
        match search(tx, cursor, prefix, after, PAGE_KEYS)? {
            Some(Resume::Scan(key)) => return Ok(Some(key)),
            Some(Resume::Search(key)) => after = key,
            None => break,
        }
        if (pages >= SEARCH_PAGES_MAX || tx.context.work.is_late())
            && cursors.remember(id, Resume::Search(after.clone()))
        {
            return Ok(None);
        }
    }
    // The cursor's key was not found, so the scan restarts. Reset the search too, because the key may be created again.
    cursors.remember(id, Resume::Search(Vec::new()));
    Ok(Some(Vec::new()))
}

/// Searches after the positions of all recent scans, and from the start, in turn and in growing pages.
fn search_nearby(tx: &mut Transaction<'_>, cursor: u64, prefix: &[u8]) -> Result<Option<Vec<u8>>, Abort> {
    let (cursors, id) = (&tx.context.host.caches().cursors, cursor_id(tx, cursor));
    let positions = cursors.positions(id).into_iter().chain([Vec::new()]);
    let mut searches = VecDeque::from_iter(positions.map(|key| (key.clone(), key, 4 * COUNT_DEFAULT as u32)));
    let mut examined = 0;
    while examined < NEARBY_KEYS_MAX
        && !tx.context.work.is_late()
        && let Some((position, after, keys)) = searches.pop_front()
    {
        match search(tx, cursor, prefix, after, keys)? {
            Some(Resume::Scan(key)) => {
                cursors.advance(id, &position, &key);
                return Ok(Some(key));
            }
            Some(Resume::Search(last)) => searches.push_back((position, last, PAGE_KEYS.min(2 * keys))),
            None => {}
        }
        examined += keys;
    }
    Ok(None)
}

/// Searches one page for the cursor's key, and caches its position. Returns `None` after the last key.
fn search(
    tx: &mut Transaction<'_>,
    cursor: u64,
    prefix: &[u8],
    mut after: Vec<u8>,
    keys_max: u32,
) -> Result<Option<Resume>, Abort> {
    let (keys, last) = tx.keys(prefix, PageStart::After(after.clone()), keys_max)?;
    for key in keys {
        if cursors::leading_to(&key) == cursor {
            tx.context.host.caches().cursors.remember(cursor_id(tx, cursor), Resume::Scan(after.clone()));
            return Ok(Some(Resume::Scan(after)));
        }
        after = key;
    }
    Ok(last.map(Resume::Search))
}
