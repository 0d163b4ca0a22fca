//! The pops that may wait. A run never waits: it replies null, and the connection tries again when an element arrives.

use std::time::Duration;

use resp::reply::Sink;
use state::{collection::Kind, kv::Key};

use crate::{
    arguments::{Args, double},
    collection::Collection,
    error::{Abort, Done, Error, ErrorKind},
    host::Waiter,
    lists::{End, Move},
    sorted_sets::{self, Order},
    transaction::Transaction,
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
}

impl<'a> BlockingPop<'a> {
    pub(crate) fn parse(args: Args<'a>, take: Take<'a>) -> Result<Self, Error> {
        let last = args.len() - 1;
        let seconds = double(args[last]).ok_or(Error::text("timeout is not a float or out of range"))?;
        let timeout = match (seconds * 1e3).ceil() {
            ..0.0 => return Err(Error::text("timeout is negative")),
            ms if ms >= i64::MAX as f64 => return Err(Error::text("timeout is out of range")),
            ms => Some(Duration::from_millis(ms as u64)).filter(|timeout| !timeout.is_zero()),
        };
        let keys = &args[1..if matches!(take, Take::Move(_)) { 2 } else { last }];
        if keys.len() > KEYS_MAX {
            return Err(Error::invalid(format!("too many keys: a blocking pop waits for at most {KEYS_MAX}")));
        }
        Ok(Self { keys, timeout, take })
    }

    /// The type of the collections that it pops from.
    pub fn kind(&self) -> Kind {
        if matches!(self.take, Take::Member(_)) { Kind::SortedSet } else { Kind::List }
    }

    /// Makes one attempt. There is no `waiter` inside an `EXEC` or a script.
    pub(crate) fn run(&self, waiter: Option<Waiter>, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let Some((key, mut collection)) = self.first_ready(waiter, tx)? else {
            if matches!(self.take, Take::Move(_)) {
                reply.null()
            } else {
                reply.null_array()
            }
            return Ok(());
        };
        match self.take {
            Take::Move(to) => reply.optional(to.run(&key, &mut collection, tx)?.as_deref()),
            Take::Element(end) => {
                reply.array(2);
                reply.bytes(key.as_bytes());
                reply.optional(collection.pop(end)?.as_deref());
            }
            Take::Member(order) => {
                for member in sorted_sets::take(&mut collection, order, 1, tx)? {
                    reply.array(3);
                    reply.bytes(key.as_bytes());
                    reply.bytes(&member.name);
                    reply.double(member.score().number());
                }
            }
        }
        let event = match self.take {
            Take::Element(end) | Take::Move(Move { from_end: end, .. }) => end.pop_event(),
            Take::Member(order) => order.pop_event(),
        };
        tx.store(&key, collection, event)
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
