//! What the commands of several collection types share: counting, removing, sampling and scanning members, and replies.

use std::ops::RangeInclusive;

use resp::reply::Version;
use state::{
    collection::{Kind, Member, Order},
    kv::{Invalid, Key},
};

use super::{
    Args, Call, is,
    scan::{LOOKS_MAX, Scan, cursor},
};
use crate::{collection::Collection, errors::Error, integer, views::Abort};

/// A page of a scan ends early once it has read this many bytes.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// The most comparisons of bytes that matching a page may take on a connection's thread.
const LIGHT_MATCH_STEPS_MAX: usize = 4 << 20;
/// The bytes that a member adds to a reply beside its name and its value, rounded up.
const FRAMING_BYTES: usize = 16;

/// The form in which members are replied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    Names,
    /// The names, as a set.
    Set,
    Values,
    /// Names and values, as a map.
    Map,
    /// Each name with its value or score. In RESP3 each pair is an array.
    Pairs,
    /// Each name followed by its value or score.
    Flat,
}

/// The type that a command works on, by the first letter of its name.
pub(super) fn kind_of(args: Args<'_>) -> Kind {
    match args[0][0].to_ascii_lowercase() {
        b'h' => Kind::Hash,
        b's' => Kind::Set,
        b'z' => Kind::SortedSet,
        _ => Kind::List,
    }
}

impl<'a> Call<'a> {
    /// Opens the collection at a key.
    pub(super) fn open(&mut self, key: &[u8], kind: Kind) -> Result<(Key, Collection<'a>), Abort> {
        let key = self.key(key)?;
        let collection = self.transaction.collection(&key, kind)?;
        Ok((key, collection))
    }

    /// Runs `change` on the collection at a key, and stores it unless that fails.
    pub(super) fn change<T>(
        &mut self,
        key: &[u8],
        kind: Kind,
        change: impl FnOnce(&mut Collection<'a>) -> Result<T, Abort>,
    ) -> Result<T, Abort> {
        let (key, mut collection) = self.open(key, kind)?;
        let result = change(&mut collection)?;
        self.transaction.store(&key, collection)?;
        Ok(result)
    }

    /// Refuses names and values above `max_value_size`.
    pub(super) fn check_members(&self, members: Args<'_>) -> Result<(), Error> {
        if members.iter().all(|member| member.len() <= self.value_bytes_max()) {
            Ok(())
        } else {
            Err(Invalid::ValueTooLarge.into())
        }
    }

    /// Reads the members for a reply, and fails as soon as they exceed its bound.
    pub(super) fn collect<'m>(
        &self,
        kind: Kind,
        members: impl Iterator<Item = Result<Member<'m>, Abort>>,
    ) -> Result<Vec<Member<'m>>, Abort> {
        let mut bytes = 0;
        let bounded = |member: Result<Member<'m>, Abort>| {
            let member = member?;
            bytes += FRAMING_BYTES + kind.member_bytes(&member.name, &member.value) as usize;
            if bytes <= self.reply_bytes_max() { Ok(member) } else { Err(too_large(kind).into()) }
        };
        members.map(bounded).collect()
    }

    /// Replies with all members of a collection.
    pub(super) fn reply_all(&mut self, collection: &Collection<'_>, shape: Shape) -> Result<(), Abort> {
        let summary = collection.members.summary();
        let content_bytes = if shape == Shape::Names { 0 } else { summary.bytes };
        if content_bytes + summary.length * FRAMING_BYTES as u64 > self.reply_bytes_max() as u64 {
            return Err(too_large(summary.kind).into());
        }
        self.reply_members(summary.kind, collection.all(), shape)
    }

    pub(super) fn reply_members<'m>(
        &mut self,
        kind: Kind,
        members: impl Iterator<Item = Result<Member<'m>, Abort>>,
        shape: Shape,
    ) -> Result<(), Abort> {
        let shown =
            |member| if shape == Shape::Names { Member { value: Default::default(), ..member } } else { member };
        let members = self.collect(kind, members.map(|member| member.map(shown)))?;
        self.write_members(kind, &members, shape);
        Ok(())
    }

    pub(super) fn write_members(&mut self, kind: Kind, members: &[Member<'_>], shape: Shape) {
        let shape = if shape == Shape::Pairs && self.version == Version::Resp2 { Shape::Flat } else { shape };
        let mut reply = self.reply();
        match shape {
            Shape::Names | Shape::Values | Shape::Pairs => reply.array(members.len()),
            Shape::Set => reply.set(members.len()),
            Shape::Map => reply.map(members.len()),
            Shape::Flat => reply.array(2 * members.len()),
        }
        for member in members {
            if shape == Shape::Pairs {
                reply.array(2);
            }
            if shape != Shape::Values {
                reply.bytes(&member.name);
            }
            match shape {
                Shape::Names | Shape::Set => {}
                _ if kind == Kind::SortedSet => reply.double(member.score().number()),
                Shape::Values | Shape::Map | Shape::Pairs | Shape::Flat => reply.bytes(&member.value),
            }
        }
    }

    pub(super) fn random(&self) -> impl FnMut() -> u64 + use<'a> {
        let env = &self.redis.service.env;
        || env.random_u64()
    }
}

