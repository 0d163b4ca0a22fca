//! `XADD`, `XTRIM` and `XSETID`.

use resp::reply::Sink;
use state::collection::stream::{self, ENTRIES, Id};

use super::{
    Op, Parsed,
    ids::{self, Interval},
    replies::write_id,
    stream::Stream,
};
use crate::{
    arguments::{Args, integer},
    error::{Abort, Done, Error, ErrorKind},
    options::Options,
    portion::Portion,
    transaction::Transaction,
};

/// The most entries that a trim with `~` removes, unless it has a `LIMIT`. Redis has the same default.
const LIMIT_DEFAULT: u64 = 10_000;
/// The bytes of a removed entry in the log.
const REMOVED_BYTES: usize = 19;

/// The arguments of `XADD`.
pub struct Add<'a> {
    id: NewId,
    fields: Args<'a>,
    creates: bool,
    pub(super) trim: Option<Trim>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum NewId {
    Now,
    /// The next id with this time.
    At(u64),
    Exactly(Id),
}

/// Which entries are removed: those below `min_id`, and the oldest of more than `length_max`.
#[derive(Clone, Copy)]
pub struct Trim {
    length_max: u64,
    min_id: Id,
    /// The most entries to remove. Only a trim with `~` has a limit.
    limit: Option<u64>,
}

/// The options that `XADD` and `XTRIM` share.
#[derive(Default)]
struct TrimOptions {
    trim: Option<Trim>,
    limit: Option<u64>,
}

