//! The commands on single members of sorted sets. [`ranges`] has those on ranges, and [`spans`] the operations behind them.

use resp::reply::Sink;
use state::{
    collection::{Kind::SortedSet, Member, Score},
    kv::Key,
};

use self::{ranges::Query, spans::Span};
use crate::{
    arguments::{Args, double, is, pop_count},
    collection::Collection,
    error::{Abort, Done, Error},
    members::{Shape, collect, remove_all, write_members},
    options::Options,
    transaction::Transaction,
};

pub(crate) mod ranges;
pub(crate) mod spans;

/// A command on a sorted set.
pub enum Op<'a> {
    Add(Add, Vec<(f64, &'a [u8])>),
    Score(&'a [u8]),
    Scores(Args<'a>),
    Rank {
        member: &'a [u8],
        order: Order,
        with_score: bool,
    },
    /// Pops the first members in this order. Without a count the reply has no pairs.
    Pop(Order, Option<u64>),
    Range(Query<'a>),
    /// Stores a range of the set at this key.
    Store(&'a [u8], Query<'a>),
    Count(Span<'a>),
    Remove(Span<'a>),
}

/// The order of scores.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Order {
    Ascending,
    Descending,
}

impl Order {
    pub(crate) fn pop_event(self) -> &'static str {
        if self == Self::Ascending { "zpopmin" } else { "zpopmax" }
    }
}

type Parsed<'a> = Result<Op<'a>, Error>;

/// The options of `ZADD`.
#[derive(Clone, Copy, Default)]
pub struct Add {
    pub(crate) if_absent: bool,
    pub(crate) if_present: bool,
    pub(crate) if_greater: bool,
    pub(crate) if_less: bool,
    pub(crate) counts_changes: bool,
    pub(crate) increments: bool,
}

impl Add {
    /// Returns the options, and the arguments after them.
    fn parse(mut args: Args<'_>) -> Result<(Self, Args<'_>), Error> {
        let (mut add, mut options) = (Self::default(), Options::new(args));
        while options.advance() {
            match options.name() {
                b"NX" => add.if_absent = true,
                b"XX" => add.if_present = true,
                b"GT" => add.if_greater = true,
                b"LT" => add.if_less = true,
                b"CH" => add.counts_changes = true,
                b"INCR" => add.increments = true,
                _ => break,
            }
            args = options.rest;
        }
        if args.is_empty() || args.len() % 2 == 1 {
            Err(Error::SYNTAX)
        } else if add.if_absent && add.if_present {
            Err(Error::text("XX and NX options at the same time are not compatible"))
        } else if [add.if_absent, add.if_greater, add.if_less].into_iter().filter(|flag| *flag).count() > 1 {
            Err(Error::text("GT, LT, and/or NX options at the same time are not compatible"))
        } else if add.increments && args.len() > 2 {
            Err(Error::text("INCR option supports a single increment-element pair"))
        } else {
            Ok((add, args))
        }
    }

    /// Sets one member, unless an option forbids it. Returns its score, and whether it counts in the reply.
    fn apply(&self, set: &mut Collection<'_>, name: &[u8], given: f64) -> Result<Option<(Score, bool)>, Abort> {
        let old = set.score(name)?;
        if if old.is_some() { self.if_absent } else { self.if_present } {
            return Ok(None);
        }
        let number = old.filter(|_| self.increments).map_or(given, |old| old.number() + given);
        if number.is_nan() {
            return Err(Error::text("resulting score is not a number (NaN)").into());
        }
        let new = Score::new(number);
        if old.is_some_and(|old| (self.if_greater && new <= old) || (self.if_less && new >= old)) {
            return Ok(None);
        }
        if old != Some(new) {
            set.set(name, &new.value())?;
        }
        Ok(Some((new, old.is_none() || (self.counts_changes && old != Some(new)))))
    }
}

/// `ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]` and `ZINCRBY key increment member`
pub(crate) fn add(args: Args<'_>, increments: bool) -> Parsed<'_> {
    let (add, pairs) = Add::parse(&args[2..])?;
    let pairs = pairs.chunks(2).map(|pair| Some((double(pair[0])?, pair[1]))).collect::<Option<_>>();
    Ok(Op::Add(Add { increments: add.increments || increments, ..add }, pairs.ok_or(Error::NOT_A_FLOAT)?))
}

/// `<ZRANK | ZREVRANK> key member [WITHSCORE]`
pub(crate) fn rank<'a>(args: Args<'a>, order: Order, name: &str) -> Parsed<'a> {
    let with_score = match &args[3..] {
        [] => false,
        [option] if is(option, "WITHSCORE") => true,
        [_] => return Err(Error::SYNTAX),
        _ => return Err(Error::arity(name)),
    };
    Ok(Op::Rank { member: args[2], order, with_score })
}

/// `<ZPOPMIN | ZPOPMAX> key [count]`
pub(crate) fn pop(args: Args<'_>, order: Order) -> Parsed<'_> {
    Ok(Op::Pop(order, pop_count(&args[2..], || Error::SYNTAX)?))
}

impl Op<'_> {
    pub(crate) fn run(&self, key: &Key, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let mut set = match self {
            Self::Store(source, query) => {
                return query.store(&tx.key(source)?, key, tx).map(|count| reply.count(count));
            }
            Self::Pop(..) => tx.open_to_pop(key, SortedSet)?,
            _ => tx.open(key, SortedSet)?,
        };
        match *self {
            Self::Add(add, ref pairs) => {
                let (mut count, mut last) = (0, None);
                for (number, name) in pairs {
                    tx.check_members(&[name])?;
                    let (score, counts) = add.apply(&mut set, name, *number)?.unzip();
                    (count, last) = (count + i64::from(counts == Some(true)), score);
                }
                if add.increments { write_score(last, reply) } else { reply.integer(count) }
            }
            Self::Score(name) => write_score(set.score(name)?, reply),
            Self::Scores(names) => {
                reply.array(names.len());
                names.iter().try_for_each(|name| set.score(name).map(|score| write_score(score, reply)))?;
            }
            Self::Rank { member, order, with_score } => write_rank(&set, member, order, with_score, reply)?,
            Self::Pop(order, count) => {
                let popped = take(&mut set, order, count.unwrap_or(1), tx)?;
                write_members(SortedSet, &popped, if count.is_some() { Shape::Pairs } else { Shape::Flat }, reply);
            }
            Self::Range(ref query) => query.reply(&set, tx, reply)?,
            Self::Count(ref span) => reply.count(set.count(span)?),
            Self::Remove(ref span) => reply.count(set.remove_span(span)?),
            Self::Store(..) => unreachable!("it opens another key"),
        }
        tx.store(key, set, self.event())
    }

    pub(crate) fn event(&self) -> &'static str {
        match self {
            Self::Add(Add { increments: true, .. }, _) => "zincr",
            Self::Add(..) => "zadd",
            Self::Pop(order, _) => order.pop_event(),
            Self::Remove(Span::Ranks(..)) => "zremrangebyrank",
            Self::Remove(Span::Scores(..)) => "zremrangebyscore",
            Self::Remove(Span::Names(..) | Span::Empty) => "zremrangebylex",
            Self::Score(_)
            | Self::Scores(_)
            | Self::Rank { .. }
            | Self::Range(_)
            | Self::Count(_)
            | Self::Store(..) => "",
        }
    }
}

fn write_score(score: Option<Score>, reply: &mut dyn Sink) {
    match score {
        Some(score) => reply.double(score.number()),
        None => reply.null(),
    }
}

fn write_rank(set: &Collection<'_>, member: &[u8], order: Order, with_score: bool, reply: &mut dyn Sink) -> Done {
    match set.score(member)? {
        None if with_score => reply.null_array(),
        None => reply.null(),
        Some(score) => {
            let rank = set.rank(score, member)?;
            let rank = if order == Order::Descending { set.len() - 1 - rank } else { rank };
            if with_score {
                reply.array(2);
                reply.count(rank);
                reply.double(score.number());
            } else {
                reply.count(rank);
            }
        }
    }
    Ok(())
}

/// Removes the first `count` members in this order, or all if there are fewer.
pub(crate) fn take(
    set: &mut Collection<'_>,
    order: Order,
    count: u64,
    tx: &Transaction<'_>,
) -> Result<Vec<Member<'static>>, Abort> {
    let members = set.ordered(order == Order::Descending).take(count.min(set.len()) as usize);
    let popped = collect(SortedSet, members.map(|member| member.map(Member::into_owned)), Shape::Flat, tx)?;
    remove_all(set, &popped).map(|()| popped)
}
