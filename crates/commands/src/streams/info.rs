//! `XINFO`

use resp::reply::Sink;
use state::collection::stream::{self, GROUPS};

use super::{
    group::Group,
    ids::Interval,
    pending::collect,
    replies::{self, write_id},
    stream::Stream,
};
use crate::{
    arguments::{Args, bounded, integer, is},
    error::{Done, Error},
    time::Unit,
    transaction::Transaction,
};

const COUNT_DEFAULT: usize = 10;

/// A subcommand of `XINFO`.
pub enum Op<'a> {
    /// With `FULL`, the most entries of each list.
    Stream(Result<Option<usize>, Error>),
    Groups(Names<'a>),
    Consumers(&'a [u8], Names<'a>),
}

/// Selects groups or consumers by the order of their names.
#[derive(Clone, Copy)]
pub struct Names<'a> {
    from: &'a [u8],
    count: usize,
}

impl<'a> Names<'a> {
    pub(crate) const ALL: Self = Self { from: b"", count: usize::MAX };

    /// `XINFO GROUPRANGE key from count` and `XINFO CONSUMERRANGE key group from count`, which only InsiDB has.
    pub(crate) fn parse(from: &'a [u8], count: &[u8]) -> Result<Self, Error> {
        Ok(Self { from, count: bounded(count, 1..=i64::MAX, "count must be > 0")? as usize })
    }
}

/// `XINFO STREAM key [FULL [COUNT count]]`
pub(crate) fn stream(args: Args<'_>) -> Op<'_> {
    let all_if_zero = |count: i64| if count == 0 { usize::MAX } else { count.try_into().unwrap_or(COUNT_DEFAULT) };
    Op::Stream(match args[3..] {
        [] => Ok(None),
        [full] if is(full, "FULL") => Ok(Some(COUNT_DEFAULT)),
        [full, name, count] if is(full, "FULL") && is(name, "COUNT") => integer(count).map(all_if_zero).map(Some),
        _ => Err(Error::subcommand(args)),
    })
}

impl Op<'_> {
    pub(super) fn run(&self, stream: &Stream<'_>, tx: &Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let mut report = Report { stream, tx, reply };
        match self {
            _ if !stream.exists() => Err(Error::NO_SUCH_KEY.into()),
            Self::Stream(count) => report.stream(count.clone()?),
            Self::Groups(names) => report.groups(*names, None),
            Self::Consumers(group, names) => report.consumers(&Group::of_key(stream, group)?, *names, None),
        }
    }
}

/// Writes a reply. Each method takes the count of `FULL`, or `None` for the short form.
struct Report<'r, 'a, 't> {
    stream: &'r Stream<'a>,
    tx: &'r Transaction<'t>,
    reply: &'r mut dyn Sink,
}

