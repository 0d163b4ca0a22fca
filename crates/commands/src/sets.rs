//! The commands of sets. [`members`](crate::members) has those that other types have too, and
//! [`algebra`](crate::algebra) combines several sets.

use resp::reply::Sink;
use state::{collection::Kind::Set, kv::Key};

use crate::{
    arguments::{Args, pop_count},
    collection::Collection,
    error::{Abort, Done, Error},
    members::{Shape, draw, remove_all, write_members},
    transaction::Transaction,
};

/// A command on a set.
pub enum Op<'a> {
    Add(Args<'a>),
    ContainsEach(Args<'a>),
    /// Without a count the reply is no array.
    Pop(Option<u64>),
    Move {
        to: &'a [u8],
        member: &'a [u8],
    },
}

/// `SPOP key [count]`
pub(crate) fn pop(args: Args<'_>) -> Result<Op<'_>, Error> {
    pop_count(&args[2..], || Error::SYNTAX).map(Op::Pop)
}

impl Op<'_> {
    pub(crate) fn run(&self, key: &Key, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let mut set = tx.open(key, Set)?;
        match *self {
            Self::Add(names) => {
                tx.check_members(names)?;
                let before = set.len();
                names.iter().try_for_each(|name| add(&mut set, name))?;
                reply.count(set.len() - before);
            }
            Self::ContainsEach(names) => {
                reply.array(names.len());
                names.iter().try_for_each(|name| set.get(name).map(|found| reply.count(found.is_some())))?;
            }
            Self::Pop(count) => {
                if !set.is_empty() && count.is_some_and(|count| count >= set.len()) {
                    // Valkey then reads the whole set.
                    tx.count_lookup(true);
                }
                let before = set.copy();
                let popped = draw(&before, count.unwrap_or(1).cast_signed(), Shape::Set, tx)?;
                remove_all(&mut set, &popped)?;
                match count {
                    Some(_) => write_members(Set, &popped, Shape::Set, reply),
                    None => reply.optional(popped.first().map(|member| &*member.name)),
                }
            }
            Self::Move { to, member } => reply.count(!set.is_empty() && move_member((key, &mut set), to, member, tx)?),
        }
        tx.store(key, set, self.event())
    }

    fn event(&self) -> &'static str {
        match self {
            Self::Add(_) => "sadd",
            Self::Pop(_) => "spop",
            Self::Move { .. } => "srem",
            Self::ContainsEach(_) => "",
        }
    }
}

/// Adding a member again is no write, and does not disturb a `WATCH`.
fn add(set: &mut Collection<'_>, name: &[u8]) -> Done {
    if set.get(name)?.is_none() { set.set(name, b"").map(drop) } else { Ok(()) }
}

/// Returns whether the source has the member.
fn move_member(
    (from, source): (&Key, &mut Collection<'_>),
    to: &[u8],
    member: &[u8],
    tx: &mut Transaction<'_>,
) -> Result<bool, Abort> {
    if from.as_bytes() == to {
        return Ok(source.get(member)?.is_some());
    }
    tx.change(&tx.key(to)?, Set, "sadd", |target| {
        let is_moved = source.remove(member)?;
        if is_moved { add(target, member).map(|()| true) } else { Ok(false) }
    })
}
