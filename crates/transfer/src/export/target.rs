//! Writes an export into a Redis or Valkey, with plain commands in pipelines.
//!
//! A key appears whole or not at all. A small collection is one transaction, and a large one is staged under another key and renamed.

use std::mem;

use insidb_client::{Reply, Value};
use resp::cause::Cause;
use serde::Serialize;
use terminal::failure::{Exit, Failure};
use terminal::output::Output;
use terminal::progress::Progress;

use super::reader::{Sink, failed};
use crate::entry::{Entry, stream::Rebuild};
use crate::libraries;
use crate::records::{Member, NAMED_MAX, Part, Record, Type, key_name};
use crate::remote::{Address, Connection, Info, Side, Tls};
use crate::reply::number;
use crate::{
    command::{STAGED_TTL_MS, bytes, command, expiry, mark, request_bytes, staging, unmark, with_key},
    reply::cause,
};

/// A pipeline is sent at one of these bounds. A collection is staged beyond them.
const COMMANDS_MAX: usize = 2_000;
const BYTES_MAX: usize = 1 << 20;
/// About what a server needs for a word beyond its bytes.
const WORD_OVERHEAD_BYTES: usize = 16;
/// What a server that evicts keeps free for its own buffers.
const SPARE_BYTES: u64 = 64 << 10;

pub(super) struct Target {
    pub(super) redis: Connection,
    pub(super) info: Option<Info>,
    progress: Progress,
    pub(super) tally: Tally,
    /// For each command that is not answered: its key, and whether it completes that key.
    sent: Vec<(Value, bool)>,
    sent_bytes: usize,
    /// The free memory of a server that would evict keys beyond it.
    pub(super) free_bytes: Option<u64>,
    held: Option<Held>,
    /// Whether the server has deadlines of fields. Set by the first of those.
    has_deadlines: Option<bool>,
}

#[derive(Default, Serialize)]
pub(super) struct Tally {
    keys: u64,
    expired: u64,
    /// The streams that a server before Redis 7 cannot rebuild.
    left_out: u64,
    evicted: u64,
    /// The fields that lost their expiry, in a server before Redis 7.4 or Valkey 9.
    #[serde(skip_serializing_if = "Option::is_none")]
    lasting_fields: Option<u64>,
    /// With `--replace`: the keys that were removed, or that a dry run would remove.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) removed: Option<u64>,
    #[serde(skip_serializing_if = "libraries::Tally::is_empty")]
    pub(super) libraries: libraries::Tally,
    /// Whether a warning has named something else that was left out.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) incomplete: bool,
    #[serde(skip)]
    is_dry_run: bool,
}

/// The collection of the last record.
struct Held {
    entry: Entry,
    stream: Rebuild,
    /// The commands that are not sent, without the key.
    commands: Vec<Vec<Value>>,
    /// The commands that come last.
    last: Vec<Vec<Value>>,
    is_staged: bool,
}

impl Target {
    pub(super) async fn open(
        address: &Address,
        tls: &Tls,
        is_dry_run: bool,
        out: &mut Output,
    ) -> Result<Self, Failure> {
        let mut redis = Connection::open(address, tls).await?;
        let (info, progress) = (Info::of(&redis.ask(&[b"INFO"]).await?), Progress::new(out.json));
        let tally = Tally { is_dry_run, ..Tally::default() };
        let free_bytes = info.as_ref().and_then(Info::bytes_until_eviction);
        Ok(Self {
            redis,
            info,
            progress,
            tally,
            sent: Vec::new(),
            sent_bytes: 0,
            free_bytes,
            held: None,
            has_deadlines: None,
        })
    }

    fn field(&self, name: &str) -> Option<&str> {
        self.info.as_ref()?.field(name)
    }

    /// Checks that the server can take any key.
    pub(super) fn check(&self) -> Result<(), Failure> {
        if self.field("cluster_enabled") == Some("1") && !self.info.as_ref().is_some_and(Info::is_insidb) {
            let hint = "export into a single server, and use `redis-cli --cluster import`";
            return Err(Failure::refused("the target is a node of a Redis Cluster", hint));
        }
        if self.field("role") == Some("slave") {
            return Err(Failure::refused("the target is a replica", "name the primary in the URL"));
        }
        Ok(())
    }

    /// The number of a database's keys. The server may lack a database that is not needed.
    pub(super) async fn count(&mut self, database: u32, is_needed: bool) -> Result<u64, Failure> {
        if let Some(refusal) = self.redis.ask_to_select(database).await? {
            let has_keys = self.info.as_ref().is_some_and(|info| info.figure(database, "keys") > 0);
            return if is_needed || has_keys { Err(Side::Target.refused("SELECT", &refusal)) } else { Ok(0) };
        }
        let reply = self.redis.ask(&[b"DBSIZE"]).await?;
        number(&reply).ok_or_else(|| Side::Target.refused("DBSIZE", &reply))
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        self.queue(&key.into(), &["UNLINK".into()]);
        *self.tally.removed.get_or_insert(0) += 1;
    }

