//! The arguments of a command, and the parsers for those that many commands have.

use std::{cell::RefCell, ops::RangeInclusive};

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use state::kv::Value;

use crate::error::Error;

/// A command's arguments, its name first.
pub type Args<'a> = &'a [&'a [u8]];

/// Collects [`Args`]. Most commands need no allocation for it.
pub type ArgList<'a> = SmallVec<[&'a [u8]; 6]>;

/// The size of an [`Arena`]'s buffers.
const ARENA_BYTES: usize = 4 * 1024;

/// An owned copy of a command's arguments in one buffer. Each is preceded by its length.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Arguments(Bytes);

/// Lets the [`Arguments`] of a pipeline's commands share a buffer, which is used again once they are dropped.
#[derive(Default)]
pub struct Arena(BytesMut);

impl Arena {
    /// As [`Arguments::new`].
    pub fn copy(&mut self, args: Args<'_>) -> Arguments {
        let bytes = encoded_bytes(args);
        if bytes > ARENA_BYTES / 4 {
            return Arguments::new(args);
        }
        if !self.0.try_reclaim(ARENA_BYTES) && self.0.capacity() < bytes {
            self.0 = BytesMut::with_capacity(ARENA_BYTES);
        }
        encode(args, &mut self.0);
        Arguments(self.0.split().freeze())
    }
}

/// Copies the short values of one batch into one buffer. Unlike an [`Arena`] it has nothing else, because the log keeps it.
#[derive(Default)]
pub struct Packer(RefCell<BytesMut>);

impl Packer {
    /// A buffer for the values of commands that have these sizes. A single value needs none.
    pub fn new(commands: impl Iterator<Item = usize>) -> Self {
        let short = commands.filter(|bytes| *bytes <= Value::PACKED_BYTES_MAX);
        let (count, bytes) = short.fold((0, 0), |(count, sum), bytes| (count + 1, sum + bytes));
        Self(BytesMut::with_capacity(if count > 1 { bytes } else { 0 }).into())
    }

    /// Returns `None` if the value does not fit.
    pub(crate) fn pack(&self, value: &[u8]) -> Option<Value> {
        let buffer = &mut *self.0.borrow_mut();
        (1..=buffer.capacity().min(Value::PACKED_BYTES_MAX)).contains(&value.len()).then(|| {
            buffer.extend_from_slice(value);
            buffer.split().freeze().into()
        })
    }
}

fn encoded_bytes(args: Args<'_>) -> usize {
    args.iter().map(|arg| size_of::<u32>() + arg.len()).sum()
}

fn encode(args: Args<'_>, buffer: &mut BytesMut) {
    for arg in args {
        let length = u32::try_from(arg.len()).expect("a command is far smaller than 4 GiB");
        buffer.extend_from_slice(&length.to_le_bytes());
        buffer.extend_from_slice(arg);
    }
}

impl Arguments {
    /// Copies the arguments.
    pub fn new(args: Args<'_>) -> Self {
        let mut buffer = BytesMut::with_capacity(encoded_bytes(args));
        encode(args, &mut buffer);
        Self(buffer.freeze())
    }

    /// The arguments.
    pub fn split(&self) -> ArgList<'_> {
        let mut args = ArgList::new();
        // A list that doubles would take up to three times its size for a moment.
        args.reserve_exact(if self.0.len() > ARENA_BYTES { self.iter().count() } else { 0 });
        args.extend(self.iter());
        args
    }

    fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let (length, tail) = rest.split_first_chunk()?;
            let (arg, tail) = tail.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            rest = tail;
            Some(arg)
        })
    }

    /// One of the arguments as a value. It shares the buffer if it is nearly all of it, and so keeps little else alive.
    pub(crate) fn value(&self, argument: &[u8]) -> Value {
        let is_most = self.0.len() > ARENA_BYTES && argument.len() >= self.0.len() / 16 * 15;
        if is_most { self.0.slice_ref(argument).into() } else { Value::copy_of(argument) }
    }

    /// The size of the buffer.
    pub fn bytes(&self) -> usize {
        self.0.len()
    }
}

/// Whether the argument `option` equals `name`, ignoring case.
pub(crate) fn is(option: &[u8], name: &str) -> bool {
    option.eq_ignore_ascii_case(name.as_bytes())
}

/// The meaning of an argument that is one of several names.
pub(crate) fn choice<T, const N: usize>(option: &[u8], choices: [(&str, T); N]) -> Option<T> {
    choices.into_iter().find(|(name, _)| is(option, name)).map(|(_, meaning)| meaning)
}

/// Parses an integer as Redis does.
pub(crate) fn integer(text: &[u8]) -> Result<i64, Error> {
    resp::integer::parse(text).ok_or(Error::NOT_AN_INTEGER)
}

/// Parses an integer within a range. `error` is the message for any other argument.
pub(crate) fn bounded(text: &[u8], range: RangeInclusive<i64>, error: &'static str) -> Result<i64, Error> {
    resp::integer::parse(text).filter(|number| range.contains(number)).ok_or(Error::text(error))
}

/// Parses the optional count of a pop. `too_many` is the error for further arguments.
pub(crate) fn pop_count(args: Args<'_>, too_many: impl FnOnce() -> Error) -> Result<Option<u64>, Error> {
    match args {
        [] => Ok(None),
        [count] => Ok(Some(bounded(count, 0..=i64::MAX, "value is out of range, must be positive")?.unsigned_abs())),
        _ => Err(too_many()),
    }
}

/// Parses a floating-point number as Redis does: infinity is allowed, but NaN and numbers beyond a double's range are not.
pub(crate) fn double(text: &[u8]) -> Option<f64> {
    let text = str::from_utf8(text).ok()?;
    let (number, mantissa) = (text.parse::<f64>().ok()?, text.split(['e', 'E']).next()?);
    let is_out_of_range =
        (number.is_infinite() || number == 0.0) && mantissa.contains(|digit| ('1'..='9').contains(&digit));
    (!number.is_nan() && !is_out_of_range).then_some(number)
}

/// Whether the arguments are nothing, `SYNC` or `ASYNC`. All three flush at once.
pub(crate) fn is_flush_mode(args: Args<'_>) -> bool {
    matches!(args, []) || matches!(args, [mode] if is(mode, "SYNC") || is(mode, "ASYNC"))
}

/// The start of an argument, for an error that names it.
pub(crate) fn quoted(argument: &[u8]) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(&argument[..argument.len().min(128)])
}
