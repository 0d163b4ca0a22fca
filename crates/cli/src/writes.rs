//! What may be said with a write, batches, and clear.

use std::io::{BufRead, IsTerminal};
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use insidb_client::{BatchWrite, Keyspace, Store, WriteOptions};
use serde::Serialize;
use text::duration;

use crate::failure::{Exit, Failure};
use crate::input::Stdin;
use crate::output::Output;
use crate::store::Report;

/// When a written key expires.
#[derive(Args)]
pub(crate) struct Expiry {
    /// How long the key lives, as 90s, 30m or 1h30m; without it, for ever
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    ttl: Option<Duration>,
    /// Leave the key the time that it has
    #[arg(long, conflicts_with = "ttl")]
    keep_ttl: bool,
}

impl Expiry {
    pub(crate) fn options(&self) -> WriteOptions {
        match (self.ttl, self.keep_ttl) {
            (Some(ttl), _) => WriteOptions::new().ttl(ttl),
            (None, true) => WriteOptions::new().keep_ttl(),
            (None, false) => WriteOptions::new(),
        }
    }
}

/// What must hold for a write.
#[derive(Args)]
pub(crate) struct Condition {
    /// Only if the key was last written at this revision; 0: only if it does not exist
    #[arg(long, value_name = "N")]
    if_revision: Option<u64>,
    /// Only if the key has this value
    #[arg(long, value_name = "VALUE", conflicts_with = "if_revision", allow_hyphen_values = true)]
    if_value: Option<String>,
}

impl Condition {
    pub(crate) fn options(self, options: WriteOptions) -> WriteOptions {
        match (self.if_revision, self.if_value) {
            (Some(revision), _) => options.if_revision(revision),
            (None, Some(value)) => options.if_value(value),
            (None, None) => options,
        }
    }
}

/// A time to live, or `never` an end.
#[derive(Clone, Copy)]
pub(crate) struct Ttl(pub(crate) Option<Duration>);

impl FromStr for Ttl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "never" { Ok(Self(None)) } else { duration::parse(text).map(|ttl| Self(Some(ttl))) }
    }
}

/// A file as it is.
pub(crate) fn read(file: &Path) -> Result<Vec<u8>, Failure> {
    std::fs::read(file)
        .map_err(|error| Failure::usage(format!("cannot read {}: {error}", file.display()), "check --file"))
}

#[derive(Args)]
pub(crate) struct Batch {
    /// The file with the writes as JSON, in a list or one a line: {"op":"set","key":"a","value":"1"}; `-` reads standard input
    #[arg(value_name = "FILE")]
    file: String,
}

/// A batch that was done, or the write that was refused.
#[derive(Serialize)]
struct BatchReport {
    done: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    refused_write: Option<usize>,
}

pub(crate) async fn run_batch<S: Keyspace>(
    batch: Batch,
    store: &Store<S>,
    stdin: &mut Stdin,
    out: &mut Output,
) -> Result<Exit, Failure> {
    let text = if batch.file == "-" {
        stdin.text()?
    } else {
        text::file::read(Path::new(&batch.file))
            .map_err(|error| Failure::usage(format!("{}: {error}", batch.file), "name a file of JSON"))?
    };
    let answer = store.batch(&parse(&text)?.into_iter().collect()).await?;
    let refused = answer.value.as_ref().err().map(|unmet| unmet.write);
    if out.json {
        out.json(&Report::from(answer.map(|_| BatchReport { done: refused.is_none(), refused_write: refused })))?;
    } else if let Some(write) = refused {
        out.remark(&format!("the condition of write {} does not hold; nothing was changed", write + 1))?;
    }
    Ok(if refused.is_none() { Exit::Done } else { Exit::Negative })
}

/// A list of writes, the body of the HTTP API, or a write a line.
fn parse(text: &str) -> Result<Vec<BatchWrite>, Failure> {
    #[derive(serde::Deserialize)]
    #[serde(untagged)]
    enum Whole {
        List(Vec<serde_json::Value>),
        Body { writes: Vec<serde_json::Value> },
    }
    let hint = "each write is an object: {\"op\":\"set\",\"key\":\"a\",\"value\":\"1\"}";
    let writes = match serde_json::from_str(text) {
        Ok(Whole::List(writes) | Whole::Body { writes }) => writes,
        Err(_) => serde_json::Deserializer::from_str(text)
            .into_iter()
            .collect::<Result<_, _>>()
            .map_err(|error| Failure::usage(format!("the writes are no JSON: {error}"), hint))?,
    };
    let writes = (1..).zip(writes).map(|(place, write)| {
        serde_json::from_value(write).map_err(|error| Failure::usage(format!("write {place}: {error}"), hint))
    });
    writes.collect()
}

#[derive(Args)]
pub(crate) struct Clear {
    /// What the keys begin with
    #[arg(allow_hyphen_values = true, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    prefix: String,
    /// Do not ask first
    #[arg(long, short)]
    yes: bool,
}

#[derive(Serialize)]
struct Cleared {
    deleted: u64,
}

pub(crate) async fn run_clear<S: Keyspace>(clear: Clear, store: &Store<S>, out: &mut Output) -> Result<Exit, Failure> {
    if !clear.yes && std::io::stdin().is_terminal() {
        out.remark(&format!("Delete all keys that begin with {}? Type yes:", clear.prefix))?;
        let mut answer = String::new();
        std::io::stdin().lock().read_line(&mut answer)?;
        if answer.trim() != "yes" {
            out.remark("nothing was deleted")?;
            return Ok(Exit::Negative);
        }
    }
    let deleted = store.clear(&clear.prefix).await?;
    if out.json {
        out.json(&Cleared { deleted })?
    } else {
        out.line(&format!("{deleted} deleted"))?
    }
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn writes_come_in_three_forms() {
        let write = r#"{"op":"set","key":"a","value":"1"}"#;
        let one = parse(&format!("[{write}]")).unwrap();
        assert_eq!(one[0].key.as_deref(), Some("a"));
        assert_eq!(parse(&format!("{{\"writes\":[{write}]}}")).unwrap(), one);
        assert_eq!(parse(&format!("{write}\r\n{write}\r\n")).unwrap(), [&one[..], &one].concat());
        let refused = |text: &str| parse(text).unwrap_err().to_string();
        assert!(refused("[").contains("no JSON"));
        assert!(refused(&format!("[{write},{{\"op\":\"set\",\"ttl\":5}}]")).contains("write 2: unknown field `ttl`"));
    }
}
