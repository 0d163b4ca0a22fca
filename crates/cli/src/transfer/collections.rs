//! Exports and imports hashes, sets, sorted sets and lists, with Redis commands over HTTP.

use std::time::Duration;

use insidb_client::{Error, Keyspace, Reply, Store, Value};
use serde::{Deserialize, de::IntoDeserializer};
use tokio::time::sleep;

use super::{BATCH_BYTES, Imported, refused_line, so_far, wrong_line};
use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::records::{Member, Numbered, Record, Text, Type};

/// The most members of one line.
const LINE_MEMBERS: u64 = 1_000;
/// The most collections whose first lines are read with one request.
const GROUP_KEYS: usize = 16;
/// The most lines that are written with one transaction.
const GROUP_LINES: usize = 32;
/// A command that was refused for the moment is tried this often, with `PAUSE` in between.
const TRIES: u32 = 100;
const PAUSE: Duration = Duration::from_millis(200);

type Command = Vec<Value>;

/// A collection that a page of entries has listed.
pub(super) struct Listed {
    record: Record,
    kind: Type,
    /// The members of one line.
    count: u64,
}

impl Listed {
    pub(super) fn new(record: Record, kind: &str, length: Option<u64>, size: Option<u64>) -> Result<Self, Failure> {
        let kind = Type::deserialize(kind.into_deserializer()).map_err(|_: serde::de::value::Error| {
            failed(format!("a key has the type {kind}: export it with a newer insic"))
        })?;
        let member_bytes = size.unwrap_or(0) / length.unwrap_or(1).max(1);
        Ok(Self { record, kind, count: (BATCH_BYTES as u64 / member_bytes.max(1)).clamp(1, LINE_MEMBERS) })
    }

    /// The command that reads a line, from a cursor or an index on.
    fn read(&self, from: u64) -> Result<Command, Failure> {
        let (key, number) = (self.record.key().map_err(failed)?, |number: u64| number.to_string().into());
        let scan = match self.kind {
            Type::Hash => "HSCAN",
            Type::Set => "SSCAN",
            Type::Zset => "ZSCAN",
            Type::List => return Ok(vec!["LRANGE".into(), key, number(from), number(from + self.count - 1)]),
        };
        Ok(vec![scan.into(), key, number(from), "COUNT".into(), number(self.count)])
    }

    /// The members in the reply to [`Listed::read`], and where the next line begins. `None` if it is malformed.
    fn parse(&self, from: u64, reply: &Reply) -> Option<(Vec<Member>, Option<u64>)> {
        let Reply::Array(items) = reply else { return None };
        let (items, next) = match (self.kind, &items[..]) {
            (Type::List, items) => (items, (items.len() as u64 == self.count).then_some(from + self.count)),
            (_, [Reply::Bytes(cursor), Reply::Array(items)]) => {
                (&items[..], Some(str::from_utf8(cursor).ok()?.parse().ok()?).filter(|cursor| *cursor != 0))
            }
            _ => return None,
        };
        let member = |items: &[Reply]| match items {
            [Reply::Bytes(name)] => Some(Member::One(Text::new(name))),
            [Reply::Bytes(name), Reply::Bytes(value)] => Some(Member::Pair(Text::new(name), Text::new(value))),
            _ => None,
        };
        let width = if matches!(self.kind, Type::Hash | Type::Zset) { 2 } else { 1 };
        Some((items.chunks(width).map(member).collect::<Option<_>>()?, next))
    }
}

/// Prints the collections. One that has been deleted since it was listed is left out.
pub(super) async fn export<S: Keyspace>(all: &[Listed], store: &Store<S>, out: &mut Output) -> Result<(), Failure> {
    for group in all.chunks(GROUP_KEYS) {
        let firsts = read(group.iter().map(|listed| listed.read(0)).collect::<Result<_, _>>()?, store).await?;
        for (listed, mut reply) in group.iter().zip(firsts) {
            let (mut from, mut continues) = (0, false);
            loop {
                let (members, next) = listed.parse(from, &reply).ok_or_else(|| unexported(&listed.record, &reply))?;
                if !members.is_empty() {
                    let (kind, members) = (Some(listed.kind), Some(members));
                    out.json(&Record { kind, members, continues, ..listed.record.clone() })?;
                    continues = true;
                }
                let Some(next) = next else { break };
                (from, reply) = (next, read(vec![listed.read(next)?], store).await?.remove(0));
            }
        }
    }
    Ok(())
}

/// Executes reads, and repeats those that were refused for the moment.
async fn read<S: Keyspace>(commands: Vec<Command>, store: &Store<S>) -> Result<Vec<Reply>, Failure> {
    let (mut replies, mut tries) = (Vec::new(), 0);
    loop {
        tries += 1;
        match store.pipeline(commands[replies.len()..].to_vec()).await {
            Ok(more) => {
                let is_final =
                    |reply: &Reply| tries >= TRIES || !matches!(reply, Reply::Error(error) if is_passing(error));
                replies.extend(more.into_iter().take_while(is_final));
            }
            Err(Error::OutcomeUnknown { .. }) if tries < TRIES => {}
            Err(error) => return Err(error.into()),
        }
        if replies.len() == commands.len() {
            return Ok(replies);
        }
        sleep(PAUSE).await;
    }
}