impl TrimOptions {
    /// Takes the present option, and returns whether it is one of these.
    fn take(&mut self, options: &mut Options<'_>) -> Result<bool, Error> {
        const TWICE: &str = "syntax error, MAXLEN and MINID options at the same time are not compatible";
        let positive = |text, error| u64::try_from(integer(text)?).map_err(|_| Error::text(error));
        match options.name() {
            _ if !options.has(1) => return Ok(false),
            b"LIMIT" => self.limit = Some(positive(options.value()?, "The LIMIT argument must be >= 0.")?),
            b"MAXLEN" | b"MINID" if self.trim.is_some() => return Err(Error::text(TWICE)),
            b"MAXLEN" | b"MINID" => {
                let is_approximate = matches!(options.rest, [b"~" | b"=", _, ..]) && options.value()? == b"~";
                let (value, limit) = (options.value()?, is_approximate.then_some(LIMIT_DEFAULT));
                self.trim = Some(if options.name() == b"MAXLEN" {
                    Trim { length_max: positive(value, "The MAXLEN argument must be >= 0.")?, min_id: Id::ZERO, limit }
                } else {
                    Trim { length_max: u64::MAX, min_id: ids::exact(value)?, limit }
                });
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn finish(self) -> Result<Option<Trim>, Error> {
        match (self.trim, self.limit) {
            (trim, None) => Ok(trim),
            (Some(trim), Some(limit)) if trim.limit.is_some() => {
                Ok(Some(Trim { limit: (limit > 0).then_some(limit), ..trim }))
            }
            (None, Some(1..)) => {
                Err(Error::text("syntax error, LIMIT cannot be used without specifying a trimming strategy"))
            }
            (_, Some(_)) => Err(Error::text("syntax error, LIMIT cannot be used without the special ~ option")),
        }
    }
}

/// `XADD key [NOMKSTREAM] [<MAXLEN | MINID> [= | ~] threshold [LIMIT count]] <* | ms-* | id> field value [field value ...]`
pub(crate) fn add(args: Args<'_>) -> Parsed<'_> {
    let (mut trim, mut creates, mut options) = (TrimOptions::default(), true, Options::new(&args[2..]));
    let mut id = None;
    while id.is_none() && options.advance() {
        match (trim.take(&mut options)?, options.given) {
            (true, _) => {}
            _ if options.name() == b"NOMKSTREAM" => creates = false,
            (_, b"*") => id = Some(NewId::Now),
            (_, [ms @ .., b'-', b'*']) => id = Some(NewId::At(ids::half(ms)?)),
            (_, text) => id = Some(NewId::Exactly(ids::exact(text)?)),
        }
    }
    let (id, fields, trim) = (id.unwrap_or(NewId::Now), options.rest, trim.finish()?);
    if fields.is_empty() || fields.len() % 2 == 1 {
        Err(Error::arity("xadd"))
    } else if id == NewId::Exactly(Id::ZERO) {
        Err(Error::text("The ID specified in XADD must be greater than 0-0"))
    } else {
        Ok(Op::Add(Add { id, fields, creates, trim }))
    }
}

/// `XTRIM key <MAXLEN | MINID> [= | ~] threshold [LIMIT count]`
pub(crate) fn trim(args: Args<'_>) -> Parsed<'_> {
    let (mut trim, mut options) = (TrimOptions::default(), Options::new(&args[2..]));
    while options.advance() {
        trim.take(&mut options)?.then_some(()).ok_or(Error::SYNTAX)?;
    }
    trim.limit.take_if(|limit| *limit == 0 && trim.trim.is_none());
    trim.finish()?.map(Op::Trim).ok_or(Error::text("syntax error, XTRIM must be called with a trimming strategy"))
}

impl Add<'_> {
    pub(super) fn run(&self, stream: &mut Stream<'_>, tx: &Transaction<'_>, reply: &mut dyn Sink) -> Done {
        if !self.creates && !stream.exists() {
            reply.null();
            return Ok(());
        }
        let (id, packed) = (self.id.after(stream.counters.last_id, tx)?, stream::pack(self.fields));
        tx.check_members(self.fields)?;
        if packed.len() > 2 * tx.value_bytes_max() {
            let text = "the entry is too large: its fields and values may have twice max_value_size together, \
                        with up to 4 bytes for the length of each";
            return Err(Error::new(ErrorKind::TooLarge, text).into());
        }
        stream.append(id, &packed)?;
        write_id(id, reply);
        self.trim.map_or(Ok(0), |trim| trim.run(stream, tx)).map(drop)
    }

    /// Trims first, and adds the entry with the last portion.
    pub(super) fn run_within(
        &self,
        stream: &mut Stream<'_>,
        portion: &mut Portion,
        tx: &Transaction<'_>,
        reply: &mut dyn Sink,
    ) -> Done {
        self.trim.map_or(Ok(()), |trim| trim.remove(stream, portion))?;
        if portion.is_last() { self.run(stream, tx, reply) } else { Ok(()) }
    }
}

impl NewId {
    /// The id of the entry that follows `last`, whatever the clock says.
    fn after(self, last: Id, tx: &Transaction<'_>) -> Result<Id, Error> {
        let next = last
            .next()
            .ok_or(Error::text("The stream has exhausted the last possible ID, unable to add more items"))?;
        let id = match self {
            Self::Now => Id::new(tx.unix_ms(), 0).max(next),
            Self::At(ms) if ms == next.ms() => next,
            Self::At(ms) => Id::new(ms, 0),
            Self::Exactly(id) => id,
        };
        if id > last {
            Ok(id)
        } else {
            Err(Error::text("The ID specified in XADD is equal or smaller than the target stream top item"))
        }
    }
}

impl Trim {
    /// Returns the number of entries that it has removed. A trim with a limit always fits into one transaction.
    pub(super) fn run(self, stream: &mut Stream<'_>, tx: &Transaction<'_>) -> Result<u64, Abort> {
        let (mut all, fitting) = (Portion::all(), (tx.value_bytes_max() / 2 / REMOVED_BYTES).clamp(2, 50_000) as u64);
        Self { limit: self.limit.map(|limit| limit.min(fitting)), ..self }.remove(stream, &mut all)?;
        Ok(all.removed())
    }

    pub(super) fn remove(self, stream: &mut Stream<'_>, portion: &mut Portion) -> Done {
        let is_due = |id, length| id < self.min_id || length > self.length_max;
        if !is_due(stream.counters.first_id, stream.len()) {
            return Ok(());
        }
        let limit = self.limit.unwrap_or(u64::MAX);
        stream.remove_while(|id, length| is_due(id, length) && portion.removed() < limit && portion.take(REMOVED_BYTES))
    }
}

/// The arguments of `XSETID`.
#[derive(Clone, Copy)]
pub struct SetId {
    last_id: Id,
    entries_added: Option<u64>,
    /// Zero keeps the present one.
    max_deleted_id: Id,
}

/// `XSETID key last-id [ENTRIESADDED count] [MAXDELETEDID id]`
pub(crate) fn set_id(args: Args<'_>) -> Parsed<'_> {
    let mut set = SetId { last_id: ids::exact(args[2])?, entries_added: None, max_deleted_id: Id::ZERO };
    let mut options = Options::new(&args[3..]);
    while options.advance() {
        let value = options.value()?;
        match options.name() {
            b"ENTRIESADDED" if integer(value)? < 0 => return Err(Error::text("entries_added must be positive")),
            b"ENTRIESADDED" => set.entries_added = Some(integer(value)?.cast_unsigned()),
            b"MAXDELETEDID" => set.max_deleted_id = ids::exact(value)?,
            _ => return Err(Error::SYNTAX),
        }
        if set.last_id < set.max_deleted_id {
            return Err(Error::text("The ID specified in XSETID is smaller than the provided max_deleted_entry_id"));
        }
    }
    Ok(Op::SetId(set))
}

impl SetId {
    pub(super) fn run(self, stream: &mut Stream<'_>) -> Done {
        let refusal = if !stream.exists() {
            Error::NO_SUCH_KEY
        } else if self.last_id < stream.counters.max_deleted_id {
            Error::text("The ID specified in XSETID is smaller than current max_deleted_entry_id")
        } else if stream.ids(ENTRIES, Interval::after(self.last_id)).next().transpose()?.is_some() {
            Error::text("The ID specified in XSETID is smaller than the target stream top item")
        } else if self.entries_added.is_some_and(|added| added < stream.len()) {
            Error::text("The entries_added specified in XSETID is smaller than the target stream length")
        } else {
            let counters = &mut stream.counters;
            (counters.last_id, counters.entries_added) =
                (self.last_id, self.entries_added.unwrap_or(counters.entries_added));
            if self.max_deleted_id != Id::ZERO {
                counters.max_deleted_id = self.max_deleted_id;
            }
            stream.announce("xsetid");
            return Ok(());
        };
        Err(refusal.into())
    }
}
