//! The commands on the string value of one key. [`set`] has `SET` and its variants, and [`bits`] those on single bits.

use std::ops::Range;

use resp::reply::Sink;
use state::{
    command::{Counter, Write},
    kv::{Key, Value},
};

use self::set::{Condition, Expiry, Set, SetOptions, Syntax};
use crate::{
    arguments::{Args, choice, integer},
    decimal::Decimal,
    error::{Abort, Done, Error},
    transaction::{Answer, Entry, Transaction},
};

pub(crate) mod bitmaps;
pub(crate) mod bits;
pub(crate) mod set;
pub(crate) mod subsequence;

/// Redis's limit on the string that `SETRANGE` produces, in bytes.
const STRING_BYTES_MAX: usize = 512 << 20;

/// A command on a string. An inner error is reported only if the key exists, as in Redis.
pub enum Op<'a> {
    Get,
    Set(Set<'a>),
    GetAndDelete,
    GetAndExpire(Result<Expiry, Error>),
    Append(&'a [u8]),
    Length,
    GetRange {
        start: i64,
        end: i64,
    },
    SetRange {
        offset: usize,
        part: &'a [u8],
    },
    /// `DELEX`
    DeleteIf(Result<Condition<'a>, Error>),
    DeleteIfEqual(&'a [u8]),
    Add(i64),
    AddFraction(Decimal),
}

type Parsed<'a> = Result<Op<'a>, Error>;

/// `GETEX key [EX s | PX ms | EXAT unix-s | PXAT unix-ms | PERSIST]`
pub(crate) fn get_and_expire(args: Args<'_>) -> Parsed<'_> {
    Ok(Op::GetAndExpire(SetOptions::parse(&args[2..], Syntax::Get)?.expiry("getex")))
}

/// `GETRANGE key start end`
pub(crate) fn get_range(args: Args<'_>) -> Parsed<'_> {
    Ok(Op::GetRange { start: integer(args[2])?, end: integer(args[3])? })
}

/// `SETRANGE key offset value`
pub(crate) fn set_range(args: Args<'_>) -> Parsed<'_> {
    let offset = usize::try_from(integer(args[2])?).map_err(|_| Error::text("offset is out of range"))?;
    Ok(Op::SetRange { offset, part: args[3] })
}

/// `DELEX key [IFEQ value | IFNE value]`
pub(crate) fn delete_if(args: Args<'_>) -> Parsed<'_> {
    Ok(Op::DeleteIf(match args[2..] {
        [] => Ok(Condition::Always),
        [name, value] => choice(name, [("IFEQ", Condition::Equals(value)), ("IFNE", Condition::Differs(value))])
            .ok_or(Error::text("Invalid condition. Use IFEQ or IFNE")),
        _ => return Err(Error::arity("delex")),
    }))
}

/// `DECRBY key decrement`
pub(crate) fn subtract(args: Args<'_>) -> Parsed<'_> {
    integer(args[2])?.checked_neg().map(Op::Add).ok_or(Error::text("decrement would overflow"))
}

/// `INCRBYFLOAT key increment`
pub(crate) fn add_fraction(args: Args<'_>) -> Parsed<'_> {
    Decimal::parse(args[2]).map(Op::AddFraction).ok_or(Error::NOT_A_FLOAT)
}

impl Op<'_> {
    /// Whether the command is one write that needs no read.
    pub(crate) fn is_blind(&self) -> bool {
        matches!(self, Self::Add(_)) || matches!(self, Self::Set(set) if set.is_blind())
    }

    /// The write of a command that [is blind](Op::is_blind).
    pub(crate) fn write(
        &self,
        key: Key,
        value_bytes_max: usize,
        own: impl Fn(&[u8]) -> Value,
    ) -> Result<(Write, Answer), Error> {
        match self {
            Self::Set(set) => set.write(key, value_bytes_max, own),
            Self::Add(delta) => Ok((Write::Add { key, delta: *delta, counter: Counter::Signed }, Answer::Integer)),
            _ => unreachable!("the command reads its key"),
        }
    }

    pub(crate) fn run(&self, key: Key, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        match *self {
            Self::Set(set) => set.run(key, tx, reply)?,
            Self::Add(_) => {
                let (write, answer) = self.write(key, tx.value_bytes_max(), Value::copy_of)?;
                answer.write(tx.apply(write)?, reply);
            }
            Self::Get => tx.reply_with_string(&key, reply)?,
            Self::Length => reply.count(tx.peek_string(&key)?.map_or(0, |entry| entry.content_bytes())),
            Self::GetRange { start, end } => {
                let text = tx.open_text(&key)?;
                reply.bytes(&text.read(range(text.len(), start, end))?);
            }
            Self::GetAndDelete => {
                let old = tx.get_string(&key)?;
                tx.delete(&key)?;
                reply.optional(old.as_ref().map(Entry::value));
            }
            Self::GetAndExpire(ref expiry) => {
                let entry = tx.get_string(&key)?;
                match entry.as_ref().map(|entry| Ok::<_, Error>((entry.expires_at_ms, expiry.clone()?))).transpose()? {
                    Some((_, Expiry::At(time))) => tx.expire(&key, time.at_ms(tx)?)?,
                    Some((Some(_), Expiry::Never)) => tx.set_expiry(&key, None)?,
                    Some((None, Expiry::Never) | (_, Expiry::Kept)) | None => {}
                }
                reply.optional(entry.as_ref().map(Entry::value));
            }
            Self::Append(part) => {
                let mut text = tx.open_text(&key)?;
                text.write(text.len(), part)?;
                reply.count(text.len());
                tx.store_text(key, text)?;
            }
            Self::SetRange { offset, part } => reply.count(overwrite(tx, key, offset, part)?),
            Self::DeleteIf(ref condition) => {
                let holds = match tx.get(&key)? {
                    None => false,
                    Some(entry) if entry.members().is_some() && *condition != Ok(Condition::Always) => {
                        return Err(Error::text("Key should be of string type if conditions are specified").into());
                    }
                    Some(entry) => condition.clone()?.holds(Some(entry.value())),
                };
                reply.count(holds && tx.delete(&key)?);
            }
            Self::DeleteIfEqual(expected) => {
                let is_equal = tx.get_string(&key)?.is_some_and(|entry| entry.value() == expected);
                reply.count(is_equal && tx.delete(&key)?);
            }
            Self::AddFraction(delta) => {
                let old = tx.get_string(&key)?;
                let number = Decimal::parse(old.as_ref().map_or(b"0", Entry::value)).ok_or(Error::NOT_A_FLOAT)?;
                let sum = number.plus(delta).ok_or(Error::NOT_FINITE)?.to_text();
                replace(tx, key, &old, sum.clone().into())?;
                reply.bytes(sum.as_bytes());
            }
        }
        Ok(())
    }
}

/// The value of a key. An absent key has the empty string.
fn value_of(entry: &Option<Entry>) -> &[u8] {
    entry.as_ref().map_or(b"", Entry::value)
}

/// Gives a key a new value with the `old` expiry, and returns the length of the value.
pub(crate) fn replace(tx: &mut Transaction<'_>, key: Key, old: &Option<Entry>, value: Vec<u8>) -> Result<usize, Abort> {
    let length = value.len();
    tx.put(key, tx.value(value)?, old.as_ref().and_then(|old| old.expires_at_ms)).map(|()| length)
}

/// The offsets for `GETRANGE`. Both offsets are inclusive, and negative offsets count from the end.
fn range(length: usize, start: i64, end: i64) -> Range<usize> {
    let length = i64::try_from(length).unwrap_or(i64::MAX);
    if start < 0 && end < 0 && start > end {
        return 0..0;
    }
    let from_begin = |at: i64| if at < 0 { at.saturating_add(length).max(0) } else { at };
    let (start, end) = (from_begin(start), from_begin(end).min(length - 1));
    if start > end { 0..0 } else { start as usize..end as usize + 1 }
}

/// Does `SETRANGE`, and returns the new length.
fn overwrite(tx: &mut Transaction<'_>, key: Key, offset: usize, part: &[u8]) -> Result<usize, Abort> {
    let (mut text, end) = (tx.open_text(&key)?, offset.saturating_add(part.len()));
    if part.is_empty() {
        return Ok(text.len());
    }
    if end > STRING_BYTES_MAX {
        return Err(Error::text("string exceeds maximum allowed size (proto-max-bulk-len)").into());
    }
    text.write(offset, part)?;
    let length = text.len();
    tx.store_text(key, text).map(|()| length)
}
