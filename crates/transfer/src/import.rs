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
//! An import that ends with exit code 0 has left out nothing that its source has, unless it was asked to.

mod file;
mod follow;
mod forecast;
mod guard;
mod importer;
mod options;
mod plain;
mod redis;
mod tally;
mod writes;

use std::time::Duration;

use clap::Args;
use insidb_client::{Client, Keyspace, Store};
use terminal::failure::{Exit, Failure};
use terminal::output::Output;

use self::{
    importer::Importer,
    options::Options,
    redis::{Origin, Source},
};
use crate::records::Format;
use crate::remote::{Address, Side, SourceTls, Tls};
use crate::routes::{Layout, Route, takes_all};

const ABOUT: &str = "Import keys from a file, or from a running Redis or Valkey";
const LONG_ABOUT: &str = "\
Import keys from a file, or from a running Redis or Valkey

A file's format is recognized by its content: JSON lines or CSV as `insic export` prints them, a JSON array of such
objects, any CSV file with the columns `key` and `value`, or the output of `etcdctl get -w json` or `consul kv export`. From
Redis, all strings, hashes, sets, sorted sets, lists and streams are read with their times to live. The password may be in
REDISCLI_AUTH. Each database goes into that of the same number, unless the URL, --database or `cache` names one.

Existing keys are overwritten and counted, and other keys are kept without --replace. An import that broke off can be run
again. The exit code is 1 if anything was left out unasked, if a dry run finds the quota too small, or if
--follow ends while the sides differ. Exit code 0 means that everything arrived.";

/// The arguments of `insic import`.
#[derive(Args)]
#[command(about = ABOUT, long_about = LONG_ABOUT)]
pub struct Import {
    /// A file, `-` for standard input, or a URL such as redis://host:6379; rediss:// uses TLS
    #[arg(value_name = "FILE|URL")]
    source: String,
    /// The file's format, if it is not recognized
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// From Redis: only keys that match this pattern of SCAN
    #[arg(long = "match", value_name = "PATTERN", allow_hyphen_values = true)]
    pattern: Option<String>,
    /// From Redis: let --replace remove keys from all databases, and not only from database 0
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
        return Box::pin(file::import((&source, format), (client, store), options, out)).await;
    }
    let address = Address::parse(&source, Side::Source)?;
    let takes_all = takes_all(store, &address, all_databases)?;
    let layout = Layout::of(client, takes_all).await?;
    let routes = if takes_all { layout.all(store) } else { vec![layout.one(address.database.unwrap_or(0), store)] };
    let origin = Origin { address, tls, pattern, takes_all, replaces_all: all_databases || !takes_all };
    Box::pin(read_server(&origin, &routes, options, until_quiet, out)).await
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
