//! Commands on the bits of a string. Bit 0 is the highest bit of the first byte.

use resp::reply::Sink;
use state::kv::Key;

use crate::{
    arguments::{Args, bounded, choice, integer},
    error::{Abort, Done, Error},
    options::Options,
    transaction::{Text, Transaction},
};

/// A command on bits.
pub enum Op {
    /// `GETBIT` and `SETBIT`.
    One(Field, Action),
    /// `BITFIELD` and `BITFIELD_RO`.
    Several(Vec<(Field, Action, Overflow)>),
    /// `BITCOUNT`. Redis 7 reports an invalid range only if the key exists.
    Count(Result<Range, Error>),
}

/// The first and the last index of `BITCOUNT` or `BITPOS`, and the bits of one index.
#[derive(Clone, Copy)]
pub struct Range(pub(super) i64, pub(super) i64, pub(super) i64);

/// Redis's limit on an offset: the bits of 512 MiB.
const OFFSET_END: i64 = 8 << 29;

/// An integer of `width` bits at a bit offset.
#[derive(Clone, Copy)]
pub struct Field {
    offset: usize,
    width: usize,
    is_signed: bool,
}

#[derive(Clone, Copy)]
pub enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Clone, Copy)]
pub enum Action {
    Get,
    Set(i64),
    Add(i64),
}

impl Field {
    fn bit(offset: &[u8]) -> Result<Self, Error> {
        Self::at(resp::integer::parse(offset), 1, false)
    }

    /// Parses a type such as `i8`, and an offset in bits or, after `#`, in fields.
    fn parse(kind: &[u8], offset: &[u8]) -> Result<Self, Error> {
        let (width, is_signed) = match kind.split_first().map(|(sign, width)| (sign, resp::integer::parse(width))) {
            Some((b'i', Some(width @ 1..=64))) => (width, true),
            Some((b'u', Some(width @ 1..=63))) => (width, false),
            _ => {
                return Err(Error::text(
                    "Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
                ));
            }
        };
        let in_fields = |index| resp::integer::parse(index)?.checked_mul(width);
        Self::at(
            offset.strip_prefix(b"#").map_or_else(|| resp::integer::parse(offset), in_fields),
            width as usize,
            is_signed,
        )
    }

    fn at(offset: Option<i64>, width: usize, is_signed: bool) -> Result<Self, Error> {
        match offset {
            Some(offset @ 0..OFFSET_END) => Ok(Self { offset: offset as usize, width, is_signed }),
            _ => Err(Error::text("bit offset is not an integer or out of range")),
        }
    }

    /// The length of a string that holds the field.
    fn end(self) -> usize {
        (self.offset + self.width).div_ceil(8)
    }

    fn read(self, value: &[u8]) -> i64 {
        let bit = |at: usize| value.get(at / 8).map_or(0, |byte| byte >> (7 - at % 8) & 1);
        self.wrap((self.offset..self.offset + self.width).fold(0, |bits, at| bits << 1 | i128::from(bit(at))))
    }

    fn write(self, value: &mut [u8], number: i64) {
        for (shift, at) in (self.offset..self.offset + self.width).rev().enumerate() {
            value[at / 8] = value[at / 8] & !(0x80 >> (at % 8)) | ((number >> shift & 1) as u8) << (7 - at % 8);
        }
    }

    /// The lowest bits of `number`, as the field reads them.
    fn wrap(self, number: i128) -> i64 {
        let (bits, unused) = ((number as i64) << (64 - self.width), 64 - self.width);
        if self.is_signed { bits >> unused } else { (bits.cast_unsigned() >> unused).cast_signed() }
    }

    /// The number that is stored in place of `number`, or `None` if the write fails.
    fn fit(self, number: i128, overflow: Overflow) -> Option<i64> {
        let min = if self.is_signed { -1 << (self.width - 1) } else { 0 };
        let nearest = number.clamp(min, min + (1 << self.width) - 1);
        match overflow {
            Overflow::Wrap => Some(self.wrap(number)),
            Overflow::Saturate => Some(nearest as i64),
            Overflow::Fail => (nearest == number).then_some(nearest as i64),
        }
    }
}

/// `GETBIT key offset`
pub(crate) fn get(args: Args<'_>) -> Result<Op, Error> {
    Ok(Op::One(Field::bit(args[2])?, Action::Get))
}

/// `SETBIT key offset bit`
pub(crate) fn set(args: Args<'_>) -> Result<Op, Error> {
    let field = Field::bit(args[2])?;
    Ok(Op::One(field, Action::Set(bounded(args[3], 0..=1, "bit is not an integer or out of range")?)))
}

/// `BITFIELD key [GET type offset | SET type offset n | INCRBY type offset n | OVERFLOW <WRAP | SAT | FAIL> ...]`
pub(crate) fn fields(args: Args<'_>) -> Result<Op, Error> {
    steps(&args[2..]).map(Op::Several)
}

/// `BITFIELD_RO key [GET type offset ...]`
pub(crate) fn read_fields(args: Args<'_>) -> Result<Op, Error> {
    let steps = steps(&args[2..])?;
    if written_bytes(&steps).is_some() {
        return Err(Error::text("BITFIELD_RO only supports the GET subcommand"));
    }
    Ok(Op::Several(steps))
}

