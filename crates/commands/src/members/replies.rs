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
/// The members of a reply are collected in buffers of about this size.
const PAGE_BYTES: usize = 30 * 1024;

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
        Kind::List | Kind::Stream => "smaller ranges",
    };
    Err(Error { text: format!("the reply would be over 16 MiB: use {instead}").into(), ..Error::REPLY_TOO_LARGE })
}

/// Reads the members for a reply of this shape, and fails as soon as they exceed its bound.
pub(crate) fn collect<'m>(
    kind: Kind,
    members: impl Iterator<Item = Result<Member<'m>, Abort>>,
    shape: Shape,
    tx: &Transaction<'_>,
) -> Result<Vec<Member<'m>>, Abort> {
    bounded(kind, members, shape, tx).collect()
}

fn bounded<'m>(
    kind: Kind,
    members: impl Iterator<Item = Result<Member<'m>, Abort>>,
    shape: Shape,
    tx: &Transaction<'_>,
) -> impl Iterator<Item = Result<Member<'m>, Abort>> {
    let mut bytes = 0;
    (1..).zip(members).map(move |(count, member)| {
        let member = member?;
        let member = if shape == Shape::Names { Member { value: Default::default(), ..member } } else { member };
        bytes += kind.member_bytes(&member.name, &member.value);
        check_size(kind, count, bytes, tx)?;
        Ok(member)
    })
}

/// Replies with all members of a collection.
pub(crate) fn reply_all(collection: &Collection<'_>, shape: Shape, tx: &Transaction<'_>, reply: &mut dyn Sink) -> Done {
    let summary = collection.members.summary();
    let has_all_bytes = shape != Shape::Names && collection.len() == summary.length;
    check_size(summary.kind, collection.len(), if has_all_bytes { summary.bytes } else { 0 }, tx)?;
    if let Some(all) = collection.compact()? {
        return reply_members(summary.kind, all.into_iter().map(Ok), shape, tx, reply);
    }
    reply_members(summary.kind, collection.all(), shape, tx, reply)
}

pub(crate) fn reply_members<'m>(
    kind: Kind,
    members: impl Iterator<Item = Result<Member<'m>, Abort>>,
    shape: Shape,
    tx: &Transaction<'_>,
    reply: &mut dyn Sink,
) -> Done {
    // A million small allocations would keep the allocator locked for other threads when they are freed.
    let mut pages: Vec<(Vec<u8>, Vec<[u32; 2]>)> = Vec::new();
    for member in bounded(kind, members, shape, tx) {
        let Member { name, value } = member?;
        let (bytes, lengths) = match pages.last_mut() {
            Some(page) if page.0.len() < PAGE_BYTES => page,
            _ => pages.push_mut(Default::default()),
        };
        bytes.reserve(name.len() + value.len());
        bytes.extend_from_slice(&name);
        bytes.extend_from_slice(&value);
        lengths.push([name.len() as u32, value.len() as u32]);
    }
    let shape = begin(pages.iter().map(|(_, lengths)| lengths.len()).sum(), shape, reply);
    for (bytes, lengths) in pages {
        let mut rest = &bytes[..];
        for lengths in lengths {
            let [name, value] = lengths.map(|length| rest.split_off(..length as usize).unwrap_or_default().into());
            write_member(kind, &Member { name, value }, shape, reply);
            tx.context.work.tick();
        }
    }
    Ok(())
}

pub(crate) fn write_members(kind: Kind, members: &[Member<'_>], shape: Shape, reply: &mut dyn Sink) {
    let shape = begin(members.len(), shape, reply);
    members.iter().for_each(|member| write_member(kind, member, shape, reply));
}

/// Begins a reply of `count` members, and returns their shape in its protocol.
fn begin(count: usize, shape: Shape, reply: &mut dyn Sink) -> Shape {
    let shape = if shape == Shape::Pairs && reply.version() == Version::Resp2 { Shape::Flat } else { shape };
    match shape {
        Shape::Names | Shape::Values | Shape::Pairs => reply.array(count),
        Shape::Set => reply.set(count),
        Shape::Map => reply.map(count),
        Shape::Flat | Shape::FlatText => reply.array(2 * count),
    }
    shape
}

fn write_member(kind: Kind, member: &Member<'_>, shape: Shape, reply: &mut dyn Sink) {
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
        (_, Kind::Hash | Kind::Set | Kind::List | Kind::Stream) => reply.bytes(&member.value),
    }
}
