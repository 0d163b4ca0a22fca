//! `SET` and its older forms, and the options that it shares with `GETEX`.

use resp::reply::Sink;
use state::{
    command::{self, Write},
    kv::{Key, Value},
};

use super::{Op, Parsed};
use crate::{
    arguments::{Args, choice, is},
    error::{Done, Error},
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

/// `SET`
pub(crate) fn set(args: Args<'_>) -> Parsed<'_> {
    let options = Options::of_set(&args[3..])?;
    let answer = (!options.returns_old).then_some(Answer::Status);
    Ok(Op::Set(Set { value: args[2], condition: options.condition, expiry: options.expiry("set")?, answer }))
}

/// `SETNX`
pub(crate) fn if_absent(args: Args<'_>) -> Parsed<'_> {
    let answer = Some(Answer::Integer);
    Ok(Op::Set(Set { value: args[2], condition: Condition::Absent, expiry: Expiry::Never, answer }))
}

/// `SETEX` and `PSETEX`.
pub(crate) fn expiring<'a>(args: Args<'a>, unit: Unit, name: &'static str) -> Parsed<'a> {
    let expiry = Expiry::At(Time::positive(args[2], unit, name)?);
    Ok(Op::Set(Set { value: args[3], condition: Condition::Always, expiry, answer: Some(Answer::Status) }))
}

/// `GETSET`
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
    pub(super) fn write(&self, key: Key, value_bytes_max: usize) -> Result<(Write, Answer), Error> {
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
        let value = Value::new(self.value, value_bytes_max).map_err(Error::within(value_bytes_max))?;
        let write = Write::Put { key, value, condition, expiry };
        Ok((write, self.answer.unwrap_or(Answer::Status)))
    }

    pub(super) fn run(&self, key: Key, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let (mut write, answer) = self.write(key, tx.value_bytes_max())?;
        if let (Write::Put { expiry: expiry @ None, .. }, Expiry::At(time)) = (&mut write, self.expiry) {
            *expiry = Some(command::Expiry::After(time.at_ms(tx)?.saturating_sub(tx.now_ms()?)));
        }
        let reads = self.answer.is_none() || matches!(self.condition, Condition::Differs(_));
        let old = if reads { tx.get_string(write.key())? } else { None };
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

/// The options that follow the value of `SET`, or the key of `GETEX`.
pub(super) struct Options<'a> {
    /// `EX`, `PX`, `EXAT` or `PXAT`.
    time: Option<(Unit, &'a [u8])>,
    /// Whether the key keeps its expiry if there is no time.
    keeps_expiry: bool,
    condition: Condition<'a>,
    /// `GET`
    returns_old: bool,
}

impl<'a> Options<'a> {
    fn of_set(args: Args<'a>) -> Result<Self, Error> {
        Self::parse(args, true)
    }

    pub(super) fn of_getex(args: Args<'a>) -> Result<Self, Error> {
        Self::parse(args, false)
    }

    /// An option may be repeated, and its last time wins. Two different expiries or conditions are a syntax error.
    fn parse(args: Args<'a>, is_set: bool) -> Result<Self, Error> {
        const UNITS: [(&str, Unit); 4] =
            [("EX", Unit::Seconds), ("PX", Unit::Millis), ("EXAT", Unit::UnixSeconds), ("PXAT", Unit::UnixMillis)];
        let mut options = Self { time: None, keeps_expiry: !is_set, condition: Condition::Always, returns_old: false };
        let mut args = args.iter().copied();
        while let Some(option) = args.next() {
            let mut argument = || args.next().ok_or(Error::SYNTAX);
            let is_consistent = if let Some(unit) = choice(option, UNITS) {
                options.time.replace((unit, argument()?)).is_none_or(|(before, _)| before == unit)
            } else if is(option, if is_set { "KEEPTTL" } else { "PERSIST" }) {
                options.keeps_expiry = is_set;
                true
            } else if is_set && is(option, "GET") {
                options.returns_old = true;
                true
            } else {
                let condition = match () {
                    () if is(option, "NX") => Condition::Absent,
                    () if is(option, "XX") => Condition::Exists,
                    () if is(option, "IFEQ") => Condition::Equals(argument()?),
                    () if is(option, "IFNE") => Condition::Differs(argument()?),
                    () => return Err(Error::SYNTAX),
                };
                let before = std::mem::replace(&mut options.condition, condition);
                is_set && (before == Condition::Always || before == condition)
            };
            if !is_consistent || (options.time.is_some() && options.keeps_expiry == is_set) {
                return Err(Error::SYNTAX);
            }
        }
        Ok(options)
    }

    pub(super) fn expiry(&self, command: &'static str) -> Result<Expiry, Error> {
        match self.time {
            Some((unit, time)) => Time::positive(time, unit, command).map(Expiry::At),
            None => Ok(if self.keeps_expiry { Expiry::Kept } else { Expiry::Never }),
        }
    }
}
