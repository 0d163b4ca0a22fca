//! The requests of an import.
//!
//! A group of values goes in a batch, which is retried safely. A group with a collection, and
//! `--only-missing`, use scripts: one script writes many keys of any type, each whole or not at all, for one token of
//! the rate limit. A tenant without scripts gets [transactions](super::plain).

use std::{collections::BTreeSet, time::Duration};

use api::write::Op;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use insidb_client::{Batch, BatchWrite, ChangeKind, Code, Error, Keyspace, Reply, Store, Value};
use resp::cause::Cause;
use terminal::failure::Failure;
use tokio::time::sleep;

use super::guard::{CHECK_FINGERPRINTS, ENDING_MS, FINGERPRINT, Guard, READ_FINGERPRINTS};
use super::plain::Plain;
use crate::command::{Command, STAGED_TTL_MS, bytes, mark, staging};
use crate::entry::Entry;
use crate::listing::read_entries;
use crate::records::Type;
use crate::remote::Info;
use crate::reply;
use crate::retries;
use crate::routes::replaced_source;

const SPOILED: &str = "the collection was evicted while it was staged, or another import writes it too";
/// A write waits this often for the members of overwritten collections to be freed, with `REAP_PAUSE` in between.
const REAP_TRIES: u32 = 50;
const REAP_PAUSE: Duration = Duration::from_millis(200);

/// Begins the scripts that add members.
const ADD: &str = "local function add(command, key, at, last) redis.call(command, key, unpack(ARGV, at, last)) end";

/// Replaces [`ADD`] if a key takes [several commands](add_words).
const ADD_SEVERAL: &str = "
local function add(command, key, at, last)
  if command == 'XGROUP' then return redis.call(command, ARGV[at], key, unpack(ARGV, at + 1, last)) end
  if command ~= '' then return redis.call(command, key, unpack(ARGV, at, last)) end
  while at < last do
    add(ARGV[at + 1], key, at + 2, at + ARGV[at])
    at = at + ARGV[at] + 1
  end
end";

/// Takes whether to keep existing keys, and for each key its command, its time to live, and the counted arguments. Returns
/// for each key 0 if it has kept the key, 1 if it has created it, and 2 if it has overwritten it.
const SET_ALL: &str = "
local at, set = 2, {}
for number, key in ipairs(KEYS) do
  local command, ttl, last = ARGV[at], ARGV[at + 1], at + 2 + ARGV[at + 2]
  local exists = redis.call('EXISTS', key)
  set[number] = ARGV[1] == '1' and 1 - exists or 1 + exists
  if set[number] > 0 then
    if exists == 1 then redis.call('DEL', key) end
    add(command, key, at + 3, last)
    if ttl ~= '' then redis.call('PEXPIRE', key, ttl) end
  end
  at = last + 1
end
return set";

/// Precedes the next two scripts. A staging key's progress is its [mark], or else its usage.
const PROGRESS: &str = r"
local mark = '\255insic-import'
local function progress() return tonumber(redis.pcall('HGET', KEYS[1], mark)) or redis.call('MEMORY', 'USAGE', KEYS[1]) or 0 end";

