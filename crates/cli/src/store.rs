//! The commands of either store, and bump on values. `writes` and `entries` have the longer ones.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use insidb_client::{Answer, Keyspace, Store, WriteOptions};
use serde::Serialize;
use text::duration;

use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;
use crate::{entries, transfer, writes};

/// What both stores do.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Print the value of a key
    Get {
        /// The key; behind `--` if it reads as an option
        #[arg(allow_hyphen_values = true)]
        key: String,
        /// Take what the node has at once, even if it is behind the leader by up to its lease of three seconds
        #[arg(long)]
        stale: bool,
        /// Write the value into this file, whatever bytes it has
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },

    /// Print the values of several keys, all as of one moment
    Mget(entries::Many),

    /// Set a key to a value
    Set {
        /// The key; behind `--` if it reads as an option
        #[arg(allow_hyphen_values = true)]
        key: String,
        /// The value; `-` reads it from standard input, byte for byte
        #[arg(allow_hyphen_values = true, required_unless_present = "file", conflicts_with = "file")]
        value: Option<String>,
        /// Take the value from this file, whatever bytes it has
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        #[command(flatten)]
        expiry: writes::Expiry,
        #[command(flatten)]
        condition: writes::Condition,
    },

    /// Give a key another time to live
    Touch {
        /// The key; behind `--` if it reads as an option
        #[arg(allow_hyphen_values = true)]
        key: String,
        /// How long it lives from now on, as 90s, 30m or 1h30m; `never`: for ever
        ttl: writes::Ttl,
        #[command(flatten)]
        condition: writes::Condition,
    },

    /// Set a key to a value if the key does not exist
    Setnx {
        /// The key; behind `--` if it reads as an option
        #[arg(allow_hyphen_values = true)]
        key: String,
        /// The value; `-` reads it from standard input, byte for byte
        #[arg(allow_hyphen_values = true)]
        value: String,
        /// How long the key lives, as 90s, 30m or 1h30m
        #[arg(long, value_name = "TIME", value_parser = duration::parse)]
        ttl: Option<Duration>,
    },

    /// Set a key to a new value if it has the old one
    Cas {
        /// The key; behind `--` if it reads as an option
        #[arg(allow_hyphen_values = true)]
        key: String,
        /// The value that it must have; `-` reads it from standard input
        #[arg(allow_hyphen_values = true)]
        old: String,
        /// The value that it shall have; `-` reads it from standard input
        #[arg(allow_hyphen_values = true)]
        new: String,
    },

    /// Delete a key, if it exists
    Delete {
        /// The key; behind `--` if it reads as an option
        #[arg(allow_hyphen_values = true)]
        key: String,
        #[command(flatten)]
        condition: writes::Condition,
    },

    /// Do several writes, all or none
    Batch(writes::Batch),

    /// Delete all keys that begin with a text
    Clear(writes::Clear),

    /// List keys in byte order, one a line
    Ls(List),

    /// Print all keys with what they hold, each as a line of JSON
    Export(transfer::Export),

    Import(transfer::Import),
}

/// What the durable store does.
#[derive(Subcommand)]
pub(crate) enum ValueCommand {
    #[command(flatten)]
    Common(Command),

    /// Add to the integer that a key holds, and print the sum
    ///
    /// A key that does not exist counts as 0, and a sum below 0 is stored as 0.
    Bump {
        /// The key; behind `--` if it reads as an option
        #[arg(allow_hyphen_values = true)]
        key: String,
        /// What to add
        #[arg(allow_negative_numbers = true, default_value_t = 1)]
        delta: i64,
    },
}

/// How many keys are listed when nobody says.
const KEYS_LISTED: u64 = 100;

#[derive(Args)]
pub(crate) struct List {
    /// What the keys begin with, behind `--` if it reads as an option; without it, all keys are listed
    #[arg(default_value = "", hide_default_value = true, allow_hyphen_values = true)]
    prefix: String,
    /// The most keys to list [default: 100]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Start behind this key
    #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
    after: Option<String>,
    /// List as many as there are
    #[arg(long, conflicts_with = "limit")]
    all: bool,
    /// Show sizes, revisions, and the time that is left too
    #[arg(long)]
    long: bool,
}

/// An answer as `--json` prints it.
#[derive(Serialize)]
pub(crate) struct Report<T> {
    #[serde(flatten)]
    payload: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cache_generation: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    staleness_ms: Option<u128>,
}

impl<T> From<Answer<T>> for Report<T> {
    fn from(answer: Answer<T>) -> Self {
        Self {
            revision: answer.revision,
            cache_generation: answer.cache_generation,
            staleness_ms: answer.staleness.map(|age| age.as_millis()),
            payload: answer.value,
        }
    }
}

/// The payload of get and bump: as in the HTTP API, `null` when there is none.
#[derive(Serialize)]
pub(crate) struct Data {
    data: Option<String>,
}

/// The payload of a write: whether it was done.
#[derive(Serialize)]
struct Done {
    done: bool,
}

pub(crate) async fn run_values(command: ValueCommand, session: &mut Session) -> Result<Exit, Failure> {
    let values = session.settings.client(&mut session.stdin)?.values();
    match command {
        ValueCommand::Common(command) => run(command, &values, session).await,
        ValueCommand::Bump { key, delta } => {
            let answer = values.bump(&key, delta).await?;
            if session.out.json {
                let answer = answer.map(|sum| Data { data: Some(sum.to_string()) });
                session.out.json(&Report::from(answer))?;
            } else {
                session.out.line(&answer.value.to_string())?;
            }
            Ok(Exit::Done)
        }
    }
}

