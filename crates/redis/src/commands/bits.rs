//! Commands on the bits of a string. Bit 0 is the highest bit of the first byte.

use state::kv::{Invalid, Key};

use super::{Args, Call, is};
use crate::{errors::Error, integer, views::Abort};

/// Redis's limit on an offset: the bits of 512 MiB.
const OFFSET_END: i64 = 8 << 29;

/// An integer of `width` bits at a bit offset.
#[derive(Clone, Copy)]
struct Field {
    offset: usize,
    width: usize,
    is_signed: bool,
}

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Clone, Copy)]
enum Action {
    Get,
    Set(i64),
    Add(i64),
}

impl Field {
    fn bit(offset: &[u8]) -> Result<Self, Error> {
        Self::at(integer::parse(offset), 1, false)
    }

    /// Parses a type such as `i8`, and an offset in bits or, after `#`, in fields.
    fn parse(kind: &[u8], offset: &[u8]) -> Result<Self, Error> {
        let (width, is_signed) = match kind.split_first().map(|(sign, width)| (sign, integer::parse(width))) {
            Some((b'i', Some(width @ 1..=64))) => (width, true),
            Some((b'u', Some(width @ 1..=63))) => (width, false),
            _ => {
                return Err(Error::text(
                    "Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
                ));
            }
        };
        let in_fields = |index| integer::parse(index)?.checked_mul(width);
        Self::at(offset.strip_prefix(b"#").map_or_else(|| integer::parse(offset), in_fields), width as usize, is_signed)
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

/// Runs `change` on a key's string, which it first pads with zeros to `length`. Writes the key only if it differs then.
fn change<T>(call: &mut Call<'_>, key: Key, length: usize, change: impl FnOnce(&mut [u8]) -> T) -> Result<T, Abort> {
    let old = call.transaction.get_string(&key)?;
    let (old_value, expires_at_ms) = old.as_ref().map_or((&b""[..], None), |old| (old.value(), old.expires_at_ms));
    if length > call.value_bytes_max() {
        return Err(Invalid::ValueTooLarge.into());
    }
    let mut value = old_value.to_vec();
    value.resize(value.len().max(length), 0);
    let result = change(&mut value);
    if value != old_value {
        let value = call.value(value)?;
        call.transaction.put(key, value, expires_at_ms)?;
    }
    Ok(result)
}

/// `GETBIT`
pub(super) fn get(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (field, key) = (Field::bit(args[2])?, call.key(args[1])?);
    let bit = call.transaction.get_string(&key)?.map_or(0, |found| field.read(found.value()));
    call.integer(bit)
}

/// `SETBIT`
pub(super) fn set(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (field, key) = (Field::bit(args[2])?, call.key(args[1])?);
    let Some(bit @ 0..=1) = integer::parse(args[3]) else {
        return Err(Error::text("bit is not an integer or out of range").into());
    };
    let old = change(call, key, field.end(), |value| {
        let old = field.read(value);
        field.write(value, bit);
        old
    })?;
    call.integer(old)
}

/// `BITCOUNT`. Redis 7 reads the range only if the key exists.
pub(super) fn count(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let key = call.key(args[1])?;
    let Some(found) = call.transaction.get_string(&key)? else { return call.integer(0) };
    let (start, end) = match args.len() {
        2 => (0, -1),
        4 | 5 => (integer::argument(args[2])?, integer::argument(args[3])?),
        _ => return Err(Error::SYNTAX.into()),
    };
    let unit = match args.get(4) {
        _ if start < 0 && end < 0 && start > end => return call.integer(0),
        Some(unit) if is(unit, "BIT") => 1,
        Some(unit) if !is(unit, "BYTE") => return Err(Error::SYNTAX.into()),
        _ => 8,
    };
    let (value, length) = (found.value(), found.value().len() as i64 * 8 / unit);
    let index = |index: i64| if index < 0 { (index + length).max(0) } else { index };
    let (start, end) = (index(start), index(end).min(length - 1));
    if start > end {
        return call.integer(0);
    }
    let (first, last) = ((start * unit) as usize, ((end + 1) * unit - 1) as usize);
    let whole: u32 = value[first / 8..=last / 8].iter().map(|byte| byte.count_ones()).sum();
    let outside = [value[first / 8] & !(0xff >> (first % 8)), value[last / 8] & 0x7f >> (last % 8)];
    call.integer(whole - outside[0].count_ones() - outside[1].count_ones())
}

/// `BITFIELD` and `BITFIELD_RO`
pub(super) fn fields(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (steps, key) = (steps(&args[2..])?, call.key(args[1])?);
    let writes = steps.iter().filter(|(_, action, _)| !matches!(action, Action::Get));
    let results: Vec<_> = match writes.map(|(field, ..)| field.end()).max() {
        Some(_) if is(args[0], "BITFIELD_RO") => {
            return Err(Error::text("BITFIELD_RO only supports the GET subcommand").into());
        }
        Some(length) => change(call, key, length, |value| steps.iter().map(|step| take(*step, value)).collect())?,
        None => {
            let found = call.transaction.get_string(&key)?;
            steps.iter().map(|(field, ..)| Some(found.as_ref().map_or(0, |found| field.read(found.value())))).collect()
        }
    };
    let mut reply = call.reply();
    reply.array(results.len());
    for result in results {
        match result {
            Some(number) => reply.integer(number),
            None => reply.null(),
        }
    }
    Ok(())
}

fn steps(mut args: Args<'_>) -> Result<Vec<(Field, Action, Overflow)>, Error> {
    let (mut steps, mut overflow) = (Vec::new(), Overflow::Wrap);
    loop {
        args = match args {
            [] => return Ok(steps),
            [name, kind, offset, rest @ ..] if is(name, "GET") => {
                steps.push((Field::parse(kind, offset)?, Action::Get, overflow));
                rest
            }
            [name, kind, offset, number, rest @ ..] if is(name, "SET") || is(name, "INCRBY") => {
                let (field, number) = (Field::parse(kind, offset)?, integer::argument(number)?);
                steps.push((field, if is(name, "SET") { Action::Set(number) } else { Action::Add(number) }, overflow));
                rest
            }
            [name, kind, rest @ ..] if is(name, "OVERFLOW") => {
                let kinds = [("WRAP", Overflow::Wrap), ("SAT", Overflow::Saturate), ("FAIL", Overflow::Fail)];
                let found = kinds.into_iter().find(|(name, _)| is(kind, name));
                overflow = found.ok_or(Error::text("Invalid OVERFLOW type specified"))?.1;
                rest
            }
            _ => return Err(Error::SYNTAX),
        };
    }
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
