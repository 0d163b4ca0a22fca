//! What may be said with a write, batches, and clear.

use std::io::{BufRead, IsTerminal};
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use insidb_client::request::Object;
use insidb_client::{BatchWrite, Keyspace, Store, WriteOptions};
use serde::Serialize;
use serde_path_to_error::Segment;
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

/// Reads a list of writes, the body of the HTTP API, or one write on each line. Unknown and repeated fields are refused.
fn parse(text: &str) -> Result<Vec<BatchWrite>, Failure> {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        writes: Vec<Object<BatchWrite>>,
    }
    let hint = "each write is an object: {\"op\":\"set\",\"key\":\"a\",\"value\":\"1\"}";
    let refused = |index: Option<usize>, error: &serde_json::Error| {
        let place = index.map_or("the batch".to_owned(), |index| format!("write {}", index + 1));
        Failure::usage(format!("{place}: {error}"), hint)
    };
    let located = |error: serde_path_to_error::Error<serde_json::Error>| {
        let index =
            error.path().iter().find_map(|step| if let Segment::Seq { index } = step { Some(*index) } else { None });
        refused(index, error.inner())
    };
    let json = || serde_json::Deserializer::from_str(text);
    // This pass only finds the form: a `Value` keeps the last of two fields with the same name.
    let documents = json().into_iter().collect::<Result<Vec<serde_json::Value>, _>>();
    let documents = documents.map_err(|error| Failure::usage(format!("the writes are no JSON: {error}"), hint))?;
    let writes: Vec<Object<BatchWrite>> = match &documents[..] {
        [list] if list.is_array() => serde_path_to_error::deserialize(&mut json()).map_err(located)?,
        [body] if body.get("writes").is_some() => {
            serde_path_to_error::deserialize::<_, Body>(&mut json()).map_err(located)?.writes
        }
        _ => {
            let writes = json().into_iter().enumerate();
            writes
                .map(|(index, write)| write.map_err(|error| refused(Some(index), &error)))
                .collect::<Result<_, _>>()?
        }
    };
    Ok(writes.into_iter().map(|Object(write)| write).collect())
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

    #[test]
    fn no_part_of_a_batch_is_dropped() {
        for (text, expected) in [
            (r#"{"writes":[{"op":"delete","key":"a"}],"if_revision":3}"#, "the batch: unknown field `if_revision`"),
            (r#"{"writes":[{"op":"delete","key":"a"}],"writes":[]}"#, "the batch: duplicate field `writes`"),
            (r#"[{"op":"delete","key":"a","key":"b"}]"#, "write 1: duplicate field `key`"),
            (r#"{"op":"check"} {"if_value":"a","if_value":"b"}"#, "write 2: duplicate field `if_value`"),
            (r#"[["delete","a"]]"#, "write 1: invalid type: sequence"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
