//! `XCLAIM` and `XAUTOCLAIM`.

use resp::reply::Sink;
use state::collection::stream::{Id, Pending};

use super::{
    Op, Parsed, at_least_zero,
    group::Group,
    ids::{self, Interval},
    replies::{self, Page, write_id},
    stream::{Entry, Stream},
};
use crate::{
    arguments::{Args, bounded, integer},
    error::{Abort, Done, Error},
    options::Options,
    time::Unit,
    transaction::Transaction,
};

const COUNT_DEFAULT: usize = 100;
/// `XAUTOCLAIM` examines so many pending entries for each that it may claim, and no more than the second number.
const EXAMINED_PER_COUNT: usize = 10;
const EXAMINED_MAX: usize = 20_000;

/// What both commands do with each pending entry.
#[derive(Default)]
struct Rule<'a> {
    consumer: &'a [u8],
    idle_ms_min: u64,
    only_ids: bool,
    /// Whether an entry that is not pending is claimed too.
    forces: bool,
    deliveries: Option<u64>,
    /// The time of the delivery, unless that is now.
    delivered: Option<(i64, Unit)>,
}

enum Outcome {
    Claimed(Entry),
    /// The stream no longer has the entry, so it is not pending any more.
    Gone,
    Kept,
}

impl<'a> Rule<'a> {
    fn parse(args: Args<'a>, invalid_time: &'static str) -> Result<Self, Error> {
        let idle_ms_min = at_least_zero(args[4]).map_err(|_| Error::text(invalid_time))?;
        Ok(Self { consumer: args[3], idle_ms_min, ..Self::default() })
    }

    fn apply(
        &self,
        stream: &mut Stream<'_>,
        group: &mut Group<'_>,
        id: Id,
        tx: &Transaction<'_>,
    ) -> Result<Outcome, Abort> {
        let now_ms = tx.now_ms()?;
        if !stream.has(id)? {
            return group.release(stream, id).map(|_| Outcome::Gone);
        }
        let deliveries = match group.find_pending(stream, id)? {
            Some(pending) if now_ms.saturating_sub(pending.delivered_ms) >= self.idle_ms_min => pending.deliveries,
            None if self.forces => 1,
            Some(_) | None => return Ok(Outcome::Kept),
        };
        let delivered_ms = match self.delivered {
            Some((ms, unit)) => unit.origin_ms(tx)?.saturating_add(ms).max(0).cast_unsigned().min(now_ms),
            None => now_ms,
        };
        let deliveries = self.deliveries.unwrap_or(deliveries.saturating_add((!self.only_ids).into()));
        group.assign(stream, id, &Pending { consumer: self.consumer.to_vec(), delivered_ms, deliveries })?;
        group.activate(stream, self.consumer, now_ms)?;
        Ok(Outcome::Claimed(if self.only_ids { (id, None) } else { stream.entry(id)? }))
    }

    fn write(&self, claimed: &[Entry], tx: &Transaction<'_>, reply: &mut dyn Sink) -> Done {
        if self.only_ids { write_ids(claimed, tx, reply) } else { replies::write_entries(claimed, tx, reply) }
    }
}

fn write_ids(entries: &[Entry], tx: &Transaction<'_>, reply: &mut dyn Sink) -> Done {
    reply.array(entries.len());
    entries.iter().try_for_each(|(id, _)| tx.context.work.item(0).map(|()| write_id(*id, reply)))
}

/// The arguments of `XCLAIM`.
pub struct Claim<'a> {
    rule: Rule<'a>,
    ids: Args<'a>,
    /// The group's last id is raised to this.
    last_id: Id,
}

