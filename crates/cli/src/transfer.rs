//! `insic export` and `insic import`: copy all of an API key's data from a store to a file, and back.

mod collections;

use std::{
    fs::File,
    io::{BufReader, stdin},
    time::Duration,
};

use api::write::Op;
use clap::Args;
use insidb_client::{
    Batch, BatchWrite, Error, Keyspace, Store,
    many::{Entry, Iterate},
};
use serde::Serialize;

use self::collections::Listed;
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

/// Prints each key as a line of JSON. The values of a page are a consistent snapshot, but the whole export is not.
pub(crate) async fn export<S: Keyspace>(export: Export, store: &Store<S>, out: &mut Output) -> Result<Exit, Failure> {
    let mut request = Iterate::default();
    (request.prefix, request.limit, request.types) = (Some(export.prefix), Some(PAGE_ENTRIES), Some("all".to_owned()));
    loop {
        let page = store.page(request.clone()).await?.value;
        let (now_ms, mut collections) = (unix_ms(), Vec::new());
        for Entry { key, key_base64, value, value_base64, kind, length, size, ttl_ms, .. } in page.entries {
            let expires_at_ms = ttl_ms.map(|left_ms| now_ms.saturating_add(left_ms));
            let record = Record { key, key_base64, value, value_base64, expires_at_ms, ..Record::default() };
            match kind {
                Some(kind) => collections.push(Listed::new(record, &kind, length, size)?),
                None => out.json(&record)?,
            }
        }
        collections::export(&collections, store, out).await?;
        out.flush()?;
        if page.next.is_none() && page.next_base64.is_none() {
            return Ok(Exit::Done);
        }
        (request.after, request.after_base64) = (page.next, page.next_base64);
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
    let mut previous = Record::default();
    while let Some((line, record)) = records.read().map_err(|failure| so_far(failure, &imported))? {
        let key = Record {
            key: record.key.clone(),
            key_base64: record.key_base64.clone(),
            kind: record.kind,
            ..Record::default()
        };
        if record.continues && key != previous {
            write_all(&waiting, store, &mut imported).await?;
            return Err(wrong_line(line, "`continues` needs a line with the same key and type before it", &imported));
        }
        // Values and collections take different routes, and the order of the lines must hold.
        if waiting.len() == BATCH_KEYS || bytes > BATCH_BYTES || record.kind.is_some() != previous.kind.is_some() {
            write_all(&std::mem::take(&mut waiting), store, &mut imported).await?;
            bytes = 0;
        }
        (bytes, previous) = (bytes + record.bytes(), key);
        waiting.push((line, record));
    }
    write_all(&waiting, store, &mut imported).await?;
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

/// Writes records that are either all values or all collections.
async fn write_all<S: Keyspace>(
    records: &[Numbered],
    store: &Store<S>,
    imported: &mut Imported,
) -> Result<(), Failure> {
    match records.first() {
        Some((_, first)) if first.kind.is_some() => collections::import(records, store, imported).await,
        _ => set_all(records, store, imported).await,
    }
}

/// Sets the keys in one batch. If the batch is refused, sets them one by one to find the line at fault.
async fn set_all<S: Keyspace>(records: &[Numbered], store: &Store<S>, imported: &mut Imported) -> Result<(), Failure> {
    let mut writes = Vec::new();
    for (line, record) in records {
        let mut write = set(record).map_err(|wrong| wrong_line(*line, &wrong, imported))?;
        if let Some(ttl_ms) = imported.ttl_ms(record) {
            write.ttl_ms = ttl_ms.map(Some);
            writes.push((line, write));
        }
    }
    if writes.is_empty() {
        return Ok(());
    }
    match store.batch(&writes.iter().map(|(_, write)| write.clone()).collect()).await {
        Ok(_) => {
            imported.keys += writes.len() as u64;
            return Ok(());
        }
        Err(Error::Refused(refusal)) if refusal.status == 400 => {}
        Err(error) => return Err(so_far(error.into(), imported)),
    }
    for (line, write) in writes {
        if let Err(error) = store.batch(&Batch::new().write(write)).await {
            return Err(refused_line(*line, &error.to_string().replace(" (write 1 of the batch)", ""), imported));
        }
        imported.keys += 1;
    }
    Ok(())
}

/// The write of a record's value, without its expiry.
fn set(record: &Record) -> Result<BatchWrite, String> {
    if record.is_collection() {
        return Err("`members` and `continues` need a `type`".to_owned());
    }
    record.key().and_then(|_| record.value())?;
    let mut write = BatchWrite::default();
    (write.op, write.key) = (Some(Op::Set), record.key_base64.is_none().then(|| record.key.clone()));
    write.key_base64.clone_from(&record.key_base64);
    (write.value, write.value_base64) = (record.value.clone(), record.value_base64.clone());
    Ok(write)
}

impl Imported {
    /// The time to live with which a record is written, or `None` if it has expired. Counts both exceptions.
    fn ttl_ms(&mut self, record: &Record) -> Option<Option<u64>> {
        let (ttl, keys) = (record.ttl(), u64::from(!record.continues));
        match ttl {
            None => self.expired += keys,
            Some(Some(ttl)) if ttl > TTL_MAX => self.shortened += keys,
            Some(_) => {}
        }
        ttl.map(|ttl| ttl.map(|ttl| ttl.min(TTL_MAX).as_millis() as u64))
    }
}

fn wrong_line(line: u64, wrong: &str, imported: &Imported) -> Failure {
    so_far(Failure::usage(format!("line {line}: {wrong}"), "correct the line, and run the import again"), imported)
}

fn refused_line(line: u64, error: &str, imported: &Imported) -> Failure {
    so_far(Failure::Unserved { message: format!("line {line}: {error}"), hint: None, exit: Exit::Refused }, imported)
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
