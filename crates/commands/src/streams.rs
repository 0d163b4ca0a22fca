//! The commands of streams. [`stream`] has the operations on entries behind them, and [`group`] those on a consumer group.
//!
//! All of a stream is members of one collection, so a delivery is a write like any other: it is committed before its reply.

use resp::reply::Sink;
use state::collection::stream::Id;

pub(crate) use self::read::Read;
use self::{
    add::{Add, SetId, Trim},
    claim::{AutoClaim, Claim},
    group::Group,
    ids::Interval,
    stream::Stream,
};
use crate::{
    arguments::{Args, integer},
    error::{Abort, Done, Error},
    options::Options,
    portion::Portion,
    transaction::Transaction,
};

pub(crate) mod add;
pub(crate) mod claim;
mod group;
pub(crate) mod groups;
mod ids;
pub(crate) mod info;
pub(crate) mod pending;
mod read;
mod replies;
mod stream;

/// A command on one stream. Redis reports some invalid arguments only if the stream or the group exists.
pub enum Op<'a> {
    Add(Add<'a>),
    Trim(Trim),
    SetId(SetId),
    Delete(Args<'a>),
    Length,
    Range {
        ids: Interval,
        count: Option<u64>,
        is_reverse: bool,
    },
    /// The following name a group.
    Group(&'a [u8], groups::Op<'a>),
    Acknowledge(&'a [u8], Args<'a>),
    Pending(&'a [u8], Option<pending::Query<'a>>),
    Claim(&'a [u8], Result<Claim<'a>, Error>),
    AutoClaim(&'a [u8], AutoClaim<'a>),
    Info(info::Op<'a>),
}

type Parsed<'a> = Result<Op<'a>, Error>;

/// `XRANGE key start end [COUNT count]` and `XREVRANGE key end start [COUNT count]`
pub(crate) fn range(args: Args<'_>, is_reverse: bool) -> Parsed<'_> {
    let ids = if is_reverse { Interval::parse(args[3], args[2]) } else { Interval::parse(args[2], args[3]) }?;
    let (mut count, mut options) = (None, Options::new(&args[4..]));
    while options.advance() {
        let b"COUNT" = options.name() else { return Err(Error::SYNTAX) };
        count = Some(at_least_zero(options.value()?)?);
    }
    Ok(Op::Range { ids, count, is_reverse })
}

/// Parses an integer, and takes a negative one for 0.
fn at_least_zero(text: &[u8]) -> Result<u64, Error> {
    Ok(integer(text)?.max(0).cast_unsigned())
}

impl Op<'_> {
    /// Opens the stream that the command's arguments name.
    fn open<'t>(&self, args: Args<'_>, tx: &mut Transaction<'t>) -> Result<Stream<'t>, Abort> {
        Stream::open(args[if matches!(self, Self::Group(..) | Self::Info(_)) { 2 } else { 1 }], tx)
    }

    pub(crate) fn run(&self, args: Args<'_>, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let mut stream = self.open(args, tx)?;
        match *self {
            Self::Add(ref add) => add.run(&mut stream, tx, reply)?,
            Self::Trim(trim) => reply.count(trim.run(&mut stream, tx)?),
            Self::SetId(set) => set.run(&mut stream).map(|()| reply.ok())?,
            Self::Delete(_) | Self::Length if !stream.exists() => reply.integer(0),
            Self::Delete(ids) => reply.count(count_each(ids, |id| stream.delete(id))?),
            Self::Length => reply.count(stream.len()),
            Self::Range { count: Some(0), .. } if stream.exists() => reply.null_array(),
            Self::Range { ids, count, is_reverse } => {
                let entries = stream.entries(ids, is_reverse).take(count.unwrap_or(u64::MAX) as usize);
                replies::write_entries(&replies::collect(entries, tx)?, tx, reply)?;
            }
            Self::Group(name, ref op) => op.run(&mut stream, name, &mut Portion::all(), tx, reply)?,
            Self::Acknowledge(name, ids) => match Group::find(&stream, name)? {
                Some(mut group) => {
                    reply.count(count_each(ids, |id| group.release(&mut stream, id))?);
                    group.save(&mut stream)?;
                }
                None => reply.integer(0),
            },
            Self::Pending(name, None) => pending::summarize(&stream, &Group::open(&stream, name)?, tx, reply)?,
            Self::Pending(name, Some(ref query)) => query.run(&stream, &Group::open(&stream, name)?, tx, reply)?,
            Self::Claim(name, ref claim) => {
                let group = Group::open(&stream, name)?;
                claim.as_ref().map_err(Clone::clone)?.run(&mut stream, group, tx, reply)?;
            }
            Self::AutoClaim(name, ref claim) => {
                let group = Group::open(&stream, name)?;
                claim.run(&mut stream, group, tx, reply)?;
            }
            Self::Info(ref op) => op.run(&stream, tx, reply)?,
        }
        stream.store(tx)
    }

    /// Whether the command may remove any number of entries or pending entries.
    pub(crate) fn trims(&self) -> bool {
        use groups::Op::{DeleteConsumer, Destroy};
        matches!(
            self,
            Self::Trim(_) | Self::Add(Add { trim: Some(_), .. }) | Self::Group(_, Destroy | DeleteConsumer(_))
        )
    }

    /// Removes a portion of them. If that is the last, this also does the rest of the command, and replies.
    pub(crate) fn trim(
        &self,
        args: Args<'_>,
        portion: &mut Portion,
        tx: &mut Transaction<'_>,
        reply: &mut dyn Sink,
    ) -> Done {
        let mut stream = self.open(args, tx)?;
        match *self {
            Self::Trim(trim) => {
                trim.remove(&mut stream, portion)?;
                reply.count(portion.removed());
            }
            Self::Add(ref add) => add.run_within(&mut stream, portion, tx, reply)?,
            Self::Group(name, ref op) => op.run(&mut stream, name, portion, tx, reply)?,
            _ => return Err(Error::SYNTAX.into()),
        }
        stream.store(tx)
    }
}

/// Counts the ids for which `change` returns true.
fn count_each(texts: Args<'_>, mut change: impl FnMut(Id) -> Result<bool, Abort>) -> Result<u64, Abort> {
    texts.iter().try_fold(0, |count, text| Ok(count + u64::from(change(ids::exact(text)?)?)))
}
