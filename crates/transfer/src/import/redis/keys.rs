//! Reads many keys of a server with a few pipelines: their types, their sizes, and the contents of the small ones.

use std::collections::BTreeMap;

use api::write::TTL_MS_MAX;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use insidb_client::{Reply, many::Entry};
use terminal::failure::Failure;

use super::digest::Digest;
use crate::members::{Pages, parse_members, read_commands, read_together};
use crate::records::{Record, TOLERANCE_MS, Type, unix_ms};
use crate::reply::is_retyped;
use crate::server::Server;
use crate::{
    command::command,
    deadlines::{self, Expiring},
    records::Text,
};

/// The assumed size of a member until some are read.
pub(super) const MEMBER_BYTES: u64 = 1_024;

/// What a key is, without its content.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    Absent,
    /// It has a type that InsiDB does not have.
    Foreign,
    /// Its type has changed between two commands.
    Retyped,
    /// Its type, which is `None` for a string, and its length.
    Sized(Option<Type>, u64),
}

/// The result of reading a small key.
pub(super) enum Content {
    Absent,
    Retyped,
    /// A stream with many groups or pending entries.
    Large,
    Whole(Box<Record>),
}

impl Content {
    pub(super) fn record_mut(&mut self) -> Option<&mut Record> {
        if let Self::Whole(record) = self { Some(record) } else { None }
    }

    /// Whether it is the string of an entry that was read at `now_ms`.
    pub(super) fn is_string(&self, Entry { value, value_base64, ttl_ms, .. }: Entry, now_ms: u64) -> bool {
        let Self::Whole(own) = self else { return false };
        let bytes = value.map(String::into_bytes).or_else(|| STANDARD.decode(value_base64?).ok());
        let other = bytes.map(|bytes| Record::default().with_value(&bytes));
        other.is_some_and(|other| (&own.value, &own.value_base64) == (&other.value, &other.value_base64))
            && are_near(own.expires_at_ms, ttl_ms.map(|ttl_ms| now_ms.saturating_add(ttl_ms)))
    }

    /// Whether both are whole, and equal but for their names.
    pub(super) fn equals(&self, other: &Self) -> bool {
        let (Self::Whole(one), Self::Whole(other)) = (self, other) else { return false };
        let has_same_content = if one.has_deadlines() || other.has_deadlines() {
            is_within(one, other) && is_within(other, one)
        } else {
            (&one.value, &one.value_base64, Digest::of(one)) == (&other.value, &other.value_base64, Digest::of(other))
        };
        has_same_content && are_near(one.expires_at_ms, other.expires_at_ms)
    }
}

/// Whether the fields of one hash are in the other too, with their values and deadlines. One that is about to expire may be absent.
pub(super) fn is_within(one: &Record, other: &Record) -> bool {
    fn fields(hash: &Record) -> impl Iterator<Item = ((&Text, &Text), Option<u64>)> {
        hash.members.iter().flatten().filter_map(|field| Some((field.pair()?, field.deadline())))
    }
    let (others, now) = (BTreeMap::from_iter(fields(other)), Some(unix_ms()));
    fields(one).all(|(pair, deadline)| are_near(deadline, others.get(&pair).copied().unwrap_or(now)))
}

/// Whether two deadlines count as equal. An import shortens those that are very far away.
pub(super) fn are_near(one: Option<u64>, other: Option<u64>) -> bool {
    let capped = |at_ms: u64| at_ms.min(unix_ms() + TTL_MS_MAX / 2);
    one.zip(other).map_or(one == other, |(one, other)| capped(one).abs_diff(capped(other)) <= TOLERANCE_MS)
}

