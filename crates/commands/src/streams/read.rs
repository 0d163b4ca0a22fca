//! `XREAD` and `XREADGROUP`. They wait as [blocking pops](crate::blocking) do.

use std::time::Duration;

use resp::reply::{Sink, Version};
use state::collection::stream::{ENTRIES, Id, Pending};

use super::{
    at_least_zero,
    group::Group,
    ids::{self, Interval},
    replies::{self, Page},
    stream::{Entry, Stream},
};
use crate::{
    arguments::{Args, Arguments, integer},
    collection::Collection,
    error::{Abort, Done, Error},
    options::Options,
    transaction::Transaction,
};

/// A read of several streams.
#[derive(Clone, Copy, Default)]
pub(crate) struct Read<'a> {
    pub(crate) keys: Args<'a>,
    /// Where each stream is read from. Redis checks each after its key.
    starts: Args<'a>,
    /// The time after `BLOCK`.
    pub(crate) block: Option<Duration>,
    count: usize,
    /// The group and the consumer.
    pub(crate) reader: Option<(&'a [u8], &'a [u8])>,
    needs_acknowledgement: bool,
}

impl<'a> Read<'a> {
    /// `XREAD [COUNT count] [BLOCK ms] STREAMS key [key ...] id [id ...]`. `XREADGROUP` adds `GROUP group consumer [NOACK]`.
    pub(crate) fn parse(args: Args<'a>, has_group: bool) -> Result<Self, Error> {
        let (mut read, mut options) =
            (Self { needs_acknowledgement: true, ..Self::default() }, Options::new(&args[1..]));
        while options.advance() && options.name() != b"STREAMS" {
            match options.name() {
                b"BLOCK" => read.block = Some(timeout(options.value()?)?),
                b"COUNT" => read.count = at_least_zero(options.value()?)? as usize,
                b"GROUP" if !options.has(2) => return Err(Error::SYNTAX),
                b"GROUP" if has_group => read.reader = Some((options.value()?, options.value()?)),
                b"NOACK" if has_group => read.needs_acknowledgement = false,
                name @ (b"GROUP" | b"NOACK") => {
                    let hint = "option is only supported by XREADGROUP. You called XREAD instead.";
                    return Err(Error::invalid(format!("The {} {hint}", name.escape_ascii())));
                }
                _ => return Err(Error::SYNTAX),
            }
        }
        read.count = if read.count == 0 { usize::MAX } else { read.count };
        let streams @ [_, ..] = options.rest else { return Err(Error::SYNTAX) };
        if streams.len() % 2 == 1 {
            let (name, sign) = if has_group { ("xreadgroup", '>') } else { ("xread", '$') };
            let text = format!(
                "Unbalanced '{name}' list of streams: for each stream key an ID or '{sign}' must be specified."
            );
            return Err(Error::invalid(text));
        }
        (read.keys, read.starts) = streams.split_at(streams.len() / 2);
        if has_group && read.reader.is_none() {
            Err(Error::text("Missing GROUP option for XREADGROUP"))
        } else {
            Ok(read)
        }
    }

    /// The positions of the keys among valid arguments.
    pub(crate) fn positions(args: Args<'_>) -> Option<std::ops::Range<usize>> {
        let count = Read::parse(args, false).or_else(|_| Read::parse(args, true)).ok()?.keys.len();
        Some(args.len() - 2 * count..args.len() - count)
    }

