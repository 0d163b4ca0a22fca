//! The commands of either store, and bump on values. `writes` and `entries` have the longer ones.

use std::path::PathBuf;
use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::{Args, Subcommand};
use insidb_client::{Answer, Client, Code, Entry, Keyspace, Store, Value, WriteOptions, many::Iterate};
use serde_json::json;
use text::duration;

use crate::failure::{Exit, Failure};
use crate::output::{Output, Report};
use crate::session::Session;
use crate::{entries, watch, writes};

/// The commands that both stores have.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Print the value of a key
    Get {
        /// The key
        #[arg(allow_hyphen_values = true)]
        key: String,
        /// Read the node's own copy without asking the leader. It may be up to three seconds old
        #[arg(long)]
        stale: bool,
        /// Write the value to this file
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },

    /// Print the values of several keys from one consistent snapshot
    Mget(entries::Many),

    /// Set a key to a value
    Set {
        /// The key
        #[arg(allow_hyphen_values = true)]
        key: String,
        /// The value; `-` reads any bytes from standard input, including a final newline
        #[arg(allow_hyphen_values = true, required_unless_present = "file", conflicts_with = "file")]
        value: Option<String>,
        /// Read the value from this file
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        #[command(flatten)]
        expiry: writes::Expiry,
        #[command(flatten)]
        condition: writes::Condition,
    },

    /// Change a key's time to live
    Touch {
        /// The key
        #[arg(allow_hyphen_values = true)]
        key: String,
        /// The new time to live, such as 90s or 1h30m; `never` removes the expiry
        ttl: writes::Ttl,
        #[command(flatten)]
        condition: writes::Condition,
    },

    /// Set a key to a value if the key does not exist
    Setnx {
        /// The key
        #[arg(allow_hyphen_values = true)]
        key: String,
        /// The value; `-` reads any bytes from standard input, including a final newline
        #[arg(allow_hyphen_values = true)]
        value: String,
        /// The time to live, such as 90s or 1h30m [default: no expiry]
        #[arg(long, value_name = "TIME", value_parser = duration::parse)]
        ttl: Option<Duration>,
    },

    /// Compare and swap: set a key only if it has the expected value
    Cas {
        /// The key
        #[arg(allow_hyphen_values = true)]
        key: String,
        /// The expected value; `-` reads it from standard input
        #[arg(allow_hyphen_values = true)]
        old: String,
        /// The new value; `-` reads it from standard input
        #[arg(allow_hyphen_values = true)]
        new: String,
    },

    /// Delete a key, if it exists
    Delete {
        /// The key
        #[arg(allow_hyphen_values = true)]
        key: String,
        #[command(flatten)]
        condition: writes::Condition,
    },

    /// Apply several writes atomically
    Batch(writes::Batch),

    /// Delete all keys that begin with a prefix
    Clear(writes::Clear),

    /// List keys in byte order, one per line
    Ls(List),

    Watch(watch::Command),

    /// Print keys with their values or members and their expiries, as JSON lines or CSV
    ///
    /// It takes all databases, unless --database or `cache` names one. If it fails, its output ends with a line that imports refuse.
    Export(transfer::Export),

    Import(transfer::Import),
}

/// The commands of the Value Store.
#[derive(Subcommand)]
pub(crate) enum ValueCommand {
    #[command(flatten)]
    Common(Command),

    /// Add to the integer that a key holds, and print the sum
    ///
    /// A key that does not exist counts as 0, and a sum below 0 is stored as 0.
    Bump {
        /// The key
        #[arg(allow_hyphen_values = true)]
        key: String,
        /// The amount to add; it may be negative
        #[arg(allow_negative_numbers = true, default_value_t = 1)]
        delta: i64,
        /// The time to live of a new key, such as 90s or 1h30m. An existing key keeps its expiry
        #[arg(long, value_name = "TIME", value_parser = duration::parse)]
        ttl: Option<Duration>,
    },
}

