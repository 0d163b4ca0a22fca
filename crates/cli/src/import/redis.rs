//! Reads one database of a running Redis or Valkey. It sends only commands that read.
//!
//! For each page of `SCAN`, one pipeline asks for the keys' types and one for their sizes. Strings and small collections
//! are then read whole, in pipelines of bounded size, and large collections and streams page by page.
//! The [`survey`] reports what such a scan can miss.

mod address;
mod connection;
mod survey;
mod tls;
mod walk;

use insidb_client::{Keyspace, Reply};

pub(super) use self::tls::Tls;
use self::{
    address::Address,
    connection::{Connection, refused},
    survey::Survey,
    walk::Walk,
};
use super::{
    entry::bytes,
    importer::Importer,
    tally::{Alteration, Reason},
};
use crate::failure::Failure;
use crate::members::{parse_members, scanned};
use crate::records::{Member, Record, Type, unix_ms};

const SCAN_COUNT: &[u8] = b"1000";
/// A collection of up to this many members is read with one command, and so as of one moment.
const SMALL_MEMBERS: u64 = 128;
/// The assumed size of a member until some are read.
const MEMBER_BYTES: u64 = 1_024;
/// About the most bytes that one pipeline makes the server buffer.
const PIPELINE_BYTES: u64 = 8 << 20;

/// A key with its type, which is `None` for a string.
type Typed<'k> = (&'k [u8], Option<Type>);

pub(super) async fn read<S: Keyspace>(
    url: &str,
    pattern: Option<String>,
    tls: &Tls,
    importer: &mut Importer<'_, S>,
) -> Result<(), Failure> {
    let address = Address::parse(url)?;
    if address.has_options {
        importer.warn("the options at the end of the URL are ignored, as in redis-cli")?;
    }
    let mut redis = Connection::open(&address, tls).await?;
    let keys = redis.ask(&[b"DBSIZE"]).await?;
    if matches!(&keys, Reply::Error(error) if error.starts_with("NOAUTH")) {
        return Err(refused("DBSIZE", &keys));
    }
    let (survey, warnings) = Survey::start(address.database, &mut redis).await?;
    warnings.iter().try_for_each(|warning| importer.warn(warning))?;
    let mut source = Source { redis, survey, importer };
    let total = match (keys, &pattern) {
        (Reply::Integer(keys), None) => Some(keys.unsigned_abs()),
        _ => None,
    };
    let (pattern, mut cursor, mut seen) = (pattern.as_deref().unwrap_or("*").as_bytes(), Some(0), 0);
    while let Some(from) = cursor {
        let reply =
            source.redis.ask(&[b"SCAN", from.to_string().as_bytes(), b"MATCH", pattern, b"COUNT", SCAN_COUNT]).await?;
        let (keys, next) = scanned(&reply).ok_or_else(|| refused("SCAN", &reply))?;
        let keys: Vec<_> =
            keys.iter().filter_map(|key| if let Reply::Bytes(key) = key { Some(&key[..]) } else { None }).collect();
        let typed = source.types(&keys).await?;
        source.read_keys(&typed).await?;
        let warnings = source.survey.check(&mut source.redis).await?;
        warnings.iter().try_for_each(|warning| source.importer.warn(warning))?;
        (cursor, seen) = (next, seen + keys.len() as u64);
        source.importer.share = total.map(|total| (seen.min(total), total));
    }
    Ok(())
}

struct Source<'a, 'i, S> {
    redis: Connection,
    survey: Survey,
    importer: &'a mut Importer<'i, S>,
}