impl Report<'_, '_, '_> {
    /// Writes the name of a field, and returns the sink for its value.
    fn field(&mut self, name: &str) -> &mut dyn Sink {
        self.reply.bytes(name.as_bytes());
        self.reply
    }

    fn optional(&mut self, name: &str, number: Option<impl TryInto<i64>>) {
        match number {
            Some(number) => self.field(name).count(number),
            None => self.field(name).null(),
        }
    }

    /// Begins the map of a group or consumer.
    fn begin(&mut self, fields: usize, name: &[u8]) -> Done {
        self.tx.check_reply(self.reply)?;
        self.reply.map(fields);
        self.field("name").bytes(name);
        self.tx.context.work.items(fields, 0)
    }

    fn stream(&mut self, full: Option<usize>) -> Done {
        let Self { stream, tx, .. } = *self;
        self.reply.map(if full.is_some() { 9 } else { 10 });
        self.field("length").count(stream.len());
        // Clients expect these two fields, which describe Redis's own storage.
        self.field("radix-tree-keys").integer(0);
        self.field("radix-tree-nodes").integer(0);
        write_id(stream.counters.last_id, self.field("last-generated-id"));
        write_id(stream.counters.max_deleted_id, self.field("max-deleted-entry-id"));
        self.field("entries-added").count(stream.counters.entries_added);
        write_id(stream.counters.first_id, self.field("recorded-first-entry-id"));
        if let Some(count) = full {
            let entries = replies::collect(stream.entries(Interval::ALL, false).take(count), tx)?;
            replies::write_entries(&entries, tx, self.field("entries"))?;
            self.field("groups");
            return self.groups(Names::ALL, full);
        }
        let groups = stream.records::<stream::Group>(GROUPS, b"").try_fold(0_u64, |count, it| it.map(|_| count + 1))?;
        self.field("groups").count(groups);
        for (name, is_reverse) in [("first-entry", false), ("last-entry", true)] {
            match stream.entries(Interval::ALL, is_reverse).next() {
                Some(entry) => replies::write_entry(&entry?, tx, self.field(name))?,
                None => self.field(name).null(),
            }
        }
        Ok(())
    }

    fn groups(&mut self, names: Names<'_>, full: Option<usize>) -> Done {
        let groups = self.stream.records::<stream::Group>(GROUPS, names.from).take(names.count);
        let groups = collect(groups, |(name, _)| name, self.tx)?;
        self.reply.array(groups.len());
        for (name, state) in groups {
            let group = Group::new(&name, Some(state));
            self.begin(if full.is_some() { 7 } else { 6 }, &name)?;
            if full.is_none() {
                self.field("consumers").count(state.consumers);
                self.field("pending").count(state.pending);
            }
            write_id(state.last_id, self.field("last-delivered-id"));
            self.optional("entries-read", state.entries_read);
            self.optional("lag", group.lag(self.stream));
            if let Some(count) = full {
                self.field("pel-count").count(state.pending);
                self.pending(&group, None, count)?;
                self.field("consumers");
                self.consumers(&group, Names::ALL, full)?;
            }
        }
        Ok(())
    }

    fn consumers(&mut self, group: &Group<'_>, names: Names<'_>, full: Option<usize>) -> Done {
        let (tx, now_ms) = (self.tx, self.tx.now_ms()?);
        let consumers = collect(group.consumers(self.stream, names.from).take(names.count), |(name, _)| name, tx)?;
        self.reply.array(consumers.len());
        for (name, consumer) in consumers {
            let time = |at_ms: Option<u64>| match at_ms {
                None => Ok(-1),
                Some(at_ms) if full.is_some() => Unit::UnixMillis.express(at_ms, tx).map(u64::cast_signed),
                Some(at_ms) => Ok(now_ms.saturating_sub(at_ms).cast_signed()),
            };
            let (seen, active) = (time(Some(consumer.seen_ms))?, time(consumer.active_ms)?);
            if let Some(count) = full {
                self.begin(5, &name)?;
                self.field("seen-time").integer(seen);
                self.field("active-time").integer(active);
                self.field("pel-count").count(consumer.pending);
                self.pending(group, Some(&name), count)?;
            } else {
                self.begin(4, &name)?;
                self.field("pending").count(consumer.pending);
                self.field("idle").integer(seen);
                self.field("inactive").integer(active);
            }
        }
        Ok(())
    }

    fn pending(&mut self, group: &Group<'_>, consumer: Option<&[u8]>, count: usize) -> Done {
        let listed =
            collect(group.pending(self.stream, Interval::ALL, consumer)?.take(count), |(_, it)| &it.consumer, self.tx)?;
        self.field("pending").array(listed.len());
        for (id, pending) in listed {
            self.tx.context.work.tick();
            self.reply.array(if consumer.is_some() { 3 } else { 4 });
            write_id(id, self.reply);
            if consumer.is_none() {
                self.reply.bytes(&pending.consumer);
            }
            self.reply.count(Unit::UnixMillis.express(pending.delivered_ms, self.tx)?);
            self.reply.count(pending.deliveries);
        }
        Ok(())
    }
}