pub(super) async fn shapes<T: Server>(server: &mut T, keys: &[Vec<u8>]) -> Result<Vec<Shape>, Failure> {
    let types = server.ask_all(keys.iter().map(|key| command("TYPE", key, &[])).collect()).await?;
    let (mut shapes, mut sizes) = (Vec::new(), Vec::new());
    for (key, reply) in keys.iter().zip(&types) {
        let Reply::Bytes(name) = reply else { return Err(T::SIDE.refused("TYPE", reply)) };
        shapes.push(match (&name[..], Type::named(&String::from_utf8_lossy(name))) {
            (b"none", _) => Shape::Absent,
            (b"string", kind) | (_, kind @ Some(_)) => {
                sizes.push(command(read_commands(kind).0, key, &[]));
                Shape::Sized(kind, 0)
            }
            (_, None) => Shape::Foreign,
        });
    }
    let sized = shapes.iter_mut().filter(|shape| matches!(shape, Shape::Sized(..)));
    for (shape, reply) in sized.zip(server.ask_all(sizes).await?) {
        *shape = match (*shape, &reply) {
            (Shape::Sized(kind, _), Reply::Integer(length)) => Shape::Sized(kind, length.unsigned_abs()),
            _ if is_retyped(&reply) => Shape::Retyped,
            _ => return Err(T::SIDE.refused("the length of a key", &reply)),
        };
    }
    Ok(shapes)
}

/// Reads small keys. Each but a stream takes one command, and so is read as of one moment.
pub(super) async fn contents<T: Server>(
    server: &mut T,
    keys: &[(&[u8], Option<Type>)],
    expiring: Expiring,
) -> Result<Vec<Content>, Failure> {
    let streams = keys.iter().filter(|(_, kind)| *kind == Some(Type::Stream));
    let mut streams = Vec::from_iter(streams.map(|(key, _)| Pages::new((*key).into(), Type::Stream, MEMBER_BYTES)));
    let mut streams = read_together(&mut streams, async |commands| server.ask_all(commands).await).await?.into_iter();
    let reads = keys.iter().flat_map(|(key, kind)| {
        let read = read_commands(*kind).1.map(|(name, rest)| command(name, key, rest));
        read.into_iter().chain([command("PTTL", key, &[])])
    });
    let (now_ms, mut replies) = (unix_ms(), server.ask_all(reads.collect()).await?.into_iter());
    let mut read = |&(key, kind): &(&[u8], Option<Type>)| {
        let mut next = || replies.next().unwrap_or(Reply::Null);
        let content = if kind == Some(Type::Stream) { streams.next().unwrap_or(Ok(None)) } else { Err(next()) };
        let Some(record) = with_expiry::<T>(key, now_ms, &next())? else { return Ok(Content::Absent) };
        let members = match (content, kind) {
            (Ok(None), _) => return Ok(Content::Large),
            (Ok(members), _) => members,
            (Err(Reply::Bytes(value)), None) => return Ok(Content::Whole(record.with_value(&value).into())),
            (Err(Reply::Null), None) => None,
            (Err(Reply::Array(items)), Some(of)) if of != Type::Stream => parse_members(of, &items),
            (Err(reply), _) if is_retyped(&reply) => return Ok(Content::Retyped),
            (Err(reply), _) => return Err(T::SIDE.refused("the content of a key", &reply)),
        };
        let whole = |members| Content::Whole(Record { kind, members: Some(members), ..record }.into());
        Ok(members.filter(|members| !members.is_empty()).map_or(Content::Absent, whole))
    };
    let mut contents: Vec<_> = keys.iter().map(&mut read).collect::<Result<_, _>>()?;
    deadlines::read(server, contents.iter_mut().filter_map(Content::record_mut), expiring).await?;
    Ok(contents)
}

/// A record with the expiry that `PTTL` has given. `None` if the key no longer exists.
pub(super) fn with_expiry<T: Server>(key: &[u8], now_ms: u64, ttl: &Reply) -> Result<Option<Record>, Failure> {
    let Reply::Integer(ttl_ms) = *ttl else { return Err(T::SIDE.refused("PTTL", ttl)) };
    Ok((ttl_ms != -2).then(|| Record::new(key, u64::try_from(ttl_ms).ok().map(|ttl_ms| now_ms.saturating_add(ttl_ms)))))
}
