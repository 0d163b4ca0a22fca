//! The commands of lists. [`elements`] has the operations behind them, and [`blocking`](crate::blocking) the pops that wait.

use resp::reply::Sink;
use state::{collection::Kind::List, kv::Key};

pub(crate) use self::elements::End;
use crate::{
    arguments::{Args, bounded, choice, integer, pop_count},
    collection::{Collection, index_range},
    error::{Abort, Done, Error},
    members::{Shape, collect, reply_members, write_members},
    options::Options,
    transaction::Transaction,
};

mod elements;
mod gaps;

/// A command on a list. An invalid index is reported only if the list exists, as in Redis.
pub enum Op<'a> {
    Push {
        end: End,
        elements: Args<'a>,
        creates: bool,
    },
    /// Without a count the reply is no array.
    Pop(End, Option<u64>),
    Move(Move<'a>),
    Range(i64, i64),
    Trim(i64, i64),
    Get(Result<i64, Error>),
    Set(Result<i64, Error>, &'a [u8]),
    Insert {
        pivot: &'a [u8],
        element: &'a [u8],
        is_after: bool,
    },
    /// A negative count searches from the right, and 0 removes all.
    Remove(i64, &'a [u8]),
    Position(Position<'a>),
}

/// Moves one element to a list, which may be the same.
#[derive(Clone, Copy)]
pub struct Move<'a> {
    pub(crate) from_end: End,
    to: &'a [u8],
    to_end: End,
}

/// The arguments of `LPOS`. A count or a bound of 0 means all.
#[derive(Clone, Copy)]
pub struct Position<'a> {
    element: &'a [u8],
    rank: i64,
    count: Option<i64>,
    examined_max: i64,
}

type Parsed<'a> = Result<Op<'a>, Error>;

/// `<LPUSH | RPUSH | LPUSHX | RPUSHX> key element [element ...]`. The first two create the list.
pub(crate) fn push(args: Args<'_>, end: End, creates: bool) -> Parsed<'_> {
    Ok(Op::Push { end, elements: &args[2..], creates })
}

/// `<LPOP | RPOP> key [count]`
pub(crate) fn pop<'a>(args: Args<'a>, end: End, name: &str) -> Parsed<'a> {
    Ok(Op::Pop(end, pop_count(&args[2..], || Error::arity(name))?))
}

/// `LINSERT key <BEFORE | AFTER> pivot element`
pub(crate) fn insert(args: Args<'_>) -> Parsed<'_> {
    let is_after = choice(args[2], [("AFTER", true), ("BEFORE", false)]).ok_or(Error::SYNTAX)?;
    Ok(Op::Insert { pivot: args[3], element: args[4], is_after })
}

/// `LPOS key element [RANK rank] [COUNT count] [MAXLEN length]`
pub(crate) fn position(args: Args<'_>) -> Parsed<'_> {
    const RANK_ZERO: &str = "RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
        negative to start from the end of the list";
    let mut position = Position { element: args[2], rank: 1, count: None, examined_max: 0 };
    let mut options = Options::new(&args[3..]);
    while options.advance() {
        let value = options.value()?;
        match options.name() {
            b"RANK" if integer(value)? == 0 => return Err(Error::text(RANK_ZERO)),
            b"RANK" => position.rank = integer(value)?,
            b"COUNT" => position.count = Some(bounded(value, 0..=i64::MAX, "COUNT can't be negative")?),
            b"MAXLEN" => position.examined_max = bounded(value, 0..=i64::MAX, "MAXLEN can't be negative")?,
            _ => return Err(Error::SYNTAX),
        }
    }
    Ok(Op::Position(position))
}

impl Op<'_> {
    pub(crate) fn run(&self, key: &Key, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let pops = matches!(self, Self::Pop(..) | Self::Move(_));
        let mut list = if pops { tx.open_to_pop(key, List)? } else { tx.open(key, List)? };
        match *self {
            Self::Push { end, elements, creates } => {
                tx.check_members(elements)?;
                if creates || !list.is_empty() {
                    elements.iter().try_for_each(|element| list.push(end, element))?;
                }
                reply.count(list.len());
            }
            Self::Pop(end, None) => reply.optional(list.pop(end)?.as_deref()),
            Self::Pop(_, Some(_)) if list.is_empty() => reply.null_array(),
            Self::Pop(end, Some(count)) => pop_many(&mut list, end, count, tx, reply)?,
            Self::Move(to) => reply.optional(to.run(key, &mut list, tx)?.as_deref()),
            Self::Range(start, stop) => {
                reply_members(List, list.elements(index_range(start, stop, list.len())), Shape::Values, tx, reply)?;
            }
            Self::Trim(start, stop) => list.trim(index_range(start, stop, list.len())).map(|()| reply.ok())?,
            Self::Get(_) if list.is_empty() => reply.null(),
            Self::Get(ref index) => {
                let index = from_left(index.clone()?, list.len());
                reply.optional(index.map(|index| list.element(index)).transpose()?.flatten().as_deref());
            }
            Self::Set(..) if list.is_empty() => return Err(Error::NO_SUCH_KEY.into()),
            Self::Set(ref index, element) => {
                tx.check_members(&[element])?;
                let index = from_left(index.clone()?, list.len()).ok_or(Error::text("index out of range"))?;
                list.set_element(index, element).map(|()| reply.ok())?;
            }
            Self::Insert { pivot, element, is_after } => {
                tx.check_members(&[element])?;
                let pivot = list.find(pivot, End::Left, u64::MAX).next().transpose()?;
                match pivot {
                    Some(at) => list.insert(at + u64::from(is_after), element).map(|()| reply.count(list.len()))?,
                    None => reply.integer(if list.is_empty() { 0 } else { -1 }),
                }
            }
            Self::Remove(count, element) => {
                let found = list.find(element, searched_from(count), u64::MAX).take(all_if_zero(count) as usize);
                let mut found = found.collect::<Result<Vec<_>, _>>()?;
                found.sort_unstable();
                list.remove_at(&found).map(|()| reply.count(found.len()))?;
            }
            Self::Position(position) => position.run(&list, tx, reply)?,
        }
        tx.store(key, list, self.event())
    }

    fn event(&self) -> &'static str {
        match self {
            Self::Push { end, .. } => end.push_event(),
            Self::Pop(end, _) | Self::Move(Move { from_end: end, .. }) => end.pop_event(),
            Self::Trim(..) => "ltrim",
            Self::Set(..) => "lset",
            Self::Insert { .. } => "linsert",
            Self::Remove(..) => "lrem",
            Self::Range(..) | Self::Get(_) | Self::Position(_) => "",
        }
    }
}

