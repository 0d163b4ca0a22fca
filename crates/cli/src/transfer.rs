//! `insic export` and `insic import`: copy all of an API key's data from a store to a file, and back.

use std::{
    fs::File,
    io::{BufReader, stdin},
    time::Duration,
};

use clap::Args;
use insidb_client::{Batch, Error, Keyspace, Store, Value, WriteOptions, request};
use serde::Serialize;

use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::records::{Numbered, Record, Records, unix_ms};

#[derive(Args)]
pub(crate) struct Export {
    /// Export only keys that begin with this text
    #[arg(default_value = "", hide_default_value = true, allow_hyphen_values = true)]
    prefix: String,
}

/// How many entries are asked for at once.
const PAGE_ENTRIES: u64 = 1_000;

/// Prints each key as a line of JSON. Each page is a consistent snapshot, but the whole export is not.
pub(crate) async fn export<S: Keyspace>(export: Export, store: &Store<S>, out: &mut Output) -> Result<Exit, Failure> {
    let mut after = None;
    loop {
        let page = request::Iterate {
            prefix: (!export.prefix.is_empty()).then(|| export.prefix.clone()),
            offset: None,
            limit: Some(PAGE_ENTRIES),
            after: after.take(),
        };
        let (entries, next) = store.entries(&page).await?.value;
        let now_ms = unix_ms();
        for entry in &entries {
            let left_ms = entry.ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
            let expires_at_ms = left_ms.map(|left_ms| now_ms.saturating_add(left_ms));
            out.json(&Record::new(&entry.key, &entry.value, expires_at_ms))?;
        }
        out.flush()?;
        match next {
            Some(next) => after = Some(next),
            None => return Ok(Exit::Done),
        }
    }
}

const IMPORT: &str = "\
Import keys from a file of JSON lines or CSV

JSON lines have the form that `insic export` prints. A CSV file needs a header with the columns `key` and `value`, and
may have `value_base64`, `ttl_ms` or `expires_at_ms`. Existing keys are overwritten, and keys that the file lacks are
kept. Skipped columns and lines are reported on standard error.";

#[derive(Args)]
#[command(about = "Import keys from a file of JSON lines or CSV", long_about = IMPORT)]
pub(crate) struct Import {
    /// The file; `-` reads standard input
    #[arg(value_name = "FILE")]
    file: String,
}

/// A batch is sent when it reaches either bound.
const BATCH_KEYS: usize = 500;
const BATCH_BYTES: usize = 1 << 20;

#[derive(Default, Serialize)]
struct Imported {
    keys: u64,
    /// Keys that were skipped because they had expired.
    expired: u64,
    /// The number of keys whose time to live was capped at the HTTP API's maximum. Redis clients can set a longer one.
    #[serde(skip)]
    shortened: u64,
}

const TTL_MAX: Duration = Duration::from_millis(api::write::TTL_MS_MAX);

pub(crate) async fn import<S: Keyspace>(import: Import, store: &Store<S>, out: &mut Output) -> Result<Exit, Failure> {
    let file: Box<dyn std::io::BufRead> = if import.file == "-" {
        Box::new(BufReader::new(stdin()))
    } else {
        let file = File::open(&import.file);
        let file =
            file.map_err(|error| Failure::usage(format!("cannot read {}: {error}", import.file), "check the path"))?;
        Box::new(BufReader::new(file))
    };
    let mut imported = Imported::default();
    let (mut waiting, mut bytes) = (Vec::new(), 0);
    let mut records = Records::open(file)?;
    while let Some((line, record)) = records.read().map_err(|failure| so_far(failure, &imported))? {
        bytes += record.key.len() + record.value.as_ref().or(record.value_base64.as_ref()).map_or(0, String::len);
        waiting.push((line, record));
        if waiting.len() == BATCH_KEYS || bytes > BATCH_BYTES {
            set_all(&std::mem::take(&mut waiting), store, &mut imported).await?;
            bytes = 0;
        }
    }
    set_all(&waiting, store, &mut imported).await?;
    for warning in records.warnings() {
        out.notice(&format!("warning: {warning}"))?;
    }
    if imported.shortened > 0 {
        let count = imported.shortened;
        out.notice(&format!("warning: {count} keys had more than ten years to live, and now expire in ten years"))?;
    }
    if out.json {
        out.json(&imported)?;
    } else if imported.expired == 0 {
        out.line(&format!("{} keys imported", imported.keys))?;
    } else {
        out.line(&format!("{} keys imported; {} have expired and were left out", imported.keys, imported.expired))?;
    }
    Ok(Exit::Done)
}

/// Sets the keys in one batch. If the batch is refused, sets them one by one to find the line at fault.
async fn set_all<S: Keyspace>(records: &[Numbered], store: &Store<S>, imported: &mut Imported) -> Result<(), Failure> {
    let mut batch = Batch::new();
    let mut count = 0;
    for (line, record) in records {
        match prepare(record) {
            Ok(Some((value, options))) => {
                batch = batch.set(&record.key, value, options);
                count += 1;
                imported.shortened += u64::from(record.ttl().flatten().is_some_and(|ttl| ttl > TTL_MAX));
            }
            Ok(None) => imported.expired += 1,
            Err(wrong) => {
                return Err(so_far(
                    Failure::usage(format!("line {line}: {wrong}"), "correct the line, and run the import again"),
                    imported,
                ));
            }
        }
    }
    if count == 0 {
        return Ok(());
    }
    match store.batch(&batch).await {
        Ok(_) => {
            imported.keys += count;
            return Ok(());
        }
        Err(Error::Refused(refusal)) if refusal.status == 400 => {}
        Err(error) => return Err(so_far(error.into(), imported)),
    }
    for (line, record) in records {
        let Ok(Some((value, options))) = prepare(record) else { continue };
        if let Err(error) = store.set_with(&record.key, value, options).await {
            let message = format!("line {line}: {error}");
            return Err(so_far(Failure::Unserved { message, hint: None, exit: Exit::Refused }, imported));
        }
        imported.keys += 1;
    }
    Ok(())
}

/// The value and options of a record; `None` if it has expired.
fn prepare(record: &Record) -> Result<Option<(Value, WriteOptions)>, String> {
    let value = record.value()?;
    let Some(ttl) = record.ttl() else { return Ok(None) };
    Ok(Some((value, ttl.map_or_else(WriteOptions::new, |ttl| WriteOptions::new().ttl(ttl.min(TTL_MAX))))))
}

/// Adds the number of keys that were imported to a failure's message. Errors of the SDK and of the output stay
/// unchanged.
fn so_far(failure: Failure, imported: &Imported) -> Failure {
    let message = format!("{failure}; {} keys were imported before", imported.keys);
    match failure {
        Failure::Usage { hint, .. } => Failure::Usage { message, hint },
        Failure::Unserved { hint, exit, .. } => Failure::Unserved { message, hint, exit },
        failure => failure,
    }
}
