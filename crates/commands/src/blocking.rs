//! The pops that may wait, and the reads of streams. A run never waits: it replies null, and the connection tries again when an
//! element arrives.

use std::{sync::Arc, time::Duration};

use resp::reply::Sink;
use state::{
    collection::{Kind, Member, Members, Source},
    kv::Key,
    query::Stored,
};

use crate::{
    arguments::{Args, Arguments, bounded, choice, double, is},
    collection::Collection,
    error::{Abort, Error, ErrorKind},
    host::{QueueName, Waiter},
    lists::{self, End, Move},
    sorted_sets::{self, Order},
    streams::Read,
    transaction::Transaction,
    work::Work,
};

/// The most keys that one pop waits for.
const KEYS_MAX: usize = 1_024;

/// A pop from the first of several keys that has an element.
pub struct BlockingPop<'a> {
    /// The keys.
    pub keys: Args<'a>,
    /// How long the client waits. `None` waits for ever.
    pub timeout: Option<Duration>,
    take: Take<'a>,
}

/// What a pop does with the collection that has an element.
#[derive(Clone, Copy)]
pub(crate) enum Take<'a> {
    Element(End),
    Member(Order),
    Move(Move<'a>),
    /// Up to so many.
    Elements(End, u64),
    Members(Order, u64),
    /// Reads from all keys that have entries.
    Entries(Read<'a>),
}

impl<'a> BlockingPop<'a> {
    /// `<BLPOP | BRPOP | BZPOPMIN | BZPOPMAX> key [key ...] timeout`, or a [`Move`] and its timeout
    pub(crate) fn parse(args: Args<'a>, take: Take<'a>) -> Result<Self, Error> {
        let last = args.len() - 1;
        let keys = &args[1..if matches!(take, Take::Move(_)) { 2 } else { last }];
        Self { keys, timeout: None, take }.waiting(seconds(args[last])?)
    }

    /// `numkeys key [key ...] side [COUNT count]`, after `LMPOP` with `LEFT` or `RIGHT`, or `ZMPOP` with `MIN` or `MAX`
    pub(crate) fn several(args: Args<'a>, kind: Kind) -> Result<Self, Error> {
        let keys = bounded(args[0], 1..=i64::MAX, "numkeys should be greater than 0")? as usize;
        let Some((keys, [side, options @ ..])) = args[1..].split_at_checked(keys) else { return Err(Error::SYNTAX) };
        let [first, last] = if kind == Kind::List { ["LEFT", "RIGHT"] } else { ["MIN", "MAX"] };
        let sides = [(first, (End::Left, Order::Ascending)), (last, (End::Right, Order::Descending))];
        let (end, order) = choice(side, sides).ok_or(Error::SYNTAX)?;
        let (count, rest) = match options {
            [name, count, rest @ ..] if is(name, "COUNT") => {
                (bounded(count, 1..=i64::MAX, "count should be greater than 0")? as u64, rest)
            }
            rest => (1, rest),
        };
        let take = if kind == Kind::List { Take::Elements(end, count) } else { Take::Members(order, count) };
        if rest.is_empty() { Ok(Self { keys, timeout: None, take }) } else { Err(Error::SYNTAX) }
    }

    /// `<BLMPOP | BZMPOP> timeout numkeys key [key ...] side [COUNT count]`
    pub(crate) fn await_several(args: Args<'a>, kind: Kind) -> Result<Self, Error> {
        Self::several(&args[2..], kind)?.waiting(seconds(args[1])?)
    }

    pub(crate) fn entries(read: Read<'a>) -> Self {
        Self { keys: read.keys, timeout: None, take: Take::Entries(read) }
    }

    /// The same pop with a timeout. Zero waits for ever.
    pub(crate) fn waiting(self, timeout: Duration) -> Result<Self, Error> {
        if self.keys.len() > KEYS_MAX {
            return Err(Error::of(
                ErrorKind::TooLarge,
                format!("too many keys: a blocking pop waits for at most {KEYS_MAX}"),
            ));
        }
        Ok(Self { timeout: Some(timeout).filter(|timeout| !timeout.is_zero()), ..self })
    }

    /// The type of the collections that it pops from.
    pub fn kind(&self) -> Kind {
        match self.take {
            Take::Element(_) | Take::Elements(..) | Take::Move(_) => Kind::List,
            Take::Member(_) | Take::Members(..) => Kind::SortedSet,
            Take::Entries(_) => Kind::Stream,
        }
    }

    /// The group among whose consumers it waits, or an empty name. `None` for `XREAD`, which takes nothing from others.
    pub fn group(&self) -> Option<&'a [u8]> {
        if let Take::Entries(read) = self.take { read.reader.map(|(group, _)| group) } else { Some(&[]) }
    }

    /// Whether it must be [pinned](BlockingPop::pin) before it waits.
    pub fn is_relative(&self) -> bool {
        matches!(self.take, Take::Entries(read) if read.is_relative())
    }

    /// The command's `args`, with the present ids in place of `$` and `+`.
    ///
    /// # Errors
    /// As a run.
    pub fn pin(&self, args: Args<'_>, tx: &mut Transaction<'_>) -> Result<Arguments, Abort> {
        if let Take::Entries(read) = self.take { read.pin(args, tx) } else { Ok(Arguments::new(args)) }
    }

    /// For how many waiters the key at this position has something, if it holds `stored`.
    pub fn available(
        &self,
        (at, key): (usize, &Key),
        stored: Option<&Stored>,
        source: Source<'_>,
        work: &Work<'_>,
    ) -> u64 {
        let summary = stored.and_then(Stored::summary).filter(|summary| summary.kind == self.kind());
        let Take::Entries(read) = self.take else { return summary.map_or(0, |summary| summary.length) };
        let members =
            summary.and(stored).and_then(|stored| Members::of(stored).ok()?).unwrap_or(Members::new(Kind::Stream));
        read.available(at, key.clone(), Collection::new(Arc::new(members), false, source, work))
    }

    /// Makes one attempt, and returns whether it has found anything. There is no `waiter` inside an `EXEC` or a script.
    pub(crate) fn run(
        &self,
        waiter: Option<Waiter>,
        tx: &mut Transaction<'_>,
        reply: &mut dyn Sink,
    ) -> Result<bool, Abort> {
        if let Take::Entries(read) = &self.take {
            return self.read(read, waiter, tx, reply);
        }
        let Some((key, mut collection)) = self.first_ready(waiter, tx)? else {
            if matches!(self.take, Take::Move(_)) {
                reply.null()
            } else {
                reply.null_array()
            }
            return Ok(false);
        };
        let mut begin = |length| {
            reply.array(length);
            reply.bytes(key.as_bytes());
        };
        let event = match self.take {
            Take::Move(to) => {
                reply.optional(to.run(&key, &mut collection, tx)?.as_deref());
                to.from_end.pop_event()
            }
            Take::Element(end) => {
                begin(2);
                reply.optional(collection.pop(end)?.as_deref());
                end.pop_event()
            }
            Take::Elements(end, count) => {
                begin(2);
                lists::pop_many(&mut collection, end, count, tx, reply).map(|()| end.pop_event())?
            }
            Take::Member(order) => {
                begin(3);
                sorted_sets::take(&mut collection, order, 1, tx)?.iter().for_each(|member| write_scored(member, reply));
                order.pop_event()
            }
            Take::Members(order, count) => {
                begin(2);
                let members = sorted_sets::take(&mut collection, order, count, tx)?;
                reply.array(members.len());
                for member in &members {
                    tx.context.work.tick();
                    reply.array(2);
                    write_scored(member, reply);
                }
                order.pop_event()
            }
            Take::Entries(_) => unreachable!("it was done above"),
        };
        tx.store(&key, collection, event).map(|()| true)
    }

    /// Reads streams. A blocked consumer gets a key's entries only if it is next in its group's queue.
    fn read(
        &self,
        read: &Read<'_>,
        waiter: Option<Waiter>,
        tx: &mut Transaction<'_>,
        reply: &mut dyn Sink,
    ) -> Result<bool, Abort> {
        let Some((waiter, group)) = waiter.zip(self.group()) else { return read.run(None, tx, reply) };
        let (host, queue) = (tx.context.host, QueueName { group, ..tx.queue_name(&[], Kind::Stream) });
        let has_found =
            read.run(Some(&|key, count| host.is_next(QueueName { key, ..queue }, waiter, count)), tx, reply)?;
        if has_found {
            self.keys.iter().for_each(|key| host.leave(QueueName { key, ..queue }, waiter.ticket));
        }
        Ok(has_found)
    }

    /// Opens the first collection that has an element for this client. A blocked client must also be next in the queue.
    fn first_ready<'t>(
        &self,
        waiter: Option<Waiter>,
        tx: &mut Transaction<'t>,
    ) -> Result<Option<(Key, Collection<'t>)>, Abort> {
        let (host, kind) = (tx.context.host, self.kind());
        for name in self.keys {
            let key = tx.key(name)?;
            let Some(waiter) = waiter else {
                match tx.open_to_pop(&key, kind)? {
                    collection if collection.is_empty() => continue,
                    collection => return Ok(Some((key, collection))),
                }
            };
            let collection = match tx.open(&key, kind) {
                Err(Abort::Error(Error { kind: ErrorKind::WrongType, .. })) if waiter.has_waited => continue,
                opened => opened?,
            };
            if host.is_next(tx.queue_name(name, kind), waiter, collection.len()) {
                self.keys.iter().for_each(|name| host.leave(tx.queue_name(name, kind), waiter.ticket));
                return Ok(Some((key, collection)));
            }
        }
        Ok(None)
    }
}

fn write_scored(member: &Member<'_>, reply: &mut dyn Sink) {
    reply.bytes(&member.name);
    reply.double(member.score().number());
}

fn seconds(text: &[u8]) -> Result<Duration, Error> {
    match (double(text).ok_or(Error::text("timeout is not a float or out of range"))? * 1e3).ceil() {
        ..0.0 => Err(Error::text("timeout is negative")),
        ms if ms >= i64::MAX as f64 => Err(Error::text("timeout is out of range")),
        ms => Ok(Duration::from_millis(ms as u64)),
    }
}
