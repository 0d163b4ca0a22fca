//! Encodes entries as JSON: keys with their values, revisions and times to live.

use api::many::{Entry, Page};
use axum::response::Response;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use consensus::env;
use service::{AnyReader, admission::in_flight::count_answer};
use state::{
    ids::{Keyspace, ScopeId},
    kv::{self, PageStart},
    query::Stored,
};

use super::json::written;
use crate::{KnownCall, error::Error};

/// The most bytes of keys and values that one answer has.
pub(crate) const ANSWER_BYTES_MAX: usize = 16 << 20;

/// Builds the entry of a key. A value that is not UTF-8 is encoded in base64.
pub(crate) fn entry(key: &[u8], stored: &Stored, now_ms: u64) -> Result<Entry, Error> {
    let mut entry = Entry::new(key_text(key)?, stored.revision(), stored.ttl_ms(now_ms));
    match std::str::from_utf8(stored.value()) {
        Ok(text) => entry.value = Some(text.to_owned()),
        Err(_) => entry.value_base64 = Some(STANDARD.encode(stored.value())),
    }
    Ok(entry)
}

/// The options of a page of entries.
pub(crate) struct Shape {
    /// The text that ends a folder's name.
    pub(crate) delimiter: Option<String>,
    /// Whether entries have their values, or only the sizes.
    pub(crate) has_values: bool,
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
pub(crate) async fn respond(
    call: KnownCall<'_>,
    reader: AnyReader,
    keyspace: Keyspace,
    page: kv::Page,
    shape: Shape,
) -> Result<Response, Error> {
    let (service, scope) = (&call.call.app.service, call.known.scope());
    let permit = service.in_flight.scans.acquire().await.expect("the semaphore is never closed");
    let now_ms = service.now_ms(keyspace)?;
    let read = move || {
        let page = read_page(&reader, scope, &page, &shape, now_ms)?;
        Ok::<_, Error>(serde_json::to_vec(&page).expect("a struct of text and numbers always serializes"))
    };
    let json = env::blocking(&*service.env, read).await?;
    drop(permit);
    Ok(written(count_answer(&service.in_flight.answer_bytes, call.scope_in_flight(), json)?))
}

/// Reads one key of each folder, and then seeks past the folder.
fn read_page(reader: &AnyReader, scope: ScopeId, page: &kv::Page, shape: &Shape, now_ms: u64) -> Result<Page, Error> {
    // Only a time that is in the log may hide a key, because the next leader's clock may be slightly behind.
    let logged_ms = reader.time_ms()?;
    let (mut found, mut bytes, mut has_more) = (Page::default(), 0, false);
    let past_folder = |key: &[u8]| shape.folder(page.prefix(), key).map(|folder| PageStart::AfterPrefix(folder.into()));
    let after_folder = if let PageStart::After(after) = page.start() { past_folder(after) } else { None };
    let mut next_start = after_folder.or_else(|| Some(page.start().clone()));
    while let Some(start) = next_start.take() {
        reader.visit_entries(scope, &kv::Page::unbounded(page.prefix(), start, u32::MAX), |key, stored| {
            if stored.has_expired(logged_ms) {
                return Ok::<_, Error>(true);
            }
            // Values count even if they are not returned, because they are read.
            bytes += key.len() + stored.value().len();
            let items = found.entries.len() + found.folders.len();
            has_more = items >= page.limit() as usize || (bytes > ANSWER_BYTES_MAX && items > 0);
            if has_more {
                return Ok(false);
            }
            let now_ms = now_ms.max(logged_ms);
            match shape.folder(page.prefix(), key) {
                Some(folder) => found.folders.push(key_text(folder)?),
                None if shape.has_values => found.entries.push(entry(key, &stored, now_ms)?),
                None => found.entries.push(sized_entry(key, &stored, now_ms)?),
            }
            next_start = past_folder(key);
            Ok(next_start.is_none())
        })?;
    }
    // The cursor is a key, not an offset, so keys that expire between two pages do not shift the next page.
    let last = found.entries.last().map(|entry| &entry.key).max(found.folders.last());
    found.next = last.filter(|_| has_more).cloned();
    Ok(found)
}

fn sized_entry(key: &[u8], stored: &Stored, now_ms: u64) -> Result<Entry, Error> {
    let mut entry = Entry::new(key_text(key)?, stored.revision(), stored.ttl_ms(now_ms));
    entry.size = Some(stored.value().len() as u64);
    Ok(entry)
}

fn key_text(key: &[u8]) -> Result<String, Error> {
    let text = String::from_utf8(key.to_vec());
    text.map_err(|_| service::Error::Internal("a stored key is not UTF-8".to_owned()).into())
}