    /// The group that reads a stream, and the id after which it reads. Without an id it gets the undelivered entries.
    fn start(&self, at: usize, stream: &Stream<'_>) -> Result<(Option<Group<'a>>, Option<Id>), Abort> {
        let missing = |key: &str, name: &str| {
            format!("No such key '{key}' or consumer group '{name}' in XREADGROUP with GROUP option")
        };
        let group = self.reader.map(|(name, _)| Group::require(stream, name, missing)).transpose()?;
        let after = match (self.starts[at], &group) {
            (b">", Some(_)) => return Ok((group, None)),
            (b">", None) => Err(Error::text(
                "The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
            )),
            (&[sign @ (b'$' | b'+')], Some(_)) => Err(Error::invalid(format!(
                "The {0} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by \
                 specifying a proper ID, or use the > ID to get new messages. The {0} ID would just return an empty result set.",
                char::from(sign)
            ))),
            (b"$", None) => Ok(stream.counters.last_id),
            (b"+", None) => Ok(stream.counters.last_id.previous().unwrap_or_default()),
            (id, _) => ids::exact(id),
        }?;
        let is_undelivered = group.is_some() && after == Id::MAX;
        Ok((group, (!is_undelivered).then_some(after)))
    }

    /// Whether a start depends on the moment at which the command arrives.
    pub(crate) fn is_relative(&self) -> bool {
        self.reader.is_none() && self.starts.iter().any(|start| matches!(*start, b"$" | b"+"))
    }

    /// The command's `args`, with the present id for each start.
    pub(crate) fn pin(&self, args: Args<'_>, tx: &mut Transaction<'_>) -> Result<Arguments, Abort> {
        let id = |at: usize| Ok(self.start(at, &Stream::open(self.keys[at], tx)?)?.1.unwrap_or_default().to_string());
        let ids = (0..self.keys.len()).map(id).collect::<Result<Vec<_>, Abort>>()?;
        let others = args[..args.len() - ids.len()].iter().copied();
        Ok(Arguments::new(&Vec::from_iter(others.chain(ids.iter().map(String::as_bytes)))))
    }

    /// For about how many waiting readers a stream has entries. All of them must learn of an error.
    pub(crate) fn available(&self, at: usize, key: state::kv::Key, members: Collection<'_>) -> u64 {
        let count = || {
            let stream = Stream::of(key, members)?;
            match self.start(at, &stream)? {
                (Some(group), _) => undelivered(&stream, &group),
                (None, after) => Ok(if has_after(&stream, after.unwrap_or_default())? { u64::MAX } else { 0 }),
            }
        };
        count().unwrap_or(u64::MAX)
    }

    /// Replies, and returns whether it has found anything. `is_next` says whether one of so many undelivered entries of a key is
    /// for this consumer.
    pub(crate) fn run(
        &self,
        is_next: Option<IsNext<'_>>,
        tx: &mut Transaction<'_>,
        reply: &mut dyn Sink,
    ) -> Result<bool, Abort> {
        // No stream changes if a later one is refused.
        tx.lookups.are_counted = false;
        for (at, key) in self.keys.iter().enumerate().filter(|_| self.keys.len() > 1) {
            self.start(at, &Stream::open(key, tx)?)?;
        }
        tx.lookups.are_counted = true;
        let (group_name, consumer) = self.reader.unwrap_or_default();
        let (mut page, mut found) = (Page::new(group_name.len() + consumer.len(), tx), Vec::new());
        let (mut spare, count_each) = page.spare(self.keys.len());
        for (at, key) in self.keys.iter().enumerate() {
            // A stream with a long backlog does not starve the later ones.
            let (page, count) = if page.is_full() { (&mut spare, count_each) } else { (&mut page, usize::MAX) };
            let read = Self { count: self.count.min(count), ..*self };
            let (hits, mut stream) = (tx.hits, Stream::open(key, tx)?);
            // Valkey looks each stream up twice.
            tx.count_lookup(tx.hits > hits);
            let (mut group, after) = self.start(at, &stream)?;
            let now_ms = tx.now_ms()?;
            group.iter_mut().try_for_each(|group| group.see(&mut stream, consumer, now_ms))?;
            let entries = match (&mut group, after) {
                _ if page.is_full() => None,
                (Some(group), Some(after)) => Some(read.redeliver(&mut stream, group, after, (page, now_ms))?),
                (Some(group), None) => match is_next {
                    Some(is_next) if !is_next(key, undelivered(&stream, group)?) => None,
                    _ => read.deliver(&mut stream, group, (page, now_ms))?,
                },
                (None, after) => read.entries(&stream, after.unwrap_or_default(), page)?,
            };
            found.extend(entries.map(|entries| (*key, entries)));
            group.map_or(Ok(()), |group| group.save(&mut stream))?;
            stream.store(tx)?;
        }
        write(&found, tx, reply).map(|()| !found.is_empty())
    }