    pub(super) async fn select(&mut self, database: u32) -> Result<(), Failure> {
        self.flush().await?;
        self.redis.select(database).await
    }

    /// Reports the counts.
    pub(super) async fn finish(mut self, sent: Result<(), Failure>, out: &mut Output) -> Result<Exit, Failure> {
        let written = async {
            sent?;
            Ok(Info::of(&self.redis.ask(&[b"INFO", b"stats"]).await?))
        };
        let written: Result<_, Failure> = written.await;
        let Self { info, mut tally, progress, .. } = self;
        drop(progress);
        let broke_off = |_: &Failure| drop(out.notice(&format!("{} keys were exported before the error", tally.keys)));
        let [before, now] = [info, written.inspect_err(broke_off)?].map(|info| info?.number("evicted_keys"));
        tally.evicted = now.zip(before).map_or(0, |(now, before)| now.saturating_sub(before));
        let removed = format!("that the source lacks {} removed", if tally.is_dry_run { "would be" } else { "were" });
        let counts = [
            (tally.removed.unwrap_or(0), &removed[..]),
            (tally.expired, "have expired and were left out"),
            (tally.left_out, "streams were left out"),
            (tally.lasting_fields.unwrap_or(0), "hash fields now never expire: that needs Redis 7.4 or Valkey 9"),
            (tally.evicted, "keys were evicted by the target, whose maxmemory is too low"),
        ];
        let mut line =
            format!("{} keys {}", tally.keys, if tally.is_dry_run { "would be exported" } else { "exported" });
        line.extend(counts.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("; {count} {what}")));
        line.extend(tally.libraries.parts("were").map(|part| format!("; {part}")));
        line.extend(tally.incomplete.then_some("; the export is incomplete: see the warnings"));
        out.json_or_line(&tally, &line)?;
        Ok(
            if tally.left_out + tally.evicted + tally.libraries.refused == 0
                && tally.lasting_fields.is_none()
                && !tally.incomplete
            {
                Exit::Done
            } else {
                Exit::Negative
            },
        )
    }

    fn queue(&mut self, key: &Value, command: &[Value]) {
        self.send(key, &Vec::from_iter(with_key(key, command).map(bytes)));
    }

    fn send(&mut self, key: &Value, words: &[&[u8]]) {
        if !self.tally.is_dry_run {
            self.redis.send(words);
            self.sent.push((key.clone(), false));
            self.sent_bytes += words.iter().map(|word| word.len() + WORD_OVERHEAD_BYTES).sum::<usize>();
        }
    }

    /// Notes that the last command completes a key.
    async fn complete(&mut self) -> Result<(), Failure> {
        match self.sent.last_mut() {
            Some((_, completes)) => *completes = true,
            None => self.tally.keys += 1,
        }
        self.flush_if_full().await
    }

    async fn flush_if_full(&mut self) -> Result<(), Failure> {
        let bytes_max = self.free_bytes.map_or(BYTES_MAX, |bytes| BYTES_MAX.min(bytes as usize / 8));
        if self.sent.len() >= COMMANDS_MAX || self.sent_bytes >= bytes_max { self.flush().await } else { Ok(()) }
    }

    pub(super) async fn flush(&mut self) -> Result<(), Failure> {
        // The server holds the commands beside the keys that they make.
        let adds_bytes = if self.tally.removed.is_some() { 0 } else { 2 * self.sent_bytes as u64 };
        if self.free_bytes.is_some_and(|bytes| bytes.saturating_sub(SPARE_BYTES) < adds_bytes) {
            let hint = "raise the target's maxmemory, or give --trust-source to accept evictions";
            return Err(Failure::new("the target would evict keys for the rest of the export", hint, Exit::Negative));
        }
        self.sent_bytes = 0;
        for (key, completes) in mem::take(&mut self.sent) {
            let reply = self.redis.reply().await?;
            let replies = if let Reply::Array(replies) = &reply { &replies[..] } else { std::slice::from_ref(&reply) };
            if let Some(error) = replies.iter().find(|reply| matches!(reply, Reply::Error(_))) {
                return Err(Side::Target.refused(&format!("the {}", key_name(bytes(&key))), error));
            }
            self.tally.keys += u64::from(completes);
        }
        if self.free_bytes.is_some() && adds_bytes > 0 {
            self.free_bytes = Info::of(&self.redis.ask(&[b"INFO", b"memory"]).await?).and_then(|it| it.free_bytes());
        }
        self.progress.show(self.tally.keys, None, "keys");
        Ok(())
    }

    /// Takes the deadlines from a record's fields, if the server has none.
    async fn fit_deadlines(&mut self, record: &mut Record) -> Result<(), Failure> {
        let count = record.members.iter().flatten().filter_map(Member::deadline).count() as u64;
        if count > 0 && self.has_deadlines.is_none() {
            self.flush().await?;
            self.has_deadlines = Some(cause(&self.redis.ask(&[b"HPEXPIRE"]).await?) == Some(Cause::Arity));
        }
        if count > 0 && self.has_deadlines == Some(false) {
            *self.tally.lasting_fields.get_or_insert(0) += count;
            record.drop_deadlines();
        }
        Ok(())
    }

    fn give_up(&mut self) {
        if let Some(held) = self.held.take().filter(|held| held.is_staged) {
            self.queue(&staging(&held.entry.key), &["DEL".into()]);
        }
    }

    fn stage(&mut self, held: &mut Held) {
        let staging = staging(&held.entry.key);
        if !mem::replace(&mut held.is_staged, true) {
            self.queue(&staging, &["DEL".into()]);
        }
        (held.entry.expiring > 0)
            .then(mark)
            .into_iter()
            .chain(held.commands.drain(..))
            .for_each(|command| self.queue(&staging, &command));
        self.queue(&staging, &expiry(STAGED_TTL_MS));
    }
}