/// The default of `--limit`.
const KEYS_LISTED: u64 = 100;

#[derive(Args)]
pub(crate) struct List {
    /// List only keys that begin with this text. It is not a pattern: `*` matches itself
    #[arg(default_value = "", hide_default_value = true, allow_hyphen_values = true)]
    prefix: String,
    /// The maximum number of keys [default: 100]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Start after this key
    #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
    after: Option<String>,
    /// List all keys, without a limit
    #[arg(long, conflicts_with = "limit")]
    all: bool,
    /// Also show each key's size, revision and remaining time to live
    #[arg(long)]
    long: bool,
}

impl List {
    fn keys_max(&self) -> u64 {
        if self.all { u64::MAX } else { self.limit.unwrap_or(KEYS_LISTED) }
    }
}

pub(crate) async fn run_values(command: ValueCommand, session: &mut Session) -> Result<Exit, Failure> {
    let is_export = matches!(command, ValueCommand::Common(Command::Export(_)));
    let client = session.settings.client_builder(&mut session.stdin)?.no_touch(is_export).build()?;
    let values = client.values();
    match (command, session.settings.database) {
        (ValueCommand::Common(command), Some(number)) => {
            run(command, (&client, &client.database(number)), session).await
        }
        (ValueCommand::Common(command), None) => run(command, (&client, &values), session).await,
        (ValueCommand::Bump { .. }, Some(_)) => {
            Err(Failure::usage("bump takes no --database", "use `insic --database N redis INCRBY`"))
        }
        (ValueCommand::Bump { key, delta, ttl }, None) => {
            let answer = match ttl {
                Some(_) => values.bump_with(&key, delta, writes::expiring(ttl)).await?,
                None => values.bump(&key, delta).await?.map(Some),
            };
            let answer = answer.map(|sum| sum.map(|sum| sum.to_string()));
            if session.out.json {
                session.out.json(&Report::from(answer.map(|data| json!({ "data": data }))))?;
            } else if let Some(sum) = &answer.value {
                session.out.line(sum)?;
            }
            Ok(Exit::Done)
        }
    }
}

pub(crate) async fn run_cache(command: Command, session: &mut Session) -> Result<Exit, Failure> {
    let is_export = matches!(command, Command::Export(_));
    let client = session.settings.client_builder(&mut session.stdin)?.no_touch(is_export).build()?;
    run(command, (&client, &client.cache()), session).await
}

/// A write of text without options uses the SDK's plain method, which every release of the server supports.
async fn run<S: Keyspace>(
    command: Command,
    (client, store): (&Client, &Store<S>),
    session: &mut Session,
) -> Result<Exit, Failure> {
    let Session { stdin, out, .. } = session;
    match command {
        Command::Get { key, stale, out: file } => {
            let store = if stale { store.clone().stale() } else { store.clone() };
            match file {
                Some(file) => entries::save(&store, &key, &file, out).await,
                None => print_value(&store, &key, out).await,
            }
        }
        Command::Mget(many) => entries::print_many(many, store, out).await,
        Command::Set { key, value, file, expiry, condition } => {
            let options = condition.options(expiry.options());
            let value = match file {
                Some(file) => writes::read(&file)?.into(),
                None => stdin.value(value.expect("required without --file"))?,
            };
            let answer = match value {
                Value::Text(text) if options == WriteOptions::new() => store.set(&key, &text).await?.map(|()| true),
                value => store.set_with(&key, value, options).await?,
            };
            print_done(answer, "the condition does not hold; nothing was changed", out)
        }
        Command::Touch { key, ttl, condition } => {
            let answer = store.touch(&key, ttl.0, condition.options(WriteOptions::new())).await?;
            print_done(answer, "there is no such key, or the condition does not hold", out)
        }
        Command::Batch(batch) => writes::run_batch(batch, store, stdin, out).await,
        Command::Clear(clear) => writes::run_clear(clear, store, out).await,
        Command::Setnx { key, value, ttl } => {
            let answer = match (stdin.value(value)?, ttl) {
                (Value::Text(text), None) => store.setnx(&key, &text).await?,
                (value, ttl) => store.setnx_with(&key, value, writes::expiring(ttl)).await?,
            };
            print_done(answer, "the key exists; nothing was changed", out)
        }
        Command::Cas { key, old, new } => {
            let answer = match (stdin.value(old)?, stdin.value(new)?) {
                (Value::Text(old), Value::Text(new)) => store.cas(&key, &old, &new).await?,
                (old, new) => store.cas_with(&key, old, new, WriteOptions::new()).await?,
            };
            print_done(answer, "the key has another value, or none; nothing was changed", out)
        }
        Command::Delete { key, condition } => {
            let answer = match condition.options(WriteOptions::new()) {
                options if options == WriteOptions::new() => store.delete(&key).await?.map(|()| true),
                options => store.delete_with(&key, options).await?,
            };
            print_done(answer, "the condition does not hold; nothing was changed", out)
        }
        Command::Ls(list) if list.long => {
            let (mut request, keys_max) = (Iterate::default(), list.keys_max());
            (request.prefix, request.after) = (Some(list.prefix), list.after);
            entries::list(store, request, keys_max, out).await
        }
        Command::Ls(list) => print_keys(list, store, out).await,
        Command::Watch(watch) => watch::run(watch, store, out).await,
        Command::Export(export) => transfer::export(export, (client, store), out).await,
        Command::Import(command) => transfer::import(command, (client, store), out).await,
    }
}