/// `BITCOUNT key [start [end [BYTE | BIT]]]`
pub(crate) fn count(args: Args<'_>) -> Result<Op, Error> {
    Ok(Op::Count(Range::parse(&args[2..])))
}

impl Op {
    pub(crate) fn run(&self, key: Key, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let steps = match self {
            Self::Count(range) => {
                reply.count(
                    tx.get_string(&key)?
                        .map_or(Ok(0), |entry| range.clone().map(|range| range.count_ones(entry.value())))?,
                );
                return Ok(());
            }
            Self::One(field, action) => &[(*field, *action, Overflow::Wrap)],
            Self::Several(steps) => {
                reply.array(steps.len());
                &steps[..]
            }
        };
        tx.lookups.are_counted = written_bytes(steps).is_none();
        let mut text = tx.open_text(&key)?;
        if let Some(length) = written_bytes(steps).filter(|length| *length > text.len()) {
            text.write(length, &[])?;
        }
        for step in steps {
            match take_in(*step, &mut text)? {
                Some(number) => reply.integer(number),
                None => reply.null(),
            }
        }
        tx.store_text(key, text)
    }
}

impl Range {
    fn parse(args: Args<'_>) -> Result<Self, Error> {
        let (start, end) = match args {
            [] => (0, -1),
            [start] => (integer(start)?, -1),
            [start, end] | [start, end, _] => (integer(start)?, integer(end)?),
            _ => return Err(Error::SYNTAX),
        };
        if start < 0 && end < 0 && start > end {
            Ok(Self(1, 0, 8))
        } else {
            Ok(Self(start, end, Self::unit(args.get(2).copied())?))
        }
    }

    pub(super) fn unit(name: Option<&[u8]>) -> Result<i64, Error> {
        name.map_or(Some(8), |name| choice(name, [("BIT", 1), ("BYTE", 8)])).ok_or(Error::SYNTAX)
    }

    /// The first and the last bit of the range in a string, if it has any.
    pub(super) fn bits(self, value: &[u8]) -> Option<(usize, usize)> {
        let Self(start, end, unit) = self;
        let length = value.len() as i64 * 8 / unit;
        let index = |index: i64| if index < 0 { (index + length).max(0) } else { index };
        let (start, end) = (index(start), index(end).min(length - 1));
        (start <= end).then(|| ((start * unit) as usize, ((end + 1) * unit - 1) as usize))
    }

    fn count_ones(self, value: &[u8]) -> u32 {
        let Some((first, last)) = self.bits(value) else { return 0 };
        let whole: u32 = value[first / 8..=last / 8].iter().map(|byte| byte.count_ones()).sum();
        let outside = [value[first / 8] & !(0xff >> (first % 8)), value[last / 8] & 0x7f >> (last % 8)];
        whole - outside[0].count_ones() - outside[1].count_ones()
    }
}

/// The length of a string that holds all fields that are written. `None` if the steps only read.
fn written_bytes(steps: &[(Field, Action, Overflow)]) -> Option<usize> {
    steps.iter().filter(|(_, action, _)| !matches!(action, Action::Get)).map(|(field, ..)| field.end()).max()
}

fn steps(args: Args<'_>) -> Result<Vec<(Field, Action, Overflow)>, Error> {
    let (mut steps, mut overflow, mut options) = (Vec::new(), Overflow::Wrap, Options::new(args));
    while options.advance() {
        let field = |options: &mut Options<'_>| Field::parse(options.value()?, options.value()?);
        match options.name() {
            b"GET" => steps.push((field(&mut options)?, Action::Get, overflow)),
            b"SET" | b"INCRBY" if options.has(3) => {
                let action = if options.name() == b"SET" { Action::Set } else { Action::Add };
                steps.push((field(&mut options)?, action(integer(options.value()?)?), overflow));
            }
            b"OVERFLOW" => {
                let kinds = [("WRAP", Overflow::Wrap), ("SAT", Overflow::Saturate), ("FAIL", Overflow::Fail)];
                overflow = choice(options.value()?, kinds).ok_or(Error::text("Invalid OVERFLOW type specified"))?;
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    Ok(steps)
}

/// As [`take`], on a copy of the field's own bytes.
fn take_in((field, action, overflow): (Field, Action, Overflow), text: &mut Text<'_>) -> Result<Option<i64>, Abort> {
    let (old, mut new) = (text.read(field.offset / 8..field.end())?, [0; 9]);
    let new = &mut new[..old.len()];
    new.copy_from_slice(&old);
    let result = take((Field { offset: field.offset % 8, ..field }, action, overflow), new);
    if *new != *old {
        text.write(field.offset / 8, new)?;
    }
    Ok(result)
}

/// Takes one step, and returns its reply.
fn take((field, action, overflow): (Field, Action, Overflow), value: &mut [u8]) -> Option<i64> {
    let old = field.read(value);
    let wanted = match action {
        Action::Get => return Some(old),
        Action::Set(number) if field.is_signed => number.into(),
        Action::Set(number) => number.cast_unsigned().into(),
        Action::Add(number) => i128::from(old) + i128::from(number),
    };
    let new = field.fit(wanted, overflow)?;
    field.write(value, new);
    Some(if matches!(action, Action::Set(_)) { old } else { new })
}
