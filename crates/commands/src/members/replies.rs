//! Replies that consist of members, and their bound.

use resp::reply::{Sink, Version};
use state::collection::{Kind, Member};

use crate::{
    collection::Collection,
    error::{Abort, Done, Error},
    transaction::Transaction,
};

/// The bytes that a member adds to a reply beside its name and its value, rounded up.
const FRAMING_BYTES: u64 = 16;

/// The form in which members are replied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shape {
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
    /// As [`Shape::Flat`], with scores as text in both versions of the protocol.
    FlatText,
}

/// Fails if a reply with `count` members, which have `bytes` together, exceeds its bound.
pub(super) fn check_size(kind: Kind, count: u64, bytes: u64, tx: &Transaction<'_>) -> Result<(), Error> {
    if count.saturating_mul(FRAMING_BYTES).saturating_add(bytes) <= tx.reply_bytes_max() as u64 {
        return Ok(());
    }
    let instead = match kind {
        Kind::Hash => "HSCAN",
        Kind::Set => "SSCAN",
        Kind::SortedSet => "ZSCAN, or smaller ranges",
        Kind::List => "smaller ranges",
    };
    Err(Error::invalid(format!("the reply would be over 16 MiB: use {instead}")))
}

/// Reads the members for a reply of this shape, and fails as soon as they exceed its bound.
pub(crate) fn collect<'m>(
    kind: Kind,
    members: impl Iterator<Item = Result<Member<'m>, Abort>>,
    shape: Shape,
    tx: &Transaction<'_>,
) -> Result<Vec<Member<'m>>, Abort> {
    let (mut collected, mut bytes) = (Vec::new(), 0);
    for member in members {
        let member = member?;
        let member = if shape == Shape::Names { Member { value: Default::default(), ..member } } else { member };
        bytes += kind.member_bytes(&member.name, &member.value);
        collected.push(member);
        check_size(kind, collected.len() as u64, bytes, tx)?;
    }
    Ok(collected)
}

/// Replies with all members of a collection.
pub(crate) fn reply_all(collection: &Collection<'_>, shape: Shape, tx: &Transaction<'_>, reply: &mut dyn Sink) -> Done {
    let summary = collection.members.summary();
    check_size(summary.kind, summary.length, if shape == Shape::Names { 0 } else { summary.bytes }, tx)?;
    reply_members(summary.kind, collection.all(), shape, tx, reply)
}

pub(crate) fn reply_members<'m>(
    kind: Kind,
    members: impl Iterator<Item = Result<Member<'m>, Abort>>,
    shape: Shape,
    tx: &Transaction<'_>,
    reply: &mut dyn Sink,
) -> Done {
    collect(kind, members, shape, tx).map(|members| write_members(kind, &members, shape, reply))
}

pub(crate) fn write_members(kind: Kind, members: &[Member<'_>], shape: Shape, reply: &mut dyn Sink) {
    let shape = if shape == Shape::Pairs && reply.version() == Version::Resp2 { Shape::Flat } else { shape };
    match shape {
        Shape::Names | Shape::Values | Shape::Pairs => reply.array(members.len()),
        Shape::Set => reply.set(members.len()),
        Shape::Map => reply.map(members.len()),
        Shape::Flat | Shape::FlatText => reply.array(2 * members.len()),
    }
    for member in members {
        if shape == Shape::Pairs {
            reply.array(2);
        }
        if shape != Shape::Values {
            reply.bytes(&member.name);
        }
        match (shape, kind) {
            (Shape::Names | Shape::Set, _) => {}
            (Shape::FlatText, Kind::SortedSet) => reply.double_as_bytes(member.score().number()),
            (_, Kind::SortedSet) => reply.double(member.score().number()),
            (_, Kind::Hash | Kind::Set | Kind::List) => reply.bytes(&member.value),
        }
    }
}
