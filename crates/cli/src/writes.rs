//! The options of writes, `insic batch` and `insic clear`.

use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use insidb_client::request::Object;
use insidb_client::{BatchWrite, Keyspace, Store, WriteOptions};
use serde::Serialize;
use serde_path_to_error::Segment;
use text::duration;

use crate::confirm::Confirmation;
use crate::failure::{Exit, Failure};
use crate::input::Stdin;
use crate::output::{Output, Report};

/// When a written key expires.
#[derive(Args)]
pub(crate) struct Expiry {
    /// The time to live, such as 90s or 1h30m [default: no expiry]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    ttl: Option<Duration>,
    /// Keep the key's current expiry
    #[arg(long, conflicts_with = "ttl")]
    keep_ttl: bool,
}

impl Expiry {
    pub(crate) fn options(&self) -> WriteOptions {
        if self.keep_ttl { WriteOptions::new().keep_ttl() } else { expiring(self.ttl) }
    }
}

/// The options of a write whose only option is `--ttl`.
pub(crate) fn expiring(ttl: Option<Duration>) -> WriteOptions {
    ttl.map_or_else(WriteOptions::new, |ttl| WriteOptions::new().ttl(ttl))
}

/// The condition of a write.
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

/// A time to live; `None` for `never`.
#[derive(Clone, Copy)]
pub(crate) struct Ttl(pub(crate) Option<Duration>);

impl FromStr for Ttl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "never" { Ok(Self(None)) } else { duration::parse(text).map(|ttl| Self(Some(ttl))) }
    }
}

/// Reads the bytes of `--file`.
pub(crate) fn read(file: &Path) -> Result<Vec<u8>, Failure> {
    std::fs::read(file)
        .map_err(|error| Failure::usage(format!("cannot read {}: {error}", file.display()), "check --file"))
}

#[derive(Args)]
pub(crate) struct Batch {
    /// A JSON array of writes, or one per line, such as {"op":"set","key":"a","value":"1"}; `-` reads standard input
    #[arg(value_name = "FILE")]
    file: String,
}

/// The result of a batch: whether it was applied, and otherwise which write was refused.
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
    // This pass only detects the format. It cannot validate, since a `Value` silently keeps the last of two duplicate
    // fields.
    let documents = json().into_iter().collect::<Result<Vec<serde_json::Value>, _>>();
    let documents =
        documents.map_err(|error| Failure::usage(format!("the writes are not valid JSON: {error}"), hint))?;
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
    /// The prefix; it must not be empty
    #[arg(allow_hyphen_values = true, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    prefix: String,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(crate) async fn run_clear<S: Keyspace>(clear: Clear, store: &Store<S>, out: &mut Output) -> Result<Exit, Failure> {
    if !clear.confirmation.ask(&format!("Delete all keys that begin with `{}`?", clear.prefix), out)? {
        return Ok(Exit::Negative);
    }
    let deleted = store.clear(&clear.prefix).await.map_err(Failure::of_steps)?;
    out.json_or_line(&serde_json::json!({ "deleted": deleted }), &format!("{deleted} deleted"))?;
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_come_in_three_forms() {
        let write = r#"{"op":"set","key":"a","value":"1"}"#;
        let one = parse(&format!("[{write}]")).unwrap();
        assert_eq!(one[0].key.as_deref(), Some("a"));
        assert_eq!(parse(&format!("{{\"writes\":[{write}]}}")).unwrap(), one);
        assert_eq!(parse(&format!("{write}\r\n{write}\r\n")).unwrap(), [&one[..], &one].concat());
        let refused = |text: &str| parse(text).unwrap_err().to_string();
        assert!(refused("[").contains("not valid JSON"));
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