    /// The entries after an id, if there are any.
    fn entries(&self, stream: &Stream<'_>, after: Id, page: &mut Page) -> Result<Option<Vec<Entry>>, Abort> {
        let entries = page.take(stream.entries(Interval::after(after), false).take(self.count))?;
        Ok(Some(entries).filter(|entries| !entries.is_empty()))
    }

    /// Gives the consumer the group's next entries.
    fn deliver(
        &self,
        stream: &mut Stream<'_>,
        group: &mut Group<'_>,
        (page, now_ms): (&mut Page, u64),
    ) -> Result<Option<Vec<Entry>>, Abort> {
        let Some(entries) = self.entries(stream, group.state.last_id, page)? else { return Ok(None) };
        entries.iter().for_each(|(id, _)| group.advance(stream, *id));
        if self.needs_acknowledgement {
            let pending =
                Pending { consumer: self.reader.unwrap_or_default().1.to_vec(), delivered_ms: now_ms, deliveries: 1 };
            entries.iter().try_for_each(|(id, _)| group.assign(stream, *id, &pending))?;
            group.activate(stream, &pending.consumer, now_ms)?;
        }
        Ok(Some(entries))
    }

    /// Gives the consumer its own pending entries again.
    fn redeliver(
        &self,
        stream: &mut Stream<'_>,
        group: &mut Group<'_>,
        after: Id,
        (page, now_ms): (&mut Page, u64),
    ) -> Result<Vec<Entry>, Abort> {
        let own = group.pending(stream, Interval::after(after), self.reader.map(|(_, consumer)| consumer))?;
        let entries = page.take(own.take(self.count).map(|pending| stream.entry(pending?.0)))?;
        for (id, _) in entries.iter().filter(|(_, fields)| fields.is_some()) {
            if let Some(old) = group.find_pending(stream, *id)? {
                group.assign(
                    stream,
                    *id,
                    &Pending { delivered_ms: now_ms, deliveries: old.deliveries.saturating_add(1), ..old },
                )?;
            }
        }
        Ok(entries)
    }
}

type IsNext<'f> = &'f dyn Fn(&[u8], u64) -> bool;

fn timeout(text: &[u8]) -> Result<Duration, Error> {
    let ms = integer(text).map_err(|_| Error::text("timeout is not an integer or out of range"))?;
    ms.try_into().map(Duration::from_millis).map_err(|_| Error::text("timeout is negative"))
}

fn has_after(stream: &Stream<'_>, id: Id) -> Result<bool, Abort> {
    let ids = Interval(Interval::after(id).0.max(stream.counters.first_id), Id::MAX);
    Ok(stream.len() > 0 && id < stream.counters.last_id && stream.ids(ENTRIES, ids).next().transpose()?.is_some())
}

/// About the number of entries that a group has not delivered. It is 0 only if there is none.
fn undelivered(stream: &Stream<'_>, group: &Group<'_>) -> Result<u64, Abort> {
    let estimate = group.lag(stream).map_or(stream.len(), |lag| lag.max(1).cast_unsigned());
    Ok(if has_after(stream, group.state.last_id)? { estimate } else { 0 })
}

fn write(found: &[(&[u8], Vec<Entry>)], tx: &Transaction<'_>, reply: &mut dyn Sink) -> Done {
    match reply.version() {
        _ if found.is_empty() => reply.null_array(),
        Version::Resp2 => reply.array(found.len()),
        Version::Resp3 => reply.map(found.len()),
    }
    for (key, entries) in found {
        if reply.version() == Version::Resp2 {
            reply.array(2);
        }
        reply.bytes(key);
        replies::write_entries(entries, tx, reply)?;
    }
    Ok(())
}
