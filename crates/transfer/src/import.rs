//! `insic import`: copies keys from a file or from a Redis server into a store.
//!
//! 1. The source yields records: [`crate::records`] for files, and [`redis`] for a server.
//! 2. The [`Importer`] checks them, joins the records of one collection, and gathers small keys into groups.
//! 3. [`writes`] sends a group or a step of a large collection. A dry run makes a [`forecast`] instead.
//! 4. The [`tally`] counts every key as set, expired or left out.
//!
//! [`crate::routes`] says which database goes where, and [`follow`] keeps a copy equal to a server that takes writes. Its
//! [`guard`] ends it when another client writes to the copy.
//!
//! An import that ends with exit code 0 and no warning has copied everything as it was.

mod follow;
mod forecast;
mod guard;
mod importer;
mod options;
mod plain;
mod redis;
mod tally;
mod writes;

use std::{
    cell::Cell,
    fs::File,
    io::{self, BufReader, Read, stdin},
    rc::Rc,
    time::Duration,
};

use clap::Args;
use insidb_client::{Client, Keyspace, Store};
use terminal::failure::{Exit, Failure};
use terminal::output::Output;

use self::{
    importer::Importer,
    options::Options,
    redis::{Origin, Source},
};
use crate::records::{Format, Records};
use crate::remote::{Address, Side, SourceTls, Tls};
use crate::routes::{Layout, Route, refuse_choice};

const ABOUT: &str = "Import keys from a file, or from a running Redis or Valkey";
const LONG_ABOUT: &str = "\
Import keys from a file, or from a running Redis or Valkey

A file's format is recognized by its content: JSON lines or CSV as `insic export` prints them, any CSV file with the
columns `key` and `value`, or the output of `etcdctl get -w json` or `consul kv export`. From Redis, all strings, hashes,
sets, sorted sets, lists and streams are read with their times to live. The password may be in REDISCLI_AUTH.

Existing keys are overwritten and counted, and other keys are kept without --replace. An import that broke off can be run
again. The exit code is 1 if keys that have not expired were left out, if a dry run finds the quota too small, or if
--follow ends while the sides differ. Exit code 0 without a warning means that everything arrived as it was.";

/// The arguments of `insic import`.
#[derive(Args)]
#[command(about = ABOUT, long_about = LONG_ABOUT)]
pub struct Import {
    /// A file, `-` for standard input, or a URL such as redis://host:6379/0; rediss:// uses TLS
    #[arg(value_name = "FILE|URL")]
    source: String,
    /// The file's format, if it is not recognized
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// From Redis: only keys that match this pattern of SCAN
    #[arg(long = "match", value_name = "PATTERN", allow_hyphen_values = true)]
    pattern: Option<String>,
    /// From Redis: all its databases, each into the API key's database of the same number
    #[arg(long)]
    all_databases: bool,
    /// With --follow: end once the source has taken no write for this long, such as 5s [default: only at Ctrl-C]
    #[arg(long, value_name = "TIME", requires = "follow", value_parser = text::duration::parse)]
    until_quiet: Option<Duration>,
    #[command(flatten)]
    tls: SourceTls,
    #[command(flatten)]
    options: Options,
}

/// Copies the source into `store`, or into all databases of `client`, and prints the counts.
///
/// # Errors
/// If either side fails or refuses. The keys that were imported by then stay, each of them whole.
pub async fn import<S: Keyspace>(
    import: Import,
    (client, store): (&Client, &Store<S>),
    out: &mut Output,
) -> Result<Exit, Failure> {
    let Import { source, format, pattern, all_databases, until_quiet, tls, mut options } = import;
    let (tls, is_url) = (Tls::from(tls), source.contains(":/") && !std::path::Path::new(&source).exists());
    let is_for_redis = pattern.is_some() || tls.is_given() || all_databases || options.replace || options.follow;
    if if is_url { format.is_some() } else { is_for_redis } {
        let message = "--format is for files, and --match and the --source options are for Redis, as are --all-databases, --replace and --follow";
        return Err(Failure::usage(
            message,
            "to import from a server, give its URL: insic import redis://127.0.0.1:6379/0",
        ));
    }
    if options.dry_run {
        options.writable = client.rights().await?.rights.write;
    }
    if !is_url {
        let mut importer = Importer::new(store, options, out);
        let read = read_file(&source, format, &mut importer).await;
        return importer.finish(read).await;
    }
    let address = Address::parse(&source, Side::Source)?;
    let (origin, layout) = (Origin { address, tls, pattern, all_databases }, Layout::of(client, all_databases).await?);
    if all_databases {
        refuse_choice(store, &origin.address)?;
        Box::pin(read_server(&origin, &layout.all(client), options, until_quiet, out)).await
    } else {
        let route = layout.one(origin.address.database.unwrap_or(0), store);
        Box::pin(read_server(&origin, &[route], options, until_quiet, out)).await
    }
}

async fn read_server<S: Keyspace>(
    origin: &Origin,
    routes: &[Route<S>],
    options: Options,
    until_quiet: Option<Duration>,
    out: &mut Output,
) -> Result<Exit, Failure> {
    if options.follow
        && let Some(refusal) = plain::script_refusal(&routes[0].store).await?
    {
        let message =
            format!("--follow needs scripts to protect other clients' writes, so nothing was imported: {refusal}");
        let hint =
            "have an admin run `insic limits set NAME --scripts true`, or stop the writers and import without --follow";
        return Err(Failure::refused(message, hint));
    }
    let mut importer = Importer::new(&routes[0].store, options, out);
    let read = async {
        let mut source = Source::open(origin, routes, &mut importer).await?;
        if !source.importer.options.follow {
            return source.copy_all().await;
        }
        source.importer.warn_of_root().await?;
        follow::run(source, until_quiet).await
    };
    let read = read.await;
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