/// Takes the command that adds, the progress so far, a time to live, and the members. Returns the new progress.
const STAGE: &str = "
if ARGV[2] == '0' then redis.call('DEL', KEYS[1]) end
if progress() ~= tonumber(ARGV[2]) then return -1 end
add(ARGV[1], KEYS[1], 4, #ARGV)
redis.call('PEXPIRE', KEYS[1], ARGV[3])
return progress()";

/// Takes the progress, a time to live, and whether to keep an existing key. Returns a number of [`SET_ALL`].
const PUBLISH: &str = "
if progress() ~= tonumber(ARGV[1]) then return -1 end
local exists = redis.call('EXISTS', KEYS[2])
if ARGV[3] == '1' and exists == 1 then redis.call('DEL', KEYS[1]) return 0 end
redis.pcall('HDEL', KEYS[1], mark)
if progress() == 0 then redis.call('DEL', KEYS[2]) else redis.call('RENAME', KEYS[1], KEYS[2]) end
if ARGV[2] == '' then redis.call('PERSIST', KEYS[2]) else redis.call('PEXPIRE', KEYS[2], ARGV[2]) end
return 1 + exists";

/// Why a request has failed.
pub(super) enum Unwritten {
    /// The node has refused what was asked, with this message.
    Refused {
        cause: String,
        hint: Option<&'static str>,
    },
    Failed(Failure),
}

impl Unwritten {
    pub(super) fn refused(cause: impl Into<String>) -> Self {
        Self::Refused { cause: cause.into(), hint: None }
    }

    /// A refusal with the node's error code. If a Redis command has failed, its code is the first word of `cause`.
    fn by_node(code: Option<Code>, cause: String) -> Self {
        let hint = match (code, Cause::of(&cause)) {
            (Some(Code::DiskQuotaExceeded | Code::MemoryQuotaExceeded), _) => {
                Some("have the quota raised with `insic limits set`, and import again")
            }
            (_, Some(Cause::Quota | Cause::TooManyMembers | Cause::MemoryFull)) => Some(
                "have the quota raised with `insic limits set`, or memory freed if the node's is full, and import again",
            ),
            _ => None,
        };
        Self::Refused { cause, hint }
    }
}

impl From<Failure> for Unwritten {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Client(error) => error.into(),
            failure => Self::Failed(failure),
        }
    }
}

impl From<Error> for Unwritten {
    fn from(error: Error) -> Self {
        match error {
            Error::Refused(refusal) if refusal.status == 400 => {
                Self::by_node(refusal.code, refusal.to_string().replace(" (write 1 of the batch)", ""))
            }
            error => Self::Failed(error.into()),
        }
    }
}

pub(super) struct Writer<'a, S> {
    pub(super) store: &'a Store<S>,
    pub(super) only_missing: bool,
    /// The number of keys that it has overwritten. `None` if the cluster could not tell.
    pub(super) overwritten: Option<u64>,
    pub(super) guard: Guard<S>,
    /// With `--follow`: whether the source may have lost writes, so that no key may change.
    pub(super) is_frozen: bool,
    /// Present once the tenant is known to have no scripts.
    pub(super) plain: Option<Plain>,
}

