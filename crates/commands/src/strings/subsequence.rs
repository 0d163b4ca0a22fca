//! `LCS`, the longest common subsequence of two strings.
//!
//! The table of lengths has one bit for each cell, and is computed 64 cells at a time: see Hyyrö, "Bit-parallel LCS-length computation
//! revisited", 2004.

use resp::reply::Sink;

use super::value_of;
use crate::{
    arguments::{Args, integer},
    error::{Abort, Done, Error},
    options::Options,
    transaction::Transaction,
    work::Work,
};

/// The most words of the table: 16 MiB, with as many cells as Redis allows.
const WORDS_MAX: usize = 1 << 21;

/// The options of `LCS`.
#[derive(Clone, Copy, Default)]
pub struct Lcs {
    only_length: bool,
    with_matches: bool,
    with_lengths: bool,
    length_min: usize,
}

/// Where equal bytes begin in each string, and their number.
type Match = ([usize; 2], usize);

impl Lcs {
    /// `LCS key key [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]`
    pub(crate) fn parse(args: Args<'_>) -> Result<Self, Error> {
        let (mut lcs, mut options) = (Self::default(), Options::new(&args[3..]));
        while options.advance() {
            match options.name() {
                b"LEN" => lcs.only_length = true,
                b"IDX" => lcs.with_matches = true,
                b"WITHMATCHLEN" => lcs.with_lengths = true,
                b"MINMATCHLEN" => lcs.length_min = integer(options.value()?)?.max(0) as usize,
                _ => return Err(Error::SYNTAX),
            }
        }
        if lcs.only_length && lcs.with_matches {
            return Err(Error::text("If you want both the length and indexes, please just use IDX."));
        }
        Ok(lcs)
    }

    fn write_matches(self, matches: &[Match], reply: &mut dyn Sink) {
        let long = matches.iter().filter(|(_, length)| *length >= self.length_min);
        reply.array(long.clone().count());
        for &(starts, length) in long {
            reply.array(2 + usize::from(self.with_lengths));
            for start in starts {
                reply.array(2);
                reply.count(start);
                reply.count(start + length - 1);
            }
            if self.with_lengths {
                reply.count(length);
            }
        }
    }
}

/// Invalid options are reported after a wrong type, as in Redis.
pub(crate) fn run(lcs: &Result<Lcs, Error>, args: Args<'_>, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
    let entries = [tx.get(&tx.key(args[1])?)?, tx.get(&tx.key(args[2])?)?];
    if entries.iter().flatten().any(|entry| entry.members().is_some()) {
        return Err(Error::text("The specified keys must contain string values").into());
    }
    let (lcs, [one, other]) = (lcs.clone()?, entries.each_ref().map(value_of));
    let matches = matches(one, other, tx.context.work)?;
    let length: usize = matches.iter().map(|(_, length)| length).sum();
    if lcs.with_matches {
        reply.map(2);
        reply.bytes(b"matches");
        lcs.write_matches(&matches, reply);
        reply.bytes(b"len");
        reply.count(length);
    } else if lcs.only_length {
        reply.count(length);
    } else {
        reply.bytes(
            &Vec::from_iter(matches.iter().rev().map(|([start, _], length)| &one[*start..][..*length])).concat(),
        );
    }
    Ok(())
}

/// The parts of the subsequence, the last one first.
fn matches(one: &[u8], other: &[u8], work: &Work<'_>) -> Result<Vec<Match>, Abort> {
    let (table, width) = (table(one, other, work)?, other.len().div_ceil(64));
    let (mut matches, mut row, mut column) = (Vec::<Match>::new(), one.len(), other.len());
    while row > 0 && column > 0 {
        work.tick();
        if one[row - 1] == other[column - 1] {
            let length = matches.pop_if(|(starts, _)| *starts == [row, column]).map_or(0, |(_, length)| length);
            (row, column) = (row - 1, column - 1);
            matches.push(([row, column], length + 1));
        } else if table[row * width + (column - 1) / 64] >> ((column - 1) % 64) & 1 == 0 {
            row -= 1;
        } else {
            column -= 1;
        }
    }
    Ok(matches)
}

/// A row for each prefix of `one`. A bit is 0 if that byte of `other` makes their common subsequence longer.
fn table(one: &[u8], other: &[u8], work: &Work<'_>) -> Result<Vec<u64>, Abort> {
    let width = other.len().div_ceil(64);
    let words = (one.len() + 1) * width;
    if words > WORDS_MAX {
        return Err(Error::too_large(
            "the strings are too long for LCS: the product of their lengths must be below about 130 million",
        )
        .into());
    }
    work.item(words * size_of::<u64>() / 2)?;
    let (mut table, mut masks) = (Vec::with_capacity(words), [const { Vec::new() }; 256]);
    table.resize(width, u64::MAX);
    for (row, byte) in one.iter().enumerate().take(words) {
        let (mask, mut carry) = (&mut masks[usize::from(*byte)], false);
        if mask.is_empty() {
            let equal = |bytes: &[u8]| bytes.iter().rev().fold(0, |bits, found| bits << 1 | u64::from(found == byte));
            mask.extend(other.chunks(64).inspect(|_| work.tick()).map(equal));
        }
        for (at, equal) in (row * width..).zip(mask) {
            work.tick();
            let (sum, overflows) = table[at].carrying_add(table[at] & *equal, carry);
            table.push(sum | (table[at] & !*equal));
            carry = overflows;
        }
    }
    Ok(table)
}
