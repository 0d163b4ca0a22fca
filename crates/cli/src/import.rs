//! `insic import`: copies keys from a file or from a Redis server into a store.
//!
//! 1. The source yields records: [`crate::records`] for files, and [`redis`] for a server.
//! 2. The [`Importer`] checks them, joins the records of one collection, and gathers small keys into groups.
//! 3. [`writes`] sends a group or a step of a large collection. A dry run makes a [`forecast`] instead.
//! 4. The [`tally`] counts every key as set, expired or left out.
//!
//! An import that ends with exit code 0 and no warning has copied everything as it was.

mod entry;
mod forecast;
mod importer;
mod info;
mod redis;
mod stream;
mod tally;
mod writes;

use std::{
    cell::Cell,
    fs::File,
    io::{self, BufReader, Read, stdin},
    rc::Rc,
};

use clap::Args;
use insidb_client::{Keyspace, Store};

use self::importer::Importer;
use crate::failure::{Exit, Failure};
use crate::records::{Format, Records};
use crate::session::Session;

const ABOUT: &str = "Import keys from a file, or from a running Redis or Valkey";
const LONG_ABOUT: &str = "\
Import keys from a file, or from a running Redis or Valkey

A file's format is recognized by its content: JSON lines or CSV as `insic export` prints them, any CSV file with the
columns `key` and `value`, or the output of `etcdctl get -w json` or `consul kv export`. From Redis, all strings, hashes,
sets, sorted sets, lists and streams are read with their times to live. The password may be in REDISCLI_AUTH.

Existing keys are overwritten and counted, and other keys are kept. An import that broke off can be run again. The exit
code is 1 if keys that have not expired were left out, or if a dry run finds the quota too small. Exit code 0 without a
warning means that everything arrived as it was.";

#[derive(Args)]
#[command(about = ABOUT, long_about = LONG_ABOUT)]
pub(crate) struct Import {
    /// A file, `-` for standard input, or a URL such as redis://host:6379/0; rediss:// uses TLS
    #[arg(value_name = "FILE|URL")]
    source: String,
    /// The file's format, if it is not recognized
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// From Redis: only keys that match this pattern of SCAN
    #[arg(long = "match", value_name = "PATTERN", allow_hyphen_values = true)]
    pattern: Option<String>,
    #[command(flatten)]
    tls: redis::Tls,
    #[command(flatten)]
    options: Options,
}

#[derive(Args)]
struct Options {
    /// Put this text before each key
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true, allow_hyphen_values = true)]
    prefix: String,
    /// Leave keys alone that exist
    #[arg(long)]
    only_missing: bool,
    /// Write nothing: count keys and bytes, and say whether the quota suffices
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run<S: Keyspace>(import: Import, store: &Store<S>, session: &mut Session) -> Result<Exit, Failure> {
    let Import { source, format, pattern, tls, options } = import;
    let is_url = source.contains(":/") && !std::path::Path::new(&source).exists();
    if (is_url && format.is_some()) || (!is_url && (pattern.is_some() || tls.is_given())) {
        let hint = "to import from a server, give its URL: insic import redis://127.0.0.1:6379/0";
        return Err(Failure::usage("--format is for files, and --match and the --source options are for Redis", hint));
    }
    let mut importer = Importer::new(store, options, &mut session.out);
    let read = if is_url {
        redis::read(&source, pattern, &tls, &mut importer).await
    } else {
        read_file(&source, format, &mut importer).await
    };
    importer.finish(read).await
}

async fn read_file<S: Keyspace>(
    path: &str,
    format: Option<Format>,
    importer: &mut Importer<'_, S>,
) -> Result<(), Failure> {
    let (file, size): (Box<dyn Read>, _) = if path == "-" {
        (Box::new(stdin()), None)
    } else {
        let file = File::open(path);
        let file = file.map_err(|error| Failure::usage(format!("cannot read {path}: {error}"), "check the path"))?;
        let size = file.metadata().ok().map(|metadata| metadata.len()).filter(|bytes| *bytes > 0);
        (Box::new(file), size)
    };
    let bytes = Rc::default();
    let mut records = Records::open(Box::new(BufReader::new(Counted { file, bytes: Rc::clone(&bytes) })), format)?;
    let read = async {
        while let Some((number, record)) = records.read()? {
            importer.share = size.map(|size| (bytes.get(), size));
            importer.add(Some((records.unit(), number)), record).await?;
        }
        Ok::<_, Failure>(())
    };
    let read = read.await;
    if bytes.get() == 0 {
        importer.warn("the input is empty. If it comes from a pipe, check the command before it")?;
    }
    // After an error, the warnings still apply to the keys that were imported before it.
    records.warnings().iter().try_for_each(|warning| importer.warn(warning))?;
    read
}

/// Counts the bytes that are read, for the progress bar.
struct Counted {
    file: Box<dyn Read>,
    bytes: Rc<Cell<u64>>,
}

impl Read for Counted {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read(buffer).inspect(|read| self.bytes.update(|bytes| bytes + *read as u64))
    }
}