impl<'a> Move<'a> {
    /// `LMOVE source destination <LEFT | RIGHT> <LEFT | RIGHT>`, and the same part of `BLMOVE`
    pub(crate) fn parse(args: Args<'a>) -> Result<Self, Error> {
        let end = |name| choice(name, [("LEFT", End::Left), ("RIGHT", End::Right)]).ok_or(Error::SYNTAX);
        Ok(Self { from_end: end(args[3])?, to: args[2], to_end: end(args[4])? })
    }

    /// `RPOPLPUSH source destination`, and the same part of `BRPOPLPUSH`
    pub(crate) fn right_to_left(args: Args<'a>) -> Self {
        Self { from_end: End::Right, to: args[2], to_end: End::Left }
    }

    /// Returns the element that it has moved. The caller stores the source.
    pub(crate) fn run(
        self,
        from: &Key,
        source: &mut Collection<'_>,
        tx: &mut Transaction<'_>,
    ) -> Result<Option<Vec<u8>>, Abort> {
        let Some(element) = source.pop(self.from_end)? else { return Ok(None) };
        if from.as_bytes() == self.to {
            source.push(self.to_end, &element)?;
            tx.announce(from, self.to_end.push_event());
        } else {
            tx.change(&tx.key(self.to)?, List, self.to_end.push_event(), |target| target.push(self.to_end, &element))?;
        }
        Ok(Some(element))
    }
}

impl Position<'_> {
    fn run(self, list: &Collection<'_>, tx: &Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let mut matches = list.find(self.element, searched_from(self.rank), all_if_zero(self.examined_max));
        matches.by_ref().take(self.rank.unsigned_abs() as usize - 1).try_for_each(|skipped| skipped.map(drop))?;
        let found = matches.take(all_if_zero(self.count.unwrap_or(1)) as usize).collect::<Result<Vec<_>, _>>()?;
        match self.count {
            Some(_) => reply.array(found.len()),
            None if found.is_empty() => reply.null(),
            None => {}
        }
        found.into_iter().try_for_each(|index| {
            reply.count(index);
            Ok(tx.check_reply(reply)?)
        })
    }
}

pub(crate) fn pop_many(
    list: &mut Collection<'_>,
    end: End,
    count: u64,
    tx: &Transaction<'_>,
    reply: &mut dyn Sink,
) -> Done {
    let (before, length, count) = (list.copy(), list.len(), count.min(list.len()));
    let (taken, kept) =
        if end == End::Left { (0..count, count..length) } else { (length - count..length, 0..length - count) };
    let mut popped = collect(List, before.elements(taken), Shape::Values, tx)?;
    if end == End::Right {
        popped.reverse();
    }
    list.trim(kept).map(|()| write_members(List, &popped, Shape::Values, reply))
}

/// An index from the left, for one that counts from the right if it is negative.
fn from_left(index: i64, length: u64) -> Option<u64> {
    u64::try_from(index).ok().or_else(|| length.checked_add_signed(index)).filter(|index| *index < length)
}

fn searched_from(count: i64) -> End {
    if count < 0 { End::Right } else { End::Left }
}

fn all_if_zero(count: i64) -> u64 {
    if count == 0 { u64::MAX } else { count.unsigned_abs() }
}