async fn print_value<S: Keyspace>(store: &Store<S>, key: &str, out: &mut Output) -> Result<Exit, Failure> {
    match store.get(key).await {
        Err(error) if error.code() == Some(Code::NotText) => print_bytes(store.entry(key).await?, out),
        answer => print_text(answer?, out),
    }
}

fn print_text(answer: Answer<Option<String>>, out: &mut Output) -> Result<Exit, Failure> {
    let exit = if answer.value.is_some() { Exit::Done } else { Exit::Negative };
    if out.json {
        out.json(&Report::from(answer.map(|data| json!({ "data": data }))))?;
    } else if let Some(value) = answer.value {
        out.value(&value)?;
    } else {
        out.remark("no such key")?;
    }
    Ok(exit)
}

/// Prints a value that is not UTF-8 text.
fn print_bytes(answer: Answer<Option<Entry>>, out: &mut Output) -> Result<Exit, Failure> {
    let Some(entry) = &answer.value else { return print_text(answer.map(|_| None), out) };
    if out.json {
        let data = json!({ "data_base64": STANDARD.encode(&entry.value) });
        out.json(&Report { revision: Some(entry.revision), ..Report::from(answer.map(|_| data)) })?;
    } else if out.is_terminal {
        let message = format!("the value is {} bytes of binary data", entry.value.len());
        return Err(Failure::usage(message, "save it with --out FILE, or pipe it into a program"));
    } else {
        out.bytes(&entry.value)?;
    }
    Ok(Exit::Done)
}

pub(crate) fn print_done(answer: Answer<bool>, otherwise: &str, out: &mut Output) -> Result<Exit, Failure> {
    let exit = if answer.value { Exit::Done } else { Exit::Negative };
    if out.json {
        out.json(&Report::from(answer.map(|done| json!({ "done": done }))))?;
    } else if !answer.value {
        out.remark(otherwise)?;
    }
    Ok(exit)
}

/// Prints page by page, so that memory holds one page however many there are. Each page is flushed before the next is
/// requested, which may take a while.
async fn print_keys<S: Keyspace>(list: List, store: &Store<S>, out: &mut Output) -> Result<Exit, Failure> {
    let keys_max = list.keys_max();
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
        // A script that gave no --limit must learn that the list is incomplete.
        if list.limit.is_some() { out.terminal_remark(remark)? } else { out.notice(remark)? }
    }
    Ok(Exit::Done)
}
