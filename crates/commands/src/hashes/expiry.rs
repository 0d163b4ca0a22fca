//! The commands on the deadlines of fields, and the others that name their fields after `FIELDS`.

use resp::reply::Sink;
use state::{changes::FIELDS_EXPIRED, collection::Kind::Hash, kv::Key};

use crate::{
    arguments::{Args, integer, is},
    collection::Collection,
    error::{Abort, Done, Error},
    keys::expiry::{Expire, conditional},
    strings::set::{Condition, Expiry, SetOptions, Syntax},
    time::{Time, Unit},
    transaction::Transaction,
};

const MISCOUNTED: Error = Error::text("numfields should be greater than 0 and match the provided number of fields");

/// The replies for one field.
const ABSENT: i64 = -2;
const NO_DEADLINE: i64 = -1;
const UNCHANGED: i64 = 0;
const CHANGED: i64 = 1;
const DELETED: i64 = 2;

/// A command, and its fields. Those of `HSETEX` alternate with their values.
pub struct Op<'a>(Action, Args<'a>);

/// An inner error is reported after a wrong type, as in Valkey.
enum Action {
    Expire(Expire),
    Persist,
    Deadline(Unit),
    Get(Result<Expiry, Error>),
    GetAndDelete,
    /// Whether the key must exist or must not, and the same for each field.
    Set([Option<bool>; 2], Result<Expiry, Error>),
}

type Parsed<'a> = Result<Op<'a>, Error>;

/// Splits `[option ...] FIELDS count field [field ...]`, where each field has `width` arguments.
fn split(args: Args<'_>, width: usize) -> Result<(Args<'_>, Result<Args<'_>, Error>), Error> {
    let at = args[..args.len() - 1].iter().position(|arg| is(arg, "FIELDS")).ok_or(MISCOUNTED)?;
    let fields = &args[at + 2..];
    let fits = |count| count > 0 && (count as usize).checked_mul(width) == Some(fields.len());
    Ok((&args[..at], integer(args[at + 1]).and_then(|count| fits(count).then_some(fields).ok_or(MISCOUNTED))))
}