impl<S: Keyspace> Source<'_, '_, S> {
    /// The keys that can be imported, with their types.
    async fn types<'k>(&mut self, keys: &[&'k [u8]]) -> Result<Vec<Typed<'k>>, Failure> {
        keys.iter().for_each(|key| self.redis.send(&[b"TYPE", key]));
        let mut typed = Vec::new();
        for key in keys {
            let reply = self.redis.reply().await?;
            let Reply::Bytes(name) = &reply else { return Err(refused("TYPE", &reply)) };
            match (&name[..], Type::named(&String::from_utf8_lossy(name))) {
                (b"none", _) => self.importer.count_expired(),
                (b"string", kind) | (_, kind @ Some(_)) => typed.push((*key, kind)),
                (_, None) => self.importer.leave_out(None, key, Reason::OtherType)?,
            }
        }
        Ok(typed)
    }

    async fn read_keys(&mut self, keys: &[Typed<'_>]) -> Result<(), Failure> {
        let value_bytes_max = self.importer.value_bytes_max().await as u64;
        keys.iter().for_each(|(key, kind)| self.redis.send(&[commands(*kind).0, key]));
        let mut lengths = Vec::new();
        for _ in keys {
            lengths.push(number(self.redis.reply().await?, "the length of a key")?.unsigned_abs());
        }
        let (mut small, mut small_bytes) = (Vec::new(), 0);
        for (&(key, kind), length) in keys.iter().zip(lengths) {
            match kind {
                None if length > value_bytes_max => self.importer.leave_out(None, key, Reason::TooLarge)?,
                Some(kind) if length > SMALL_MEMBERS || kind == Type::Stream => self.read_large(key, kind).await?,
                None | Some(_) => {
                    small.push((key, kind));
                    small_bytes += length * kind.map_or(1, |_| MEMBER_BYTES);
                }
            }
            if small_bytes >= PIPELINE_BYTES {
                self.read_small(&std::mem::take(&mut small)).await?;
                small_bytes = 0;
            }
        }
        self.read_small(&small).await
    }

    async fn read_small(&mut self, keys: &[Typed<'_>]) -> Result<(), Failure> {
        for (key, kind) in keys {
            let (_, name, rest) = commands(*kind);
            self.redis.send(&[&[name, key], rest].concat());
            self.redis.send(&[b"PTTL", key]);
        }
        // The server executes the pipeline now, however long its replies wait to be read.
        let (now_ms, mut hashes) = (unix_ms(), Vec::new());
        for &(key, kind) in keys {
            let (content, ttl) = (self.redis.reply().await?, self.redis.reply().await?);
            let (record, exists) = with_expiry(key, now_ms, ttl)?;
            let record = match (&content, kind) {
                (Reply::Bytes(value), None) => Some(record.with_value(value)),
                (Reply::Null, None) => None,
                (Reply::Array(items), Some(_)) if items.is_empty() => None,
                (Reply::Array(items), Some(of)) => Some(Record { kind, members: parse_members(of, items), ..record }),
                _ => return Err(refused("the content of a key", &content)),
            };
            if let Some(record) = &record {
                hashes.extend(self.send_field_ttls(key, record).then_some(key));
            }
            match record.filter(|_| exists) {
                Some(record) => self.importer.add(None, record).await?,
                None => self.importer.count_expired(),
            }
        }
        for key in hashes {
            if self.has_field_ttl().await? {
                self.importer.altered(key, Alteration::FieldExpiries)?;
            }
        }
        self.importer.release().await
    }

    async fn read_large(&mut self, key: &[u8], kind: Type) -> Result<(), Failure> {
        let (mut walk, mut expires, mut has_field_ttl) = (Walk::new(key, kind), false, false);
        while let Some(record) = walk.next(&mut self.redis).await? {
            expires = record.expires_at_ms.is_some();
            has_field_ttl = has_field_ttl || (self.send_field_ttls(key, &record) && self.has_field_ttl().await?);
            self.importer.add(None, record).await?;
        }
        if walk.members == 0 {
            self.importer.count_expired();
            return Ok(());
        }
        if walk.has_vanished {
            self.importer.drop_held(None).await?;
            return if expires { Ok(()) } else { self.importer.altered(key, Alteration::ChangedWhileRead) };
        }
        if walk.has_changed(&mut self.redis).await? {
            self.importer.altered(key, Alteration::ChangedWhileRead)?;
        }
        if has_field_ttl {
            self.importer.altered(key, Alteration::FieldExpiries)?;
        }
        self.importer.release().await
    }

    /// Queues `HPTTL` for the fields of a record, if any may expire. Returns whether it did.
    fn send_field_ttls(&mut self, key: &[u8], record: &Record) -> bool {
        if !self.survey.has_field_expiries || record.kind != Some(Type::Hash) {
            return false;
        }
        let field = |member: &Member| if let Member::Pair(field, _) = member { field.value().ok() } else { None };
        let fields: Vec<_> = record.members.iter().flatten().filter_map(field).collect();
        let count = fields.len().to_string();
        let start: [&[u8]; 4] = [b"HPTTL", key, b"FIELDS", count.as_bytes()];
        self.redis.send(&start.into_iter().chain(fields.iter().map(bytes)).collect::<Vec<_>>());
        true
    }

    /// Reads the reply to `HPTTL`. -1 is a field without an expiry, and -2 one that has just expired.
    async fn has_field_ttl(&mut self) -> Result<bool, Failure> {
        match self.redis.reply().await? {
            Reply::Array(ttls) => Ok(ttls.iter().any(|ttl| *ttl != Reply::Integer(-1))),
            reply => Err(refused("HPTTL", &reply)),
        }
    }
}

/// A record with the expiry that `PTTL` has given, and whether the key still exists.
fn with_expiry(key: &[u8], now_ms: u64, ttl: Reply) -> Result<(Record, bool), Failure> {
    let ttl_ms = number(ttl, "PTTL")?;
    Ok((Record::new(key, u64::try_from(ttl_ms).ok().map(|ttl_ms| now_ms.saturating_add(ttl_ms))), ttl_ms != -2))
}

fn number(reply: Reply, asked: &str) -> Result<i64, Failure> {
    if let Reply::Integer(number) = reply { Ok(number) } else { Err(refused(asked, &reply)) }
}

/// The command for a key's length, and the one for its content with the arguments after the key.
fn commands(kind: Option<Type>) -> (&'static [u8], &'static [u8], &'static [&'static [u8]]) {
    match kind {
        None => (b"STRLEN", b"GET", &[]),
        Some(Type::Hash) => (b"HLEN", b"HGETALL", &[]),
        Some(Type::Set) => (b"SCARD", b"SMEMBERS", &[]),
        Some(Type::Zset) => (b"ZCARD", b"ZRANGE", &[b"0", b"-1", b"WITHSCORES"]),
        Some(Type::List) => (b"LLEN", b"LRANGE", &[b"0", b"-1"]),
        Some(Type::Stream) => (b"XLEN", b"XRANGE", &[b"-", b"+"]),
    }
}