/// Whether a command had no effect, and may succeed later.
fn is_passing(error: &str) -> bool {
    error.contains("rate limit exceeded") || error.contains("try again shortly")
}

fn failed(message: String) -> Failure {
    Failure::Unserved { message, hint: None, exit: Exit::Refused }
}

fn unexported(record: &Record, reply: &Reply) -> Failure {
    let cause = if let Reply::Error(error) = reply { error } else { "the reply has an unexpected form" };
    failed(format!("the export ends at the key {:?}: {cause}", record.key_base64.as_ref().unwrap_or(&record.key)))
}

/// Writes the lines in transactions. If one is refused, writes its lines one by one to find the line at fault.
pub(super) async fn import<S: Keyspace>(
    records: &[Numbered],
    store: &Store<S>,
    imported: &mut Imported,
) -> Result<(), Failure> {
    for group in records.chunks(GROUP_LINES) {
        let mut lines = Vec::new();
        for (line, record) in group {
            let add = add(record).map_err(|wrong| wrong_line(*line, &wrong, imported))?;
            if let Some(ttl_ms) = imported.ttl_ms(record) {
                let key = || add[1].clone();
                let delete = (!record.continues).then(|| vec!["DEL".into(), key()]);
                let expire = ttl_ms.map(|ttl_ms| vec!["PEXPIRE".into(), key(), ttl_ms.to_string().into()]);
                lines.push((*line, u64::from(!record.continues), [delete, Some(add), expire]));
            }
        }
        let all = lines.iter().flat_map(|(.., commands)| commands.iter().flatten().cloned());
        match store.transaction(all).await {
            Ok(replies) => {
                let mut replies = replies.into_iter();
                for (line, keys, commands) in &lines {
                    count(*line, *keys, replies.by_ref().take(commands.iter().flatten().count()), imported)?;
                }
            }
            Err(error) if refusal(&error).is_some() => {
                for (line, keys, commands) in lines {
                    let replies = write(&commands.into_iter().flatten().collect::<Vec<_>>(), store).await;
                    let replies = replies.map_err(|error| refused_line(line, &error.to_string(), imported))?;
                    count(line, keys, replies.into_iter(), imported)?;
                }
            }
            Err(error) => return Err(so_far(error.into(), imported)),
        }
    }
    Ok(())
}

/// The message of a transaction that certainly had no effect.
fn refusal(error: &Error) -> Option<&str> {
    let Error::Refused(refusal) = error else { return None };
    (refusal.status == 400).then_some(&refusal.detail)
}

/// Executes a transaction, and repeats it while it is refused for the moment.
async fn write<S: Keyspace>(commands: &[Command], store: &Store<S>) -> Result<Vec<Reply>, Error> {
    for _ in 1..TRIES {
        match store.transaction(commands.to_vec()).await {
            Err(error) if refusal(&error).is_some_and(is_passing) => sleep(PAUSE).await,
            result => return result,
        }
    }
    store.transaction(commands.to_vec()).await
}

/// Counts the keys of a line, unless one of its commands has failed.
fn count(line: u64, keys: u64, replies: impl Iterator<Item = Reply>, imported: &mut Imported) -> Result<(), Failure> {
    for reply in replies {
        if let Reply::Error(error) = reply {
            return Err(refused_line(line, &error, imported));
        }
    }
    imported.keys += keys;
    Ok(())
}

/// The command that adds a record's members.
fn add(record: &Record) -> Result<Command, String> {
    let (Some(kind), Some(members @ [_, ..]), None, None) =
        (record.kind, record.members.as_deref(), &record.value, &record.value_base64)
    else {
        return Err("a line with `type` must have one or more `members`, and no value".to_owned());
    };
    let (name, form) = match kind {
        Type::Hash => ("HSET", r#"["field","value"]"#),
        Type::Set => ("SADD", "a string"),
        Type::Zset => ("ZADD", r#"["member","1.5"]"#),
        Type::List => ("RPUSH", "a string"),
    };
    let is_score = |score: &str| score.parse::<f64>().is_ok_and(|score| !score.is_nan());
    let mut command = vec![name.into(), record.key()?];
    for member in members {
        match (kind, member) {
            (Type::Hash, Member::Pair(field, value)) => command.extend([field.value()?, value.value()?]),
            (Type::Zset, Member::Pair(name, Text::Text(score))) if is_score(score) => {
                command.extend([score.as_str().into(), name.value()?]);
            }
            (Type::Set | Type::List, Member::One(name)) => command.push(name.value()?),
            _ => return Err(format!("each member of this type must be {form}")),
        }
    }
    Ok(command)
}