impl Sink for Target {
    async fn put(&mut self, mut record: Record, out: &mut Output) -> Result<(), Failure> {
        let is_old =
            self.field("redis_version").is_some_and(|version| matches!(version.as_bytes(), [..=b'6', b'.', ..]));
        if record.kind == Some(Type::Stream) && is_old {
            self.tally.left_out += u64::from(!record.continues);
            if !record.continues && self.tally.left_out <= NAMED_MAX {
                out.warn(&format!("left out, because streams need Redis 7 or Valkey: {}", record.name()))?;
            }
            return Ok(());
        }
        self.fit_deadlines(&mut record).await?;
        let (mut held, mut stream) = (self.held.take(), Rebuild::default());
        let entry = Entry::new(None, &record, "", held.as_mut().map_or(&mut stream, |held| &mut held.stream));
        let mut entry = entry.map_err(|cause| failed(format!("the {}: {cause}", record.name())))?;
        if entry.kind.is_none() {
            let Some(ttl_ms) = entry.ttl_ms() else {
                self.tally.expired += 1;
                return Ok(());
            };
            let expiry = ttl_ms.into_iter().flat_map(|ttl_ms| ["PX".into(), ttl_ms.to_string().into()]);
            self.queue(&entry.key, &Vec::from_iter(["SET".into()].into_iter().chain(entry.words).chain(expiry)));
            return self.complete().await;
        }
        let (page, expiring) = (entry.take_page(entry.words.len()), mem::take(&mut entry.expiring));
        let mut held = held.unwrap_or(Held { entry, stream, commands: Vec::new(), last: Vec::new(), is_staged: false });
        held.commands.extend(page);
        held.entry.expiring += expiring;
        for member in record.members.iter().flatten() {
            // Newer servers cap this count at the entries that the stream has had, which are none when the group is created.
            if let Member::Stream(Part::Group { name, last_id, entries_read: Some(read) }) = member {
                let name = name.value().map_err(failed)?;
                held.last.push(command("XGROUP SETID", bytes(&name), &[last_id, "ENTRIESREAD", &read.to_string()]));
            }
        }
        if held.commands.len() >= COMMANDS_MAX
            || held.commands.iter().map(|it| request_bytes(it)).sum::<usize>() >= BYTES_MAX
        {
            self.stage(&mut held);
        }
        self.held = Some(held);
        self.flush_if_full().await
    }

    async fn end_key(&mut self, _: &mut Output) -> Result<(), Failure> {
        let Some(mut held) = self.held.take() else { return Ok(()) };
        let key = held.entry.key.clone();
        let Some(ttl_ms) = held.entry.ttl_ms().filter(|_| held.is_staged || !held.commands.is_empty()) else {
            self.tally.expired += 1;
            self.held = Some(held);
            self.give_up();
            return Ok(());
        };
        held.commands.append(&mut held.last);
        if held.is_staged {
            self.stage(&mut held);
            // A page that was refused must not be published.
            self.flush().await?;
        }
        self.send(&key, &[b"MULTI"]);
        match held.is_staged {
            true => self.send(&key, &[b"RENAME", bytes(&staging(&key)), bytes(&key)]),
            false => [vec!["DEL".into()]].iter().chain(&held.commands).for_each(|command| self.queue(&key, command)),
        }
        match ttl_ms {
            Some(ttl_ms) => self.queue(&key, &expiry(ttl_ms)),
            None if held.is_staged => self.queue(&key, &["PERSIST".into()]),
            None => {}
        }
        if held.is_staged && held.entry.expiring > 0 {
            self.queue(&key, &unmark());
        }
        self.send(&key, &[b"EXEC"]);
        self.complete().await
    }

    fn retract(&mut self, _: &mut Output) -> Result<(), Failure> {
        self.give_up();
        Ok(())
    }
}