impl<S: Keyspace> Writer<'_, S> {
    /// The node's `max_value_size`. `None` if it does not answer.
    pub(super) async fn value_bytes_max(&self) -> Option<usize> {
        let setting = self.ask(["CONFIG", "GET", "proto-max-bulk-len"].map(Value::from).into()).await?;
        str::from_utf8(reply::bytes(reply::array(&setting)?.get(1)?)?).ok()?.parse().ok()
    }

    /// The number of the tenant's keys that the Cache has evicted. `None` if the API key may not know it.
    pub(super) async fn evicted_keys(&self) -> Option<u64> {
        Info::of(&self.ask(vec!["INFO".into(), "stats".into()]).await?)?.number("evicted_keys")
    }

    /// Writes whole keys. Returns for each whether it was set.
    pub(super) async fn set_all(&mut self, entries: &[Entry]) -> Result<Vec<bool>, Unwritten> {
        let keys = Vec::from_iter(entries.iter().map(|entry| entry.key.clone()));
        if !self.only_missing && entries.iter().all(|entry| entry.kind.is_none()) {
            if !self.guard.0.is_empty() {
                let before = self.batch_guarded(ChangeKind::Set, &keys, |at| set(&entries[at])).await?;
                return Ok(before.iter().map(|old| self.was_set(1 + u64::from(old.is_some()))).collect());
            }
            let overwritten = self.overwritten_after(entries).await;
            self.store.batch(&entries.iter().map(set).collect::<Batch>()).await?;
            self.overwritten = overwritten;
            return Ok(vec![true; entries.len()]);
        }
        let only_missing = self.only_missing;
        if let Some(plain) = &self.plain {
            return self.set_plainly(entries.iter().map(|entry| plain.set(entry, false, only_missing)).collect()).await;
        }
        let arguments = || {
            let mut arguments = vec![flag(only_missing)];
            for entry in entries {
                let (name, words) = add_words(entry, entry.additions());
                arguments.extend([name, ttl_word(entry), words.len().to_string().into()]);
                arguments.extend(words);
            }
            arguments
        };
        let source = adding(SET_ALL, entries.iter().any(takes_several));
        let reply = self.change(&source, keys, arguments).await?;
        Ok(numbers(reply, entries.len())?.into_iter().map(|result| self.was_set(result)).collect())
    }

    /// Executes the results of [`Plain::set`] as one transaction. Returns for each key whether it was set.
    async fn set_plainly(&mut self, keys: Vec<Vec<Command>>) -> Result<Vec<bool>, Unwritten> {
        let (replies, mut at) = (self.execute(&keys.concat(), keys.len()).await?, 0);
        let was_set = |commands: &Vec<Command>| {
            let existed = u64::from(replies[at] == Reply::Integer(1));
            at += commands.len();
            self.was_set(if self.only_missing { 1 - existed } else { 1 + existed })
        };
        Ok(keys.iter().map(was_set).collect())
    }

    /// Adds a page to a collection's staging key, which must have this [progress](PROGRESS). Returns its new progress.
    pub(super) async fn stage(&self, entry: &Entry, progress: u64, mut page: Vec<Command>) -> Result<u64, Unwritten> {
        page.extend((entry.expiring > 0).then(mark));
        if let Some(plain) = &self.plain {
            let replies = self.execute(&plain.stage(&entry.key, page), 1).await?;
            let [before, after] = [replies.first(), replies.last()].map(|it| it.and_then(reply::number).unwrap_or(0));
            let is_intact = before == progress || (entry.expiring > 0 && before > 0);
            return if is_intact { Ok(after) } else { Err(Unwritten::refused(SPOILED)) };
        }
        let ((name, words), numbers) =
            (add_words(entry, page), [progress, STAGED_TTL_MS].map(|number| number.to_string().into()));
        let arguments = [name].into_iter().chain(numbers).chain(words).collect();
        let write =
            script(&adding(&[PROGRESS, STAGE].concat(), takes_several(entry)), vec![staging(&entry.key)], arguments);
        staged(self.execute(&[write], 1).await?.remove(0))
    }

    /// Puts a staged collection in the place of its key. Returns whether it was set.
    pub(super) async fn publish(&mut self, entry: &Entry, progress: u64) -> Result<bool, Unwritten> {
        if let Some(plain) = &self.plain {
            return Ok(self.set_plainly(vec![plain.set(entry, true, self.only_missing)]).await?[0]);
        }
        let (only_missing, keys) = (self.only_missing, vec![staging(&entry.key), entry.key.clone()]);
        let arguments = || vec![progress.to_string().into(), ttl_word(entry), flag(only_missing)];
        let result = staged(self.change(&[PROGRESS, PUBLISH].concat(), keys, arguments).await?)?;
        Ok(self.was_set(result))
    }

    pub(super) async fn unstage(&self, key: &Value) -> Result<(), Unwritten> {
        let key = self.plain.as_ref().map_or_else(|| staging(key), |plain| plain.staging(key));
        self.execute(&[vec!["DEL".into(), key]], 1).await.map(drop)
    }

    pub(super) async fn exists(&self, key: &Value) -> Result<bool, Unwritten> {
        Ok(number(retries::read(vec![vec!["EXISTS".into(), key.clone()]], self.store).await?.remove(0))? > 0)
    }

    /// Removes keys, and returns their number. With a guard, only those count that had more than `ttl_ms` to live.
    pub(super) async fn remove(&mut self, keys: Vec<Value>, ttl_ms: u64) -> Result<u64, Unwritten> {
        if self.guard.0.is_empty() {
            return number(self.execute(&[[vec!["DEL".into()], keys].concat()], 1).await?.remove(0));
        }
        let before = self.batch_guarded(ChangeKind::Delete, &keys, |at| named(Op::Delete, &keys[at])).await?;
        Ok(before.iter().flatten().filter(|left_ms| **left_ms > ttl_ms).count() as u64)
    }

    /// Makes one `write` for each key, with the steps of the [guard](super::guard). Returns the time to live of each key that existed.
    async fn batch_guarded(
        &mut self,
        kind: ChangeKind,
        keys: &[Value],
        write: impl Fn(usize) -> BatchWrite,
    ) -> Result<Vec<Option<u64>>, Unwritten> {
        self.check_frozen()?;
        let names = Vec::from_iter(keys.iter().map(bytes));
        loop {
            let found =
                read_entries(self.store, &names, |_, old| (old.revision, old.ttl_ms.unwrap_or(u64::MAX))).await?;
            Box::pin(self.guard.announce(self.store, kind, keys)).await.map_err(Unwritten::Failed)?;
            // A scan may return a key twice.
            let mut seen = BTreeSet::new();
            let batch = Batch::from_iter(found.iter().enumerate().map(|(at, old)| {
                let ((revision, ttl_ms), mut write) = (old.unwrap_or((0, u64::MAX)), write(at));
                write.if_revision = (seen.insert(names[at]) && ttl_ms >= ENDING_MS).then_some(revision);
                write
            }));
            match retries::repeat(false, async || self.store.batch(&batch).await).await?.value {
                Ok(_) => return Ok(found.into_iter().map(|old| Some(old?.1)).collect()),
                // The next barrier shows whether a client has changed the key, or an expiry or eviction.
                Err(_) => self.guard.withdraw(self.store),
            }
        }
    }

    fn check_frozen(&self) -> Result<(), Unwritten> {
        if self.is_frozen { Err(Unwritten::Failed(replaced_source())) } else { Ok(()) }
    }

    /// Runs a script that sets keys, with the steps of the [guard](super::guard). The arguments are built last,
    /// because they have times to live.
    async fn change(
        &mut self,
        source: &str,
        keys: Vec<Value>,
        arguments: impl Fn() -> Vec<Value>,
    ) -> Result<Reply, Unwritten> {
        self.check_frozen()?;
        loop {
            let write = if self.guard.0.is_empty() {
                script(source, keys.clone(), arguments())
            } else {
                let read = script(
                    &[FINGERPRINT, READ_FINGERPRINTS].concat(),
                    keys.clone(),
                    vec![ENDING_MS.to_string().into()],
                );
                let reply = retries::read(vec![read], self.store).await?.remove(0);
                let Reply::Bytes(fingerprints) = reply else { return Err(unexpected(reply)) };
                Box::pin(self.guard.announce(self.store, ChangeKind::Set, &keys)).await.map_err(Unwritten::Failed)?;
                let arguments = arguments().into_iter().chain([fingerprints.into()]).collect();
                script(&[FINGERPRINT, CHECK_FINGERPRINTS, source].concat(), keys.clone(), arguments)
            };
            match self.execute(&[write], keys.len()).await?.remove(0) {
                Reply::Null => self.guard.withdraw(self.store),
                reply => return Ok(reply),
            }
        }
    }

    pub(super) fn count_overwritten(&mut self, keys: u64) {
        self.overwritten = self.overwritten.map(|before| before + keys);
    }

    fn was_set(&mut self, result: u64) -> bool {
        self.count_overwritten(u64::from(result == 2));
        result > 0
    }

    /// The count of overwritten keys once a batch has set these. The response to a batch does not have it.
    async fn overwritten_after(&self, entries: &[Entry]) -> Option<u64> {
        let (before, mut seen) = (self.overwritten?, BTreeSet::new());
        let keys = entries.iter().map(|entry| &entry.key).filter(|key| seen.insert(bytes(key)));
        let command = ["EXISTS".into()].into_iter().chain(keys.cloned()).collect();
        let existing = number(self.ask(command).await?).ok()?;
        Some(before + existing + (entries.len() - seen.len()) as u64)
    }

    /// Executes a transaction on so many keys. The members of overwritten collections count until the node has freed them, so it
    /// waits for that. A refused group does not wait, because its keys are then written one by one.
    async fn execute(&self, commands: &[Command], keys: usize) -> Result<Vec<Reply>, Unwritten> {
        let mut tries = if self.overwritten == Some(0) || keys > 1 { 0 } else { REAP_TRIES };
        let replies = loop {
            match retries::write(commands, self.store).await {
                Err(Error::Refused(it)) if tries > 0 && Cause::of(&it.detail) == Some(Cause::TooManyMembers) => {
                    tries -= 1
                }
                result => break result?,
            }
            sleep(REAP_PAUSE).await;
        };
        let error = replies.iter().find(|reply| matches!(reply, Reply::Error(_))).cloned();
        error.map_or(Ok(replies), |error| Err(unexpected(error)))
    }

    /// Executes a read that the import can do without.
    async fn ask(&self, command: Command) -> Option<Reply> {
        retries::read(vec![command], self.store).await.ok()?.pop()
    }
}

