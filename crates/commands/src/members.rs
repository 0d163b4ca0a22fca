//! The commands that several types of collections share: counting, removing, sampling and scanning members.

use resp::reply::Sink;
use state::{
    collection::{Kind, Member, Order},
    kv::Key,
};

pub(crate) use self::replies::{Shape, collect, reply_all, reply_members, write_members};
use crate::{
    arguments::{Args, integer, is},
    collection::Collection,
    error::{Abort, Done, Error},
    options::Options,
    transaction::Transaction,
};

mod replies;

/// The default `COUNT` of a scan.
pub(crate) const COUNT_DEFAULT: usize = 10;
/// One call of a scan stops after examining about this many keys or members, whatever its `COUNT`.
pub(crate) const EXAMINED_MAX: usize = 10_000;
/// A page of a scan ends early once it has read this many bytes.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// A command on the members of a collection.
pub enum Op<'a> {
    Length,
    Contains(&'a [u8]),
    /// The members, and the event that announces their removal.
    Remove(Args<'a>, &'static str),
    All(Shape),
    /// A negative count allows repetitions. Without a count the reply is no array.
    Random(Option<i64>, Shape),
    /// Redis reports invalid options only if the key exists.
    Scan(u64, Result<ScanOptions<'a>, Error>),
}

/// The options of a scan of keys or members.
#[derive(Clone, Copy)]
pub struct ScanOptions<'a> {
    pub(crate) pattern: &'a [u8],
    pub(crate) count: usize,
    /// The type that the keys must have.
    pub(crate) type_name: Option<&'a [u8]>,
    /// Whether the reply has no values or scores.
    only_names: bool,
}

impl<'a> ScanOptions<'a> {
    /// `only_names` is the option that leaves the values out, if the command has one.
    pub(crate) fn parse(args: Args<'a>, only_names: Option<&[u8]>) -> Result<Self, Error> {
        let (mut scan, mut options) =
            (Self { pattern: b"*", count: COUNT_DEFAULT, type_name: None, only_names: false }, Options::new(args));
        while options.advance() {
            if Some(options.name()) == only_names {
                scan.only_names = true;
                continue;
            } else if let Some((option, command)) =
                [("NOVALUES", "HSCAN"), ("NOSCORES", "ZSCAN")].iter().find(|it| is(options.given, it.0))
            {
                return Err(Error::invalid(format!("{option} option can only be used in {command}")));
            }
            let value = options.value()?;
            match options.name() {
                b"MATCH" => scan.pattern = value,
                b"TYPE" => scan.type_name = Some(value),
                b"COUNT" if let count @ 1.. = integer(value)? => scan.count = count as usize,
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(scan)
    }
}

/// Parses a cursor. As in Redis, it may have leading zeros, and an empty string means 0.
pub(crate) fn cursor(text: &[u8]) -> Result<u64, Error> {
    let digit = |number: u64, digit: &u8| number.checked_mul(10)?.checked_add(char::from(*digit).to_digit(10)?.into());
    text.iter().try_fold(0, digit).ok_or(Error::text("invalid cursor"))
}

/// `<HSCAN | SSCAN | ZSCAN> key cursor [MATCH pattern] [COUNT count] [NOVALUES | NOSCORES]`
pub(crate) fn scan<'a>(args: Args<'a>, only_names: Option<&[u8]>) -> Result<Op<'a>, Error> {
    let options = ScanOptions::parse(&args[3..], only_names);
    Ok(Op::Scan(cursor(args[2])?, options.and_then(|it| it.type_name.is_none().then_some(it).ok_or(Error::SYNTAX))))
}

/// `HRANDFIELD key [count [WITHVALUES]]`, `ZRANDMEMBER key [count [WITHSCORES]]` and `SRANDMEMBER key [count]`
pub(crate) fn random<'a>(args: Args<'a>, with_values: Option<&str>) -> Result<Op<'a>, Error> {
    let count = match args[2..] {
        [] => return Ok(Op::Random(None, Shape::Names)),
        [_, _, ..] if with_values.is_none() => return Err(Error::SYNTAX),
        [count, ..] => integer(count)?,
    };
    match args[3..] {
        _ if count == i64::MIN => {
            Err(Error::text("value is out of range, value must between -9223372036854775807 and 9223372036854775807"))
        }
        [] => Ok(Op::Random(Some(count), Shape::Names)),
        [option] if with_values.is_some_and(|name| is(option, name)) => Ok(Op::Random(Some(count), Shape::Pairs)),
        _ => Err(Error::SYNTAX),
    }
}