fn too_large(kind: Kind) -> Error {
    let instead = match kind {
        Kind::Hash => "HSCAN",
        Kind::Set => "SSCAN",
        Kind::SortedSet => "ZSCAN, or smaller ranges",
        Kind::List => "smaller ranges",
    };
    Error::invalid(format!("the reply would be over 16 MiB: use {instead}"))
}

/// Parses an integer within a range. `error` is the message for any other argument.
pub(super) fn bounded(text: &[u8], range: RangeInclusive<i64>, error: &'static str) -> Result<i64, Error> {
    integer::parse(text).filter(|number| range.contains(number)).ok_or(Error::text(error))
}

/// Parses the count of a pop.
pub(super) fn pop_count(text: &[u8]) -> Result<u64, Error> {
    bounded(text, 0..=i64::MAX, "value is out of range, must be positive").map(i64::unsigned_abs)
}

/// `HLEN`, `SCARD`, `ZCARD` and `LLEN`.
pub(super) fn length(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (_, collection) = call.open(args[1], kind_of(args))?;
    call.integer(collection.len())
}

/// `HDEL`, `SREM` and `ZREM`.
pub(super) fn remove(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let remove = |collection: &mut Collection<'_>| {
        args[2..].iter().try_fold(0, |count, name| Ok(count + u64::from(collection.remove(name)?)))
    };
    let count = call.change(args[1], kind_of(args), remove)?;
    call.integer(count)
}

/// `HEXISTS` and `SISMEMBER`.
pub(super) fn contains(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (_, collection) = call.open(args[1], kind_of(args))?;
    call.integer(collection.get(args[2])?.is_some())
}

/// `HRANDFIELD`, `SRANDMEMBER` and `ZRANDMEMBER`. A negative count allows repetitions.
pub(super) fn random(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let kind = kind_of(args);
    let count = args
        .get(2)
        .filter(|_| kind != Kind::Set || args.len() == 3)
        .map(|count| integer::argument(count))
        .transpose()?;
    let shape = match (kind, args.get(3..).unwrap_or_default()) {
        _ if count == Some(i64::MIN) => {
            return Err(Error::text(
                "value is out of range, value must between -9223372036854775807 and 9223372036854775807",
            )
            .into());
        }
        (_, []) => Shape::Names,
        (Kind::Hash, [option]) if is(option, "WITHVALUES") => Shape::Pairs,
        (Kind::SortedSet, [option]) if is(option, "WITHSCORES") => Shape::Pairs,
        _ => return Err(Error::SYNTAX.into()),
    };
    let ((_, collection), mut random) = (call.open(args[1], kind)?, call.random());
    match count {
        None => {
            let member = collection.sample(1, random)?.next().transpose()?;
            call.bytes_or_null(member.as_ref().map(|member| &*member.name))
        }
        Some(count @ 0..) => call.reply_members(kind, collection.sample(count.unsigned_abs(), random)?, shape),
        Some(count) => {
            let pick =
                |_| collection.sample(1, &mut random).map_or_else(|abort| Some(Err(abort)), |mut one| one.next());
            call.reply_members(kind, (count..0).map_while(pick), shape)
        }
    }
}

/// `HSCAN`, `SSCAN` and `ZSCAN`. The cursor is the hash of the next member, and so is valid on any node. A small
/// collection is one page.
pub(super) fn scan(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (kind, start) = (kind_of(args), cursor(args[2])?);
    let (_, collection) = call.open(args[1], kind)?;
    // Redis reads the options only if the key exists.
    let Scan { pattern, count, type_name } = Scan::parse(if collection.is_empty() { &[] } else { &args[3..] })?;
    if type_name.is_some() {
        return Err(Error::SYNTAX.into());
    }
    let count = if collection.members.is_inline() { usize::MAX } else { count.min(LOOKS_MAX) };
    let (mut page, mut bytes, mut next) = (Vec::<Member<'_>>::new(), 0, 0);
    for member in collection.scan(Order::Cursor(start)) {
        let member = member?;
        let is_full = page.len() >= count || bytes >= PAGE_BYTES_MAX;
        // Members with the same hash stay on one page.
        if is_full && page.last().is_some_and(|last| last.cursor() != member.cursor()) {
            next = member.cursor();
            break;
        }
        bytes += member.name.len() + member.value.len();
        page.push(member);
    }
    // Matching a long pattern can take long, which only a scan may.
    if pattern.len() * bytes > LIGHT_MATCH_STEPS_MAX && !call.transaction.has_extra_time {
        return Err(Abort::NeedsTime);
    }
    let page = call.transaction.matching(pattern, page)?;
    call.reply().array(2);
    call.reply().bytes(next.to_string().as_bytes());
    // Scores are text here in both versions of the protocol.
    let version = std::mem::replace(&mut call.version, Version::Resp2);
    call.write_members(kind, &page, if kind == Kind::Set { Shape::Names } else { Shape::Flat });
    call.version = version;
    Ok(())
}