/// A key or a value as text, or else in base64.
fn fields(value: &Value) -> (Option<String>, Option<String>) {
    match value {
        Value::Text(text) => (Some(text.clone()), None),
        value => (None, Some(STANDARD.encode(bytes(value)))),
    }
}

fn named(op: Op, key: &Value) -> BatchWrite {
    let mut write = BatchWrite::default();
    (write.op, (write.key, write.key_base64)) = (Some(op), fields(key));
    write
}

fn set(entry: &Entry) -> BatchWrite {
    let mut write = named(Op::Set, &entry.key);
    (write.ttl_ms, (write.value, write.value_base64)) = (entry.written_ttl_ms().map(Some), fields(&entry.words[0]));
    write
}

fn ttl_word(entry: &Entry) -> Value {
    entry.written_ttl_ms().map(|ttl_ms| ttl_ms.to_string()).unwrap_or_default().into()
}

fn flag(is_set: bool) -> Value {
    u8::from(is_set).to_string().into()
}

fn takes_several(entry: &Entry) -> bool {
    entry.kind == Some(Type::Stream) || entry.expiring > 0
}

/// The command and the arguments for a script's `add`. Several commands have no name, and each follows its number of words.
fn add_words(entry: &Entry, mut commands: Vec<Command>) -> (Value, Vec<Value>) {
    if let Some(mut only) = commands.pop_if(|_| !takes_several(entry)) {
        return (only.remove(0), only);
    }
    ("".into(), commands.into_iter().flat_map(|it| [it.len().to_string().into()].into_iter().chain(it)).collect())
}

