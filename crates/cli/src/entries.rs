//! Commands that read entries: mget, `ls --long`, and `get --out`.

use std::{path::Path, time::Duration};

use clap::Args;
use insidb_client::{
    Entry, Keyspace, Store,
    many::{self, Iterate},
};
use serde::Serialize;
use text::duration;

use crate::failure::{Exit, Failure};
use crate::output::Output;

#[derive(Args)]
pub(crate) struct Many {
    /// The keys. Put options before them
    #[arg(required = true, allow_hyphen_values = true)]
    keys: Vec<String>,
}

/// An entry as `--json` prints it.
#[derive(Default, Serialize)]
struct Shown<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    key: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    r#type: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    length: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<&'a str>,
    bytes: usize,
    revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u128>,
}

impl<'a> From<&'a Entry> for Shown<'a> {
    fn from(entry: &'a Entry) -> Self {
        Self {
            key: &entry.key,
            value: entry.text(),
            bytes: entry.value.len(),
            revision: entry.revision,
            ttl_ms: entry.ttl.map(|ttl| ttl.as_millis()),
            ..Self::default()
        }
    }
}

impl<'a> Shown<'a> {
    fn listed(entry: &'a many::Entry) -> Self {
        let decoded_bytes = |base64: &String| base64.trim_end_matches('=').len() * 3 / 4;
        let bytes = entry.value.as_ref().map(String::len).or_else(|| entry.value_base64.as_ref().map(decoded_bytes));
        Self {
            key: &entry.key,
            key_base64: entry.key_base64.as_deref(),
            r#type: entry.kind.as_deref(),
            length: entry.length,
            value: entry.value.as_deref(),
            bytes: bytes.unwrap_or(entry.size.unwrap_or(0) as usize),
            revision: entry.revision,
            ttl_ms: entry.ttl_ms.map(u128::from),
        }
    }
}

pub(crate) async fn print_many<S: Keyspace>(many: Many, store: &Store<S>, out: &mut Output) -> Result<Exit, Failure> {
    let found = store.get_many(&many.keys).await?.value;
    let exit = if found.iter().all(Option::is_some) { Exit::Done } else { Exit::Negative };
    if out.json {
        let shown: Vec<_> = found.iter().map(|entry| entry.as_ref().map(Shown::from)).collect();
        out.json(&shown)?;
        return Ok(exit);
    }
    for (key, entry) in many.keys.iter().zip(&found) {
        match entry.as_ref().map(|entry| (entry.text(), entry.value.len())) {
            Some((Some(text), _)) => out.fields([key, text])?,
            Some((None, bytes)) => out.fields([key, &format!("({bytes} bytes of binary data)")])?,
            None => out.remark(&format!("no such key: {key}"))?,
        }
    }
    Ok(exit)
}

/// Writes a value to a file, replacing its contents.
pub(crate) async fn save<S: Keyspace>(
    store: &Store<S>,
    key: &str,
    file: &Path,
    out: &mut Output,
) -> Result<Exit, Failure> {
    let Some(value) = store.get_bytes(key).await?.value else {
        out.remark("no such key")?;
        return Ok(Exit::Negative);
    };
    std::fs::write(file, &value)
        .map_err(|error| Failure::usage(format!("cannot write {}: {error}", file.display()), "check --out"))?;
    out.ok()?;
    Ok(Exit::Done)
}

/// The most entries that are asked for at once.
const PAGE_ENTRIES_MAX: u64 = 1_000;

/// Lists up to `left` entries page by page, so that only one page is in memory.
pub(crate) async fn list<S: Keyspace>(
    store: &Store<S>,
    mut request: Iterate,
    mut left: u64,
    out: &mut Output,
) -> Result<Exit, Failure> {
    request.types = Some("all".to_owned());
    if !out.json {
        out.line("   BYTES  REVISION      LEFT  KEY")?;
    }
    while left > 0 {
        request.limit = Some(left.min(PAGE_ENTRIES_MAX));
        let page = store.page(request.clone()).await?.value;
        for entry in page.entries.iter().map(Shown::listed) {
            if out.json {
                out.json(&entry)?;
                continue;
            }
            let ttl =
                entry.ttl_ms.map_or_else(|| "-".to_owned(), |ms| duration::show(Duration::from_millis(ms as u64)));
            let key = entry.key_base64.map_or_else(|| entry.key.to_owned(), |key| format!("{key} (base64)"));
            let collection = entry.r#type.zip(entry.length).map(|(kind, length)| format!(" ({kind} of {length})"));
            out.line(&format!(
                "{:>8}  {:>8}  {ttl:>8}  {key}{}",
                entry.bytes,
                entry.revision,
                collection.unwrap_or_default()
            ))?;
        }
        out.flush()?;
        left -= (page.entries.len() as u64).min(left);
        if page.next.is_none() && page.next_base64.is_none() {
            return Ok(Exit::Done);
        }
        (request.after, request.after_base64) = (page.next, page.next_base64);
    }
    out.notice("there may be more: --after the last key, or --all")?;
    Ok(Exit::Done)
}