fn without_options(args: Args<'_>, action: Action) -> Parsed<'_> {
    if !is(args[2], "FIELDS") {
        return Err(Error::text("Mandatory argument FIELDS is missing or not at the right position"));
    }
    Ok(Op(action, split(&args[2..], 1)?.1?))
}

/// `<HEXPIRE | HPEXPIRE | HEXPIREAT | HPEXPIREAT> key time [NX | XX] [GT | LT] FIELDS count field [field ...]`
pub(crate) fn expire<'a>(args: Args<'a>, unit: Unit, name: &'static str) -> Parsed<'a> {
    let (options, fields) = split(&args[3..], 1)?;
    Ok(Op(Action::Expire(conditional(options, fields.clone().and(Time::unsigned(args[2], unit, name)))?), fields?))
}

/// `HPERSIST key FIELDS count field [field ...]`
pub(crate) fn persist(args: Args<'_>) -> Parsed<'_> {
    without_options(args, Action::Persist)
}

/// `<HTTL | HPTTL | HEXPIRETIME | HPEXPIRETIME> key FIELDS count field [field ...]`
pub(crate) fn deadline(args: Args<'_>, unit: Unit) -> Parsed<'_> {
    without_options(args, Action::Deadline(unit))
        .map_err(|error| if error == MISCOUNTED { Error::SYNTAX } else { error })
}

/// `HGETDEL key FIELDS count field [field ...]`
pub(crate) fn get_and_delete(args: Args<'_>) -> Parsed<'_> {
    without_options(args, Action::GetAndDelete)
}

/// `HGETEX key [EX s | PX ms | EXAT unix-s | PXAT unix-ms | PERSIST] FIELDS count field [field ...]`
pub(crate) fn get(args: Args<'_>) -> Parsed<'_> {
    let (options, fields) = split(&args[2..], 1)?;
    let expiry = SetOptions::parse(options, Syntax::Get)?.expiry_by(|time, unit| Time::unsigned(time, unit, "hgetex"));
    Ok(Op(Action::Get(expiry), fields?))
}

/// `HSETEX key [NX | XX] [FNX | FXX] [EX s | PX ms | EXAT unix-s | PXAT unix-ms | KEEPTTL] FIELDS count field value [field value ...]`
pub(crate) fn set(args: Args<'_>) -> Parsed<'_> {
    let (options, pairs) = split(&args[2..], 2)?;
    let options = SetOptions::parse(options, Syntax::SetFields)?;
    let must_exist = [options.condition, options.field_condition].map(Condition::existence);
    Ok(Op(Action::Set(must_exist, options.expiry_by(|time, unit| Time::unsigned(time, unit, "hsetex"))), pairs?))
}

/// What becomes of a field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Kept,
    Persists,
    ExpiresAt(u64),
    Expired,
}

impl Fate {
    fn of(expiry: Expiry, tx: &Transaction<'_>) -> Result<Self, Abort> {
        match expiry {
            Expiry::Kept => Ok(Self::Kept),
            Expiry::Never => Ok(Self::Persists),
            Expiry::At(time) => Self::at(time.at_ms(tx)?, tx),
        }
    }

    fn at(at_ms: u64, tx: &Transaction<'_>) -> Result<Self, Abort> {
        Ok(if at_ms <= tx.now_ms()? { Self::Expired } else { Self::ExpiresAt(at_ms) })
    }

    /// Changes an existing field, and returns its reply.
    fn apply(self, hash: &mut Collection<'_>, name: &[u8]) -> Result<i64, Abort> {
        match self {
            Self::Kept => Ok(UNCHANGED),
            Self::Persists => hash.set_deadline(name, None).map(|()| CHANGED),
            Self::ExpiresAt(at_ms) => hash.set_deadline(name, Some(at_ms)).map(|()| CHANGED),
            Self::Expired => hash.remove(name).map(|_| DELETED),
        }
    }

    fn event(self) -> &'static str {
        match self {
            Self::Kept => "",
            Self::Persists => "hpersist",
            Self::ExpiresAt(_) => "hexpire",
            Self::Expired => FIELDS_EXPIRED,
        }
    }
}

impl Op<'_> {
    pub(crate) fn run(&self, key: &Key, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let mut hash = tx.open(key, Hash)?;
        let event = match self.0 {
            Action::Expire(expire) => {
                let at_ms = expire.time.at_ms(tx)?;
                let fate = Fate::at(at_ms, tx)?;
                self.each(&mut hash, reply, |hash, name, old| {
                    if expire.allows(old, at_ms) { fate.apply(hash, name) } else { Ok(UNCHANGED) }
                })?;
                fate.event()
            }
            Action::Persist => {
                self.each(&mut hash, reply, |hash, name, old| {
                    old.map_or(Ok(NO_DEADLINE), |_| Fate::Persists.apply(hash, name))
                })?;
                Fate::Persists.event()
            }
            Action::Deadline(unit) => {
                let express = |at_ms| Ok(unit.express(at_ms, tx)?.try_into().unwrap_or(i64::MAX));
                return self.each(&mut hash, reply, |_, _, deadline| deadline.map_or(Ok(NO_DEADLINE), express));
            }
            Action::Get(ref expiry) => self.get(&mut hash, Fate::of(expiry.clone()?, tx)?, tx, reply)?,
            Action::GetAndDelete => self.get(&mut hash, Fate::Expired, tx, reply).map(|_| "hdel")?,
            Action::Set([Some(must_exist), _], _) if must_exist == hash.is_empty() => {
                reply.count(false);
                ""
            }
            Action::Set([_, must_exist], ref expiry) => {
                let fate = Fate::of(expiry.clone()?, tx)?;
                tx.check_members(self.1)?;
                reply.count(self.set(&mut hash, must_exist, fate)?);
                match fate {
                    Fate::Kept | Fate::Persists => "hset",
                    Fate::ExpiresAt(_) => "hset hexpire",
                    Fate::Expired => FIELDS_EXPIRED,
                }
            }
        };
        tx.store(key, hash, event)
    }

    /// Replies with a number for each field. `answer` gets those that exist, with their deadlines.
    fn each(
        &self,
        hash: &mut Collection<'_>,
        reply: &mut dyn Sink,
        answer: impl Fn(&mut Collection<'_>, &[u8], Option<u64>) -> Result<i64, Abort>,
    ) -> Done {
        reply.array(self.1.len());
        for name in self.1 {
            let (exists, deadline) = (hash.get(name)?.is_some(), hash.deadline(name)?);
            reply.integer(if exists { answer(hash, name, deadline)? } else { ABSENT });
        }
        Ok(())
    }

    /// Replies with the values, and returns the event of their fate.
    fn get(
        &self,
        hash: &mut Collection<'_>,
        fate: Fate,
        tx: &Transaction<'_>,
        reply: &mut dyn Sink,
    ) -> Result<&'static str, Abort> {
        reply.array(self.1.len());
        for name in self.1 {
            if hash.get(name).inspect(|value| reply.optional(value.as_deref()))?.is_some() {
                fate.apply(hash, name)?;
            }
            tx.check_reply(reply)?;
        }
        Ok(fate.event())
    }

    /// Sets all fields or none, and returns whether it has set them.
    fn set(&self, hash: &mut Collection<'_>, must_exist: Option<bool>, fate: Fate) -> Result<bool, Abort> {
        let pairs = self.1.as_chunks().0;
        for [name, _] in if must_exist.is_some() { pairs } else { &[] } {
            if must_exist != Some(hash.get(name)?.is_some()) {
                return Ok(false);
            }
        }
        for [name, value] in pairs {
            match fate {
                Fate::Kept => hash.update(name, value)?,
                Fate::Persists | Fate::ExpiresAt(_) => _ = hash.set(name, value)?,
                Fate::Expired => {}
            }
            fate.apply(hash, name)?;
        }
        Ok(true)
    }
}