pub(crate) async fn run_cache(command: Command, session: &mut Session) -> Result<Exit, Failure> {
    let cache = session.settings.client(&mut session.stdin)?.cache();
    run(command, &cache, session).await
}

async fn run<S: Keyspace>(command: Command, store: &Store<S>, session: &mut Session) -> Result<Exit, Failure> {
    let Session { stdin, out, .. } = session;
    match command {
        Command::Get { key, stale, out: file } => {
            let store = if stale { store.clone().stale() } else { store.clone() };
            match file {
                Some(file) => entries::save(&store, &key, &file, out).await,
                None => print_value(store.get(&key).await?, out),
            }
        }
        Command::Mget(many) => entries::print_many(many, store, out).await,
        Command::Set { key, value, file, expiry, condition } => {
            let options = condition.options(expiry.options());
            let answer = match (value, file) {
                (None, Some(file)) => store.set_with(&key, writes::read(&file)?, options).await?,
                (value, _) if options == WriteOptions::new() => {
                    store.set(&key, &stdin.value(value.unwrap_or_default())?).await?.map(|()| true)
                }
                (value, _) => store.set_with(&key, stdin.value(value.unwrap_or_default())?, options).await?,
            };
            print_done(answer, "the key is not what the condition asks for; nothing was changed", out)
        }
        Command::Touch { key, ttl, condition } => {
            let answer = store.touch(&key, ttl.0, condition.options(WriteOptions::new())).await?;
            print_done(answer, "there is no such key, or it is not what the condition asks for", out)
        }
        Command::Batch(batch) => writes::run_batch(batch, store, stdin, out).await,
        Command::Clear(clear) => writes::run_clear(clear, store, out).await,
        Command::Setnx { key, value, ttl } => {
            let value = stdin.value(value)?;
            let answer = match ttl {
                Some(ttl) => store.setnx_with(&key, value, WriteOptions::new().ttl(ttl)).await?,
                None => store.setnx(&key, &value).await?,
            };
            print_done(answer, "the key exists; nothing was changed", out)
        }
        Command::Cas { key, old, new } => {
            let (old, new) = (stdin.value(old)?, stdin.value(new)?);
            let answer = store.cas(&key, &old, &new).await?;
            print_done(answer, "the key has another value, or none; nothing was changed", out)
        }
        Command::Delete { key, condition } => {
            let answer = match condition.options(WriteOptions::new()) {
                options if options == WriteOptions::new() => store.delete(&key).await?.map(|()| true),
                options => store.delete_with(&key, options).await?,
            };
            print_done(answer, "the key is not what the condition asks for; nothing was changed", out)
        }
        Command::Ls(list) if list.long => {
            let List { prefix, limit, after, all, .. } = list;
            let entries_max = if all { u64::MAX } else { limit.unwrap_or(KEYS_LISTED) };
            entries::list(store, entries::Listing { prefix, after, entries_max }, out).await
        }
        Command::Ls(list) => print_keys(list, store, out).await,
        Command::Export(export) => transfer::export(export, store, out).await,
        Command::Import(import) => transfer::import(import, store, out).await,
    }
}

fn print_value(answer: Answer<Option<String>>, out: &mut Output) -> Result<Exit, Failure> {
    let exit = if answer.value.is_some() { Exit::Done } else { Exit::Negative };
    if out.json {
        out.json(&Report::from(answer.map(|data| Data { data })))?;
    } else {
        match answer.value {
            Some(value) => out.value(&value)?,
            None => out.remark("no such key")?,
        }
    }
    Ok(exit)
}

pub(crate) fn print_done(answer: Answer<bool>, otherwise: &str, out: &mut Output) -> Result<Exit, Failure> {
    let exit = if answer.value { Exit::Done } else { Exit::Negative };
    if out.json {
        out.json(&Report::from(answer.map(|done| Done { done })))?;
    } else if !answer.value {
        out.remark(otherwise)?;
    }
    Ok(exit)
}

/// Prints page by page, so that memory holds one page however many there are. Each is handed over before the next is asked
/// for, which may take a while.
async fn print_keys<S: Keyspace>(list: List, store: &Store<S>, out: &mut Output) -> Result<Exit, Failure> {
    let keys_max = if list.all { u64::MAX } else { list.limit.unwrap_or(KEYS_LISTED) };
    let mut cursor = store.keys(&list.prefix).page_keys(keys_max);
    if let Some(key) = list.after {
        cursor = cursor.after(key);
    }
    let mut printed = 0;
    while printed < keys_max
        && let page = cursor.next_page().await?
        && !page.is_empty()
    {
        for key in page.iter().take(usize::try_from(keys_max - printed).unwrap_or(usize::MAX)) {
            match (out.json, printed) {
                (false, _) => out.key(key)?,
                (true, 0) => out.json_part("[", key)?,
                (true, _) => out.json_part(",", key)?,
            }
            printed += 1;
        }
        out.flush()?;
    }
    match (out.json, printed) {
        (true, 0) => out.line("[]")?,
        (true, _) => out.line("]")?,
        (false, _) => {}
    }
    if printed == keys_max {
        let remark = "there may be more: --after the last key, or --all";
        // Whoever asked for so many knows it, and others must not take these for all.
        if list.limit.is_some() { out.terminal_remark(remark)? } else { out.notice(remark)? }
    }
    Ok(Exit::Done)
}