impl Op<'_> {
    pub(crate) fn run(&self, key: &Key, kind: Kind, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let mut collection = tx.open(key, kind)?;
        if !matches!(self, Self::Contains(_) | Self::Remove(..)) {
            collection.check_logged()?;
        }
        match *self {
            Self::Length => reply.count(collection.len()),
            Self::Contains(name) => reply.count(collection.get(name)?.is_some()),
            Self::All(shape) => reply_all(&collection, shape, tx, reply)?,
            Self::Remove(names, event) => {
                let before = collection.len();
                names.iter().try_for_each(|name| collection.remove(name).map(drop))?;
                reply.count(before - collection.len());
                tx.store(key, collection, event)?;
            }
            Self::Random(None, shape) => {
                reply.optional(draw(&collection, 1, shape, tx)?.first().map(|member| &*member.name));
            }
            Self::Random(Some(count), shape) => {
                write_members(kind, &draw(&collection, count, shape, tx)?, shape, reply)
            }
            Self::Scan(_, _) if collection.is_empty() => write_page(kind, 0, (&[], true), reply),
            Self::Scan(start, ref options) => {
                let options = options.clone()?;
                let (next, page) = page(&collection, start, options)?;
                write_page(kind, next, (&page, options.only_names), reply);
            }
        }
        Ok(())
    }
}

/// Random members in a random order, for a reply of this shape. A negative count allows repetitions.
pub(crate) fn draw<'c>(
    collection: &'c Collection<'_>,
    count: i64,
    shape: Shape,
    tx: &Transaction<'c>,
) -> Result<Vec<Member<'c>>, Abort> {
    let (caches, kind, distinct) = (tx.context.host.caches(), collection.kind(), count >= 0);
    let count = if distinct || collection.is_empty() {
        collection.len().min(count.unsigned_abs())
    } else {
        count.unsigned_abs()
    };
    replies::check_size(kind, count, 0, tx)?;
    let mut members = collect(kind, collection.sample(count, distinct, caches)?, shape, tx)?;
    for last in (1..members.len()).rev() {
        members.swap(last, (caches.random() % (last as u64 + 1)) as usize);
    }
    Ok(members)
}

/// Removes members that were read from the same collection.
pub(crate) fn remove_all(collection: &mut Collection<'_>, members: &[Member<'_>]) -> Done {
    if members.len() as u64 == collection.len() {
        collection.clear();
        return Ok(());
    }
    members.iter().try_for_each(|member| collection.remove(&member.name).map(drop))
}

/// One page of a scan, and the next cursor. The cursor is the hash of the next member, and so is valid on any node. A
/// small collection is one page.
fn page<'c>(
    collection: &'c Collection<'_>,
    start: u64,
    options: ScanOptions<'_>,
) -> Result<(u64, Vec<Member<'c>>), Abort> {
    if let Some(all) = collection.compact()? {
        return Ok((0, collection.work.matching(options.pattern, all)?));
    }
    let count = if collection.members.is_inline() { usize::MAX } else { options.count.min(EXAMINED_MAX) };
    let (mut page, mut bytes, mut next) = (Vec::<Member<'_>>::new(), 0, 0);
    let mut last = None;
    for (examined, member) in collection.scan_with_expired(Order::Cursor(start)).enumerate() {
        let member = member?;
        let is_full = page.len() >= count || bytes >= PAGE_BYTES_MAX || examined >= EXAMINED_MAX;
        // Members with the same hash stay on one page.
        if last.replace(member.cursor()) != last && is_full {
            next = member.cursor();
            break;
        }
        bytes += member.name.len() + member.value.len();
        if !collection.hides(&member.name)? {
            page.push(member);
        }
    }
    Ok((next, collection.work.matching(options.pattern, page)?))
}

fn write_page(kind: Kind, next: u64, (page, only_names): (&[Member<'_>], bool), reply: &mut dyn Sink) {
    reply.array(2);
    reply.bytes(next.to_string().as_bytes());
    write_members(kind, page, if only_names || kind == Kind::Set { Shape::Names } else { Shape::FlatText }, reply);
}
