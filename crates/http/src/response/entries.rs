//! Encodes entries as JSON: keys with their values, revisions and times to live.

use std::sync::Arc;

use api::many::{Entry, Page};
use axum::response::Response;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use consensus::env;
use service::{
    AnyReader,
    admission::in_flight::{ScopeInFlight, count_answer},
};
use state::{
    ids::{Keyspace, ScopeId},
    kv,
    query::Stored,
};

use super::json::written;
use crate::{App, error::Error};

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

/// Responds with a page of entries. The page ends early at [`ANSWER_BYTES_MAX`], but holds at least one entry.
pub(crate) async fn respond(
    app: &App,
    scope_in_flight: Option<Arc<ScopeInFlight>>,
    reader: AnyReader,
    (keyspace, scope, page): (Keyspace, ScopeId, kv::Page),
) -> Result<Response, Error> {
    let permit = app.service.in_flight.scans.acquire().await.expect("the semaphore is never closed");
    let now_ms = app.service.now_ms(keyspace)?;
    let read = move || {
        // Only a time that is in the log may hide a key, because the next leader's clock may be slightly behind.
        let logged_ms = reader.time_ms()?;
        let (mut entries, mut bytes, mut has_more) = (Vec::<Entry>::new(), 0, false);
        let all = kv::Page::unbounded(page.prefix(), page.start().clone(), u32::MAX);
        reader.visit_entries(scope, &all, |key, stored| {
            if stored.has_expired(logged_ms) {
                return Ok::<_, Error>(true);
            }
            bytes += key.len() + stored.value().len();
            has_more = entries.len() >= page.limit() as usize || (bytes > ANSWER_BYTES_MAX && !entries.is_empty());
            if !has_more {
                entries.push(entry(key, &stored, now_ms.max(logged_ms))?);
            }
            Ok(!has_more)
        })?;
        // The cursor is a key, not an offset, so keys that expire between two pages do not shift the next page.
        let next = entries.last().filter(|_| has_more).map(|last| last.key.clone());
        Ok::<_, Error>(
            serde_json::to_vec(&Page::new(entries, next)).expect("a struct of text and numbers always serializes"),
        )
    };
    let json = env::blocking(&*app.service.env, read).await?;
    drop(permit);
    Ok(written(count_answer(&app.service.in_flight.answer_bytes, scope_in_flight, json)?))
}

fn key_text(key: &[u8]) -> Result<String, Error> {
    let text = String::from_utf8(key.to_vec());
    text.map_err(|_| service::Error::Internal("a stored key is not UTF-8".to_owned()).into())
}
