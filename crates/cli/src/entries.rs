//! Commands that read entries: mget, `ls --long`, and `get --out`.

use std::path::Path;

use clap::Args;
use insidb_client::{Entry, Keyspace, Store, request};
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
#[derive(Serialize)]
struct Shown<'a> {
    key: &'a str,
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
        match entry.as_ref().map(|entry| (entry, entry.text())) {
            Some((_, Some(text))) => out.fields([key, text])?,
            Some((entry, None)) => {
                out.fields([key, &format!("({} bytes of binary data)", entry.value.len())])?;
            }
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

/// Which entries to list.
pub(crate) struct Listing {
    pub(crate) prefix: String,
    pub(crate) after: Option<String>,
    pub(crate) entries_max: u64,
}

/// The most entries that are asked for at once.
const PAGE_ENTRIES_MAX: u64 = 1_000;

/// Lists entries page by page, so that only one page is in memory.
pub(crate) async fn list<S: Keyspace>(store: &Store<S>, listing: Listing, out: &mut Output) -> Result<Exit, Failure> {
    let Listing { prefix, mut after, entries_max } = listing;
    let mut left = entries_max;
    if !out.json {
        out.line("   BYTES  REVISION      LEFT  KEY")?;
    }
    while left > 0 {
        let page = request::Iterate {
            prefix: (!prefix.is_empty()).then(|| prefix.clone()),
            offset: None,
            limit: Some(left.min(PAGE_ENTRIES_MAX)),
            after: after.take(),
        };
        let (entries, next) = store.entries(&page).await?.value;
        for entry in &entries {
            if out.json {
                out.json(&Shown::from(entry))?;
                continue;
            }
            let ttl = entry.ttl.map_or_else(|| "-".to_owned(), duration::show);
            out.line(&format!("{:>8}  {:>8}  {ttl:>8}  {}", entry.value.len(), entry.revision, entry.key))?;
        }
        out.flush()?;
        left -= (entries.len() as u64).min(left);
        match next {
            Some(next) => after = Some(next),
            None => return Ok(Exit::Done),
        }
    }
    out.notice("there may be more: --after the last key, or --all")?;
    Ok(Exit::Done)
}
