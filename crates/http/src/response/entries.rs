//! Encodes entries as JSON: keys with their values, revisions and times to live.

use api::{
    header,
    many::{Entry, Page},
};
use axum::response::Response;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use service::{AnyReader, ledger::Held};
use state::{
    collection::Summary,
    ids::Store,
    kv::{self, PageStart},
    query::Stored,
};

use super::long_json::{LongJson, Memory};
use crate::{KnownCall, error::Error, long_texts};

/// The most bytes of keys and values that one answer has.
pub(crate) const ANSWER_BYTES_MAX: usize = 16 << 20;
/// A page is shorter unless the budget has so many times its size free, down to this size.
const FREE_PER_BYTE: usize = 8;
const SHORT_PAGE_BYTES: usize = 128 << 10;

/// The memory of entries whose keys and values have `bytes`: as they were read, and as text or base64.
pub(crate) fn memory_bytes(entries: usize, bytes: usize) -> usize {
    2 * entries * size_of::<Entry>() + 3 * bytes
}

/// Returns bytes as text if they are UTF-8, and otherwise in base64.
fn text_or_base64(bytes: &[u8]) -> (Option<String>, Option<String>) {
    match str::from_utf8(bytes) {
        Ok(text) => (Some(text.to_owned()), None),
        Err(_) => (None, Some(STANDARD.encode(bytes))),
    }
}

/// Builds the entry of a key. Without `has_value` it has the value's size instead.
pub(crate) fn entry(key: &[u8], stored: &Stored, now_ms: u64, has_value: bool) -> Entry {
    let (key, key_base64) = text_or_base64(key);
    let mut entry = Entry::new(key.unwrap_or_default(), stored.revision(), stored.ttl_ms(now_ms));
    entry.key_base64 = key_base64;
    match stored.summary() {
        Some(Summary { kind, length, bytes }) => {
            (entry.kind, entry.length, entry.size) = (Some(kind.name().to_owned()), Some(length), Some(bytes));
        }
        None if has_value => (entry.value, entry.value_base64) = text_or_base64(stored.value()),
        None => entry.size = Some(stored.content_bytes()),
    }
    entry
}

/// Reports how many keys a response leaves out because the request lacks `types=all`.
pub(crate) fn add_left_out(response: &mut Response, count: u64) {
    if count > 0 {
        response.headers_mut().insert(header::LEFT_OUT, count.into());
    }
}

/// The options of a page of entries.
pub(crate) struct Shape {
    /// The text that ends a folder's name.
    pub(crate) delimiter: Option<String>,
    /// Whether entries have their values, or only the sizes.
    pub(crate) has_values: bool,
    /// Whether the page includes collections, and keys that are not UTF-8.
    pub(crate) has_all_types: bool,
}

impl Shape {
    /// The folder directly below `prefix` that holds `key`.
    fn folder<'a>(&self, prefix: &[u8], key: &'a [u8]) -> Option<&'a [u8]> {
        let delimiter = self.delimiter.as_ref()?.as_bytes();
        let at = memchr::memmem::find(key.strip_prefix(prefix)?, delimiter)?;
        Some(&key[..prefix.len() + at + delimiter.len()])
    }
}

/// Responds with a page of entries. The page ends early at [`ANSWER_BYTES_MAX`], but holds at least one item.
pub(crate) fn respond(
    call: KnownCall<'_>,
    (reader, settled_ms): (AnyReader, u64),
    store: Store,
    page: kv::Page,
    shape: Shape,
) -> Result<Response, Error> {
    let (now_ms, mut held) = (call.call.app.service.now_ms(store)?, Held::default());
    let mut read = || read_page(&reader, (&call, &mut held), &page, &shape, (now_ms, settled_ms));
    // The store skips an offset without checkpoints.
    let (page, left_out) = if matches!(page.start(), PageStart::Offset(1..)) { fair::apart(read) } else { read() }?;
    let mut response = long_texts::work(held.bytes() / 3, || LongJson::of(Memory::of(&call), held, page).respond())?;
    add_left_out(&mut response, left_out);
    Ok(response)
}

/// Returns the page, and the number of keys that it leaves out. Reads one key of each folder, and then seeks past the
/// folder.
fn read_page(
    reader: &AnyReader,
    (call, held): (&KnownCall<'_>, &mut Held),
    page: &kv::Page,
    shape: &Shape,
    (now_ms, settled_ms): (u64, u64),
) -> Result<(Page, u64), Error> {
    // Only a time that is logged or settled may hide a key, because the next leader's clock may be slightly behind.
    let logged_ms = reader.time_ms()?.max(settled_ms);
    let (mut found, mut items, mut bytes, mut has_more) = (Page::default(), 0, 0, false);
    let (mut last, mut left_out, mut left_out_before_last) = (Vec::new(), 0, 0);
    let free_bytes = call.call.app.service.in_flight.budget.free_bytes();
    let bytes_max = (free_bytes / FREE_PER_BYTE).clamp(SHORT_PAGE_BYTES, ANSWER_BYTES_MAX);
    let past_folder = |key: &[u8]| shape.folder(page.prefix(), key).map(|folder| PageStart::AfterPrefix(folder.into()));
    let after_folder = if let PageStart::After(after) = page.start() { past_folder(after) } else { None };
    let mut next_start = after_folder.or_else(|| Some(page.start().clone()));
    while let Some(start) = next_start.take() {
        reader.visit_entries(
            call.known.scope(),
            &kv::Page::unbounded(page.prefix(), start, u32::MAX).within(page.space()),
            |key, stored| {
                if stored.has_expired(logged_ms) {
                    return Ok::<_, Error>(true);
                }
                if !shape.has_all_types && !stored.is_plain(key) {
                    left_out += 1;
                    return Ok(true);
                }
                // Values count even if they are not returned, because short ones are read.
                bytes += key.len() + if stored.is_collection() { 0 } else { stored.content_bytes() as usize };
                has_more = items >= page.limit() || (bytes > bytes_max && items > 0);
                if has_more {
                    return Ok(false);
                }
                call.hold(held, memory_bytes(items as usize + 1, bytes))?;
                let folder = shape.folder(page.prefix(), key);
                match folder.map(text_or_base64) {
                    Some((text, base64)) => {
                        found.folders.extend(text);
                        found.folders_base64.extend(base64);
                    }
                    None => {
                        let stored =
                            if shape.has_values { reader.load_value(call.known.scope(), stored)? } else { stored };
                        found.entries.push(entry(key, &stored, now_ms.max(logged_ms), shape.has_values));
                    }
                }
                folder.unwrap_or(key).clone_into(&mut last);
                (items, left_out_before_last, next_start) = (items + 1, left_out, past_folder(key));
                Ok(next_start.is_none())
            },
        )?;
    }
    if has_more {
        // The cursor is a key, not an offset, so keys that expire between two pages do not shift the next page.
        (found.next, found.next_base64) = text_or_base64(&last);
        left_out = left_out_before_last;
    }
    Ok((found, left_out))
}
