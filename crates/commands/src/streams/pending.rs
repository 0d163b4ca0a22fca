//! `XPENDING`

use resp::reply::Sink;

use super::{Op, Parsed, at_least_zero, group::Group, ids::Interval, replies::write_id, stream::Stream};
use crate::{
    arguments::{Args, is},
    error::{Abort, Done, Error},
    transaction::Transaction,
};

/// The bytes of a pending entry or consumer in a reply, beside the consumer's name.
const ITEM_BYTES: usize = 64;

/// The arguments of the form that lists pending entries.
pub struct Query<'a> {
    idle_ms_min: u64,
    ids: Interval,
    count: u64,
    consumer: Option<&'a [u8]>,
}

/// `XPENDING key group [[IDLE ms] start end count [consumer]]`
pub(crate) fn parse(args: Args<'_>) -> Parsed<'_> {
    let (idle_ms_min, rest) = match &args[3..] {
        [] => return Ok(Op::Pending(args[2], None)),
        rest if !(3..=6).contains(&rest.len()) => return Err(Error::SYNTAX),
        [name, ms, rest @ ..] if is(name, "IDLE") => (at_least_zero(ms)?, rest),
        rest => (0, rest),
    };
    let [start, end, count, rest @ ..] = rest else { return Err(Error::SYNTAX) };
    let (count, ids) = (at_least_zero(count)?, Interval::parse(start, end)?);
    Ok(Op::Pending(args[2], Some(Query { idle_ms_min, ids, count, consumer: rest.first().copied() })))
}

impl Query<'_> {
    pub(super) fn run(
        &self,
        stream: &Stream<'_>,
        group: &Group<'_>,
        tx: &Transaction<'_>,
        reply: &mut dyn Sink,
    ) -> Done {
        let (now_ms, all) = (tx.now_ms()?, group.pending(stream, self.ids, self.consumer)?);
        let idle = all
            .filter(|it| !it.as_ref().is_ok_and(|(_, it)| now_ms.saturating_sub(it.delivered_ms) < self.idle_ms_min));
        let listed = collect(idle.take(self.count as usize), |(_, pending)| &pending.consumer, tx)?;
        reply.array(listed.len());
        for (id, pending) in listed {
            tx.context.work.tick();
            reply.array(4);
            write_id(id, reply);
            reply.bytes(&pending.consumer);
            reply.count(now_ms.saturating_sub(pending.delivered_ms));
            reply.count(pending.deliveries);
        }
        Ok(())
    }
}

/// Replies with the number of pending entries, the first and the last of them, and their number for each consumer.
pub(super) fn summarize(stream: &Stream<'_>, group: &Group<'_>, tx: &Transaction<'_>, reply: &mut dyn Sink) -> Done {
    reply.array(4);
    reply.count(group.state.pending);
    let Some((first, _)) = group.pending(stream, Interval::ALL, None)?.next().transpose()? else {
        (0..2).for_each(|_| reply.null());
        reply.null_array();
        return Ok(());
    };
    write_id(first, reply);
    write_id(stream.ids_in_reverse(&group.prefix, Interval::after(first)).next().unwrap_or(Ok(first))?, reply);
    let busy = group.consumers(stream, b"").filter(|it| !it.as_ref().is_ok_and(|(_, consumer)| consumer.pending == 0));
    let busy = collect(busy, |(name, _)| name, tx)?;
    reply.array(busy.len());
    for (name, consumer) in busy {
        tx.context.work.tick();
        reply.array(2);
        reply.bytes(&name);
        reply.bytes(consumer.pending.to_string().as_bytes());
    }
    Ok(())
}

/// Reads the items of a reply, each of which has a name, and fails as soon as they exceed its bound.
pub(super) fn collect<T>(
    items: impl Iterator<Item = Result<T, Abort>>,
    name: fn(&T) -> &[u8],
    tx: &Transaction<'_>,
) -> Result<Vec<T>, Abort> {
    let mut bytes = 0;
    let count = |item: Result<T, Abort>| {
        let item = item?;
        bytes += ITEM_BYTES + name(&item).len();
        if bytes <= tx.reply_bytes_max() { Ok(item) } else { Err(Error::REPLY_TOO_LARGE.into()) }
    };
    items.map(count).collect()
}
