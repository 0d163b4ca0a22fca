//! `BITOP` and `BITPOS`, which read whole strings as bits.

use resp::reply::Sink;

use super::{bits::Range, value_of};
use crate::{
    arguments::{Args, choice, integer, is},
    error::{Done, Error},
    transaction::Transaction,
};

/// A command on bitmaps.
pub enum Op<'a> {
    Combine {
        operation: Operation,
        target: &'a [u8],
        sources: Args<'a>,
    },
    /// Without an end, the string counts as followed by zeros.
    Position {
        key: &'a [u8],
        bit: bool,
        range: Range,
        has_end: bool,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    And,
    Or,
    Xor,
    Not,
}

/// `BITOP <AND | OR | XOR | NOT> destination key [key ...]`
pub(crate) fn combine(args: Args<'_>) -> Result<Op<'_>, Error> {
    let named = [("AND", Operation::And), ("OR", Operation::Or), ("XOR", Operation::Xor), ("NOT", Operation::Not)];
    if is(args[1], "NOT") && args.len() > 4 {
        return Err(Error::text("BITOP NOT must be called with a single source key."));
    }
    Ok(Op::Combine { operation: choice(args[1], named).ok_or(Error::SYNTAX)?, target: args[2], sources: &args[3..] })
}

/// `BITPOS key bit [start [end [BYTE | BIT]]]`
pub(crate) fn position(args: Args<'_>) -> Result<Op<'_>, Error> {
    let bit = match integer(args[2])? {
        0 | 1 if args.len() > 6 => return Err(Error::SYNTAX),
        bit @ (0 | 1) => bit == 1,
        _ => return Err(Error::text("The bit argument must be 1 or 0.")),
    };
    let index = |at: usize, default| args.get(at).map_or(Ok(default), |text| integer(text));
    let (start, unit) = (index(3, 0)?, Range::unit(args.get(5).copied())?);
    Ok(Op::Position { key: args[1], bit, range: Range(start, index(4, -1)?, unit), has_end: args.len() > 4 })
}

impl Op<'_> {
    pub(crate) fn run(&self, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        match *self {
            Self::Combine { operation, target, sources } => {
                let mut result = value_of(&tx.get_string(&tx.key(sources[0])?)?).to_vec();
                if operation == Operation::Not {
                    result.iter_mut().for_each(|byte| *byte = !*byte);
                }
                for source in &sources[1..] {
                    operation.apply(&mut result, value_of(&tx.get_string(&tx.key(source)?)?));
                    tx.context.work.item(result.len())?;
                }
                reply.count(result.len());
                let target = tx.key(target)?;
                if result.is_empty() { tx.delete(&target).map(drop) } else { tx.put(target, tx.value(result)?, None) }
            }
            Self::Position { key, bit, range, has_end } => {
                let found = match tx.get_string(&tx.key(key)?)? {
                    None => (!bit).then_some(0),
                    Some(entry) => range.bits(entry.value()).and_then(|(first, last)| {
                        find(entry.value(), bit, first)
                            .filter(|at| *at <= last)
                            .or((!bit && !has_end).then_some(last + 1))
                    }),
                };
                reply.integer(found.map_or(-1, |at| at as i64));
                Ok(())
            }
        }
    }
}

impl Operation {
    /// The shorter string counts as followed by zeros.
    fn apply(self, result: &mut Vec<u8>, other: &[u8]) {
        result.resize(result.len().max(other.len()), 0);
        let (common, rest) = result.split_at_mut(other.len());
        let pairs = common.iter_mut().zip(other);
        match self {
            Self::And => {
                pairs.for_each(|(byte, other)| *byte &= other);
                rest.fill(0);
            }
            Self::Or => pairs.for_each(|(byte, other)| *byte |= other),
            Self::Xor | Self::Not => pairs.for_each(|(byte, other)| *byte ^= other),
        }
    }
}

/// The position of the first such bit from `first` on.
fn find(value: &[u8], bit: bool, first: usize) -> Option<usize> {
    let other = if bit { 0 } else { 0xff };
    let in_byte = |at: usize, mask: u8| {
        Some((value[at] ^ other) & mask).filter(|bits| *bits != 0).map(|bits| 8 * at + bits.leading_zeros() as usize)
    };
    let next = first / 8 + 1;
    in_byte(first / 8, 0xff >> (first % 8))
        .or_else(|| in_byte(next + value[next..].iter().position(|byte| *byte != other)?, 0xff))
}