/// The whole source of a script that calls `add`.
fn adding(body: &str, takes_several: bool) -> String {
    [if takes_several { ADD_SEVERAL } else { ADD }, body].concat()
}

/// The size of the longest script that writes a type. It counts against the bytes of its command.
pub(super) fn script_bytes(kind: Type) -> usize {
    adding(SET_ALL, kind == Type::Stream).len()
}

fn script(source: &str, keys: Vec<Value>, arguments: Vec<Value>) -> Vec<Value> {
    [vec!["EVAL".into(), source.into(), keys.len().to_string().into()], keys, arguments].into_iter().flatten().collect()
}

fn staged(reply: Reply) -> Result<u64, Unwritten> {
    if reply == Reply::Integer(-1) { Err(Unwritten::refused(SPOILED)) } else { number(reply) }
}

fn numbers(reply: Reply, count: usize) -> Result<Vec<u64>, Unwritten> {
    match reply {
        Reply::Array(replies) if replies.len() == count => replies.into_iter().map(number).collect(),
        other => Err(unexpected(other)),
    }
}

fn number(reply: Reply) -> Result<u64, Unwritten> {
    reply::number(&reply).ok_or_else(|| unexpected(reply))
}

pub(super) fn unexpected(reply: Reply) -> Unwritten {
    Unwritten::by_node(None, reply::complaint(&reply).split(" script: ").next().unwrap_or_default().to_owned())
}