impl<'a> Claim<'a> {
    /// `XCLAIM key group consumer min-idle-ms id [id ...] [IDLE ms] [TIME unix-ms] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]`
    pub(crate) fn parse(args: Args<'a>) -> Result<Self, Error> {
        let (mut rule, mut last_id) = (Rule::parse(args, "Invalid min-idle-time argument for XCLAIM")?, Id::ZERO);
        let mut options = Options::new(&args[5..]);
        let ids = options.values(options.rest.iter().take_while(|id| ids::exact(id).is_ok()).count())?;
        let number = |options: &mut Options<'_>| {
            integer(options.value()?).map_err(|_| {
                Error::invalid(format!("Invalid {} option argument for XCLAIM", options.name().escape_ascii()))
            })
        };
        let unknown = |name| Error::invalid(format!("Unrecognized XCLAIM option '{}'", String::from_utf8_lossy(name)));
        while options.advance() {
            match options.name() {
                b"FORCE" => rule.forces = true,
                b"JUSTID" => rule.only_ids = true,
                _ if !options.has(1) => return Err(unknown(options.given)),
                b"IDLE" => rule.delivered = Some((number(&mut options)?.saturating_neg(), Unit::Millis)),
                b"TIME" => rule.delivered = Some((number(&mut options)?, Unit::UnixMillis)).filter(|(ms, _)| *ms >= 0),
                b"RETRYCOUNT" => rule.deliveries = number(&mut options)?.try_into().ok(),
                b"LASTID" => last_id = ids::exact(options.value()?)?,
                _ => return Err(unknown(options.given)),
            }
        }
        Ok(Self { rule, ids, last_id })
    }

    pub(super) fn run(
        &self,
        stream: &mut Stream<'_>,
        mut group: Group<'_>,
        tx: &Transaction<'_>,
        reply: &mut dyn Sink,
    ) -> Done {
        group.state.last_id = group.state.last_id.max(self.last_id);
        group.see(stream, self.rule.consumer, tx.now_ms()?)?;
        let mut claim = |text| match self.rule.apply(stream, &mut group, ids::exact(text)?, tx)? {
            Outcome::Claimed(entry) => Ok(Some(entry)),
            Outcome::Gone | Outcome::Kept => Ok(None),
        };
        let claimed = replies::collect(self.ids.iter().filter_map(|text| claim(text).transpose()), tx)?;
        self.rule.write(&claimed, tx, reply)?;
        group.save(stream)
    }
}

/// The arguments of `XAUTOCLAIM`.
pub struct AutoClaim<'a> {
    rule: Rule<'a>,
    ids: Interval,
    count: usize,
}

/// `XAUTOCLAIM key group consumer min-idle-ms start [COUNT count] [JUSTID]`
pub(crate) fn auto(args: Args<'_>) -> Parsed<'_> {
    let rule = Rule::parse(args, "Invalid min-idle-time argument for XAUTOCLAIM")?;
    let mut claim = AutoClaim { rule, ids: Interval::parse(args[5], b"+")?, count: COUNT_DEFAULT };
    let mut options = Options::new(&args[6..]);
    while options.advance() {
        match options.name() {
            b"JUSTID" => claim.rule.only_ids = true,
            b"COUNT" => claim.count = bounded(options.value()?, 1..=i64::MAX / 16, "COUNT must be > 0")? as usize,
            _ => return Err(Error::SYNTAX),
        }
    }
    Ok(Op::AutoClaim(args[2], claim))
}

impl AutoClaim<'_> {
    pub(super) fn run(
        &self,
        stream: &mut Stream<'_>,
        mut group: Group<'_>,
        tx: &Transaction<'_>,
        reply: &mut dyn Sink,
    ) -> Done {
        group.see(stream, self.rule.consumer, tx.now_ms()?)?;
        let examined = EXAMINED_MAX.min(self.count * EXAMINED_PER_COUNT);
        let ids = stream.ids(&group.prefix, self.ids).take((examined + 1).min(group.state.pending as usize));
        let mut ids = ids.collect::<Result<Vec<_>, _>>()?.into_iter();
        let mut page = Page::new(group.name.len() + self.rule.consumer.len(), tx);
        let (mut claimed, mut gone) = (Vec::new(), Vec::new());
        for id in ids.by_ref().take(examined) {
            match self.rule.apply(stream, &mut group, id, tx)? {
                Outcome::Claimed(entry) => page.count(claimed.push_mut(entry)),
                Outcome::Gone => page.count(gone.push_mut((id, None))),
                Outcome::Kept => {}
            }
            if page.is_full() || claimed.len() + gone.len() == self.count {
                break;
            }
        }
        reply.array(3);
        write_id(ids.next().unwrap_or_default(), reply);
        self.rule.write(&claimed, tx, reply)?;
        write_ids(&gone, tx, reply)?;
        group.save(stream)
    }
}
