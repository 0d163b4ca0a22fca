//! `SET` and its older forms, and the options that it shares with `GETEX`, `MSETEX`, `HGETEX` and `HSETEX`.

use resp::reply::Sink;
use state::{
    command::{self, Write},
    kv::{Invalid, Key, Value},
};

use super::{Op, Parsed};
use crate::{
    arguments::Args,
    error::{Done, Error},
    options::Options,
    seen,
    time::{Time, Unit},
    transaction::{Answer, Entry, Transaction},
};

/// Sets a key.
#[derive(Clone, Copy)]
pub struct Set<'a> {
    value: &'a [u8],
    condition: Condition<'a>,
    expiry: Expiry,
    /// `None` replies with the key's previous value.
    answer: Option<Answer>,
}

/// The condition of `SET`: none, `NX`, `XX`, `IFEQ` or `IFNE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition<'a> {
    Always,
    Absent,
    Exists,
    Equals(&'a [u8]),
    Differs(&'a [u8]),
}

/// The expiry that a key gets.
#[derive(Clone, Copy)]
pub enum Expiry {
    Never,
    Kept,
    At(Time),
}

/// `SET key value [NX | XX | IFEQ value | IFNE value] [GET] [EX s | PX ms | EXAT unix-s | PXAT unix-ms | KEEPTTL]`
pub(crate) fn set(args: Args<'_>) -> Parsed<'_> {
    let options = SetOptions::parse(&args[3..], Syntax::Set)?;
    let answer = (!options.returns_old).then_some(Answer::Status);
    Ok(Op::Set(Set { value: args[2], condition: options.condition, expiry: options.expiry("set")?, answer }))
}

/// `SETNX key value`
pub(crate) fn if_absent(args: Args<'_>) -> Parsed<'_> {
    let answer = Some(Answer::Integer);
    Ok(Op::Set(Set { value: args[2], condition: Condition::Absent, expiry: Expiry::Never, answer }))
}

/// `SETEX key s value` and `PSETEX key ms value`
pub(crate) fn expiring<'a>(args: Args<'a>, unit: Unit, name: &'static str) -> Parsed<'a> {
    let expiry = Expiry::At(Time::positive(args[2], unit, name)?);
    Ok(Op::Set(Set { value: args[3], condition: Condition::Always, expiry, answer: Some(Answer::Status) }))
}

/// `GETSET key value`
pub(crate) fn returning_old(args: Args<'_>) -> Parsed<'_> {
    Ok(Op::Set(Set { value: args[2], condition: Condition::Always, expiry: Expiry::Never, answer: None }))
}

impl Set<'_> {
    /// Whether the state machine can decide the command alone. `GET`, `IFNE`, `EXAT` and `PXAT` must read the key or
    /// the clock first.
    pub(super) fn is_blind(&self) -> bool {
        self.answer.is_some()
            && !matches!(self.condition, Condition::Differs(_))
            && !matches!(self.expiry, Expiry::At(time) if time.ttl_ms().is_none())
    }

    /// The write, without the options that are not [blind](Set::is_blind).
    pub(super) fn write(
        &self,
        key: Key,
        value_bytes_max: usize,
        own: impl Fn(&[u8]) -> Value,
    ) -> Result<(Write, Answer), Error> {
        let condition = match self.condition {
            Condition::Always | Condition::Differs(_) => command::Condition::Always,
            Condition::Absent => command::Condition::Absent,
            Condition::Exists => seen::exists(),
            Condition::Equals(expected) => command::Condition::ValueIs(Value::new(expected, usize::MAX)?),
        };
        let expiry = match self.expiry {
            Expiry::Never => None,
            Expiry::Kept => Some(command::Expiry::Kept),
            Expiry::At(time) => time.ttl_ms().map(command::Expiry::After),
        };
        if self.value.len() > value_bytes_max {
            return Err(Error::within(value_bytes_max)(Invalid::ValueTooLarge));
        }
        let write = Write::Put { key, value: own(self.value), condition, expiry };
        Ok((write, self.answer.unwrap_or(Answer::Status)))
    }

    pub(super) fn run(&self, key: Key, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let (mut write, answer) = self.write(key, tx.value_bytes_max(), Value::copy_of)?;
        if let (Write::Put { expiry: expiry @ None, .. }, Expiry::At(time)) = (&mut write, self.expiry) {
            *expiry = Some(command::Expiry::After(time.at_ms(tx)?.saturating_sub(tx.now_ms()?)));
        }
        let reads = self.answer.is_none() || matches!(self.condition, Condition::Differs(_));
        tx.lookups.are_counted = self.answer.is_none();
        let old = if reads { tx.get_string(write.key())? } else { None };
        tx.lookups.are_counted = false;
        let old = old.as_ref().map(Entry::value);
        let result = if !reads || self.condition.holds(old) { tx.apply(write)? } else { None };
        match self.answer {
            Some(_) => answer.write(result, reply),
            None => reply.optional(old),
        }
        Ok(())
    }
}

impl Condition<'_> {
    fn choose(&mut self, condition: Self) -> Result<(), Error> {
        let old = std::mem::replace(self, condition);
        if old == Self::Always || old == condition { Ok(()) } else { Err(Error::SYNTAX) }
    }

    /// Whether `NX` or `XX` requires something to exist or not to exist.
    pub(crate) fn existence(self) -> Option<bool> {
        (self != Self::Always).then_some(self == Self::Exists)
    }

    /// Whether the condition holds for the key's current value, which is `None` if the key does not exist.
    pub(super) fn holds(self, value: Option<&[u8]>) -> bool {
        match self {
            Self::Always => true,
            Self::Absent => value.is_none(),
            Self::Exists => value.is_some(),
            Self::Equals(expected) => value == Some(expected),
            Self::Differs(refused) => value != Some(refused),
        }
    }
}

/// The commands whose options are parsed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Syntax {
    /// `GETEX` and `HGETEX`.
    Get,
    Set,
    SetMany,
    SetFields,
}

/// The options of those commands.
pub(crate) struct SetOptions<'a> {
    /// `EX`, `PX`, `EXAT` or `PXAT`.
    time: Option<(Unit, &'a [u8])>,
    /// Whether the key keeps its expiry if there is no time.
    keeps_expiry: bool,
    pub(crate) condition: Condition<'a>,
    /// `FNX` or `FXX`.
    pub(crate) field_condition: Condition<'a>,
    /// `GET`
    returns_old: bool,
}

impl<'a> SetOptions<'a> {
    /// An option may be repeated, and its last time wins. Two different expiries or conditions are a syntax error.
    pub(crate) fn parse(args: Args<'a>, syntax: Syntax) -> Result<Self, Error> {
        let is_set = syntax != Syntax::Get;
        let mut set = Self {
            time: None,
            keeps_expiry: !is_set,
            condition: Condition::Always,
            field_condition: Condition::Always,
            returns_old: false,
        };
        let mut options = Options::new(args);
        while options.advance() {
            match options.name() {
                b"EX" => set.expire(Unit::Seconds, options.value()?)?,
                b"PX" => set.expire(Unit::Millis, options.value()?)?,
                b"EXAT" => set.expire(Unit::UnixSeconds, options.value()?)?,
                b"PXAT" => set.expire(Unit::UnixMillis, options.value()?)?,
                b"PERSIST" if !is_set => set.keeps_expiry = false,
                b"KEEPTTL" if is_set => set.keeps_expiry = true,
                b"GET" if syntax == Syntax::Set => set.returns_old = true,
                b"NX" if is_set => set.condition.choose(Condition::Absent)?,
                b"XX" if is_set => set.condition.choose(Condition::Exists)?,
                b"FNX" if syntax == Syntax::SetFields => set.field_condition.choose(Condition::Absent)?,
                b"FXX" if syntax == Syntax::SetFields => set.field_condition.choose(Condition::Exists)?,
                b"IFEQ" if syntax == Syntax::Set => set.condition.choose(Condition::Equals(options.value()?))?,
                b"IFNE" if syntax == Syntax::Set => set.condition.choose(Condition::Differs(options.value()?))?,
                _ => return Err(Error::SYNTAX),
            }
        }
        if set.time.is_some() && set.keeps_expiry == is_set { Err(Error::SYNTAX) } else { Ok(set) }
    }

    fn expire(&mut self, unit: Unit, time: &'a [u8]) -> Result<(), Error> {
        if self.time.replace((unit, time)).is_none_or(|(old, _)| old == unit) { Ok(()) } else { Err(Error::SYNTAX) }
    }

    pub(crate) fn expiry(&self, command: &'static str) -> Result<Expiry, Error> {
        self.expiry_by(|time, unit| Time::positive(time, unit, command))
    }

    pub(crate) fn expiry_by(&self, parse: impl Fn(&[u8], Unit) -> Result<Time, Error>) -> Result<Expiry, Error> {
        match self.time {
            Some((unit, time)) => parse(time, unit).map(Expiry::At),
            None => Ok(if self.keeps_expiry { Expiry::Kept } else { Expiry::Never }),
        }
    }
}
