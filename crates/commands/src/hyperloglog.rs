//! `PFADD`, `PFCOUNT` and `PFMERGE`. A HyperLogLog is a string in Redis's [format](mod@format), so applications can copy it.

use resp::reply::Sink;

use self::format::{INDEX_BITS, REGISTERS, Sketch};
use crate::{
    arguments::Args,
    error::{Abort, Done},
    strings::replace,
    transaction::Transaction,
};

mod format;

/// The bits of a hash that are left after the register's index.
const RANK_BITS: usize = 64 - INDEX_BITS;

/// A command on HyperLogLogs.
pub enum Op<'a> {
    Add(&'a [u8], Args<'a>),
    Count(Args<'a>),
    /// Merges all into the first.
    Merge(Args<'a>),
}

impl Op<'_> {
    pub(crate) fn run(&self, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let (key, sketch) = match *self {
            Self::Count(keys) => return union(keys, tx).map(|(sketch, _)| reply.count(estimate(&sketch))),
            Self::Merge(keys) => (keys[0], union(keys, tx).inspect(|_| reply.ok())?.0),
            Self::Add(key, elements) => {
                let (mut sketch, mut is_same) = union(&[key], tx)?;
                for element in elements {
                    tx.context.work.tick();
                    let hash = murmur64a(element);
                    let rank = (hash >> INDEX_BITS | 1 << RANK_BITS).trailing_zeros() as u8 + 1;
                    let register = &mut sketch.registers[hash as usize % REGISTERS];
                    is_same &= *register >= rank;
                    *register = rank.max(*register);
                }
                reply.count(!is_same);
                if is_same {
                    return Ok(());
                }
                (key, sketch)
            }
        };
        let key = tx.key(key)?;
        tx.lookups.are_counted = false;
        let old = tx.get(&key)?;
        replace(tx, key, &old, sketch.encode()).map(drop)
    }
}

/// The union of the keys' sketches, and whether any of them exists.
fn union(keys: Args<'_>, tx: &mut Transaction<'_>) -> Result<(Sketch, bool), Abort> {
    tx.context.work.item(REGISTERS / 4)?;
    let (mut sketch, mut exists) = (Sketch::new(), false);
    for key in keys {
        if let Some(entry) = tx.get_string(&tx.key(key)?)? {
            tx.context.work.item(REGISTERS / 4)?;
            sketch.merge(entry.value())?;
            exists = true;
        }
    }
    Ok((sketch, exists))
}

/// The improved estimator of Ertl, "New cardinality estimation algorithms for HyperLogLog sketches", 2017.
fn estimate(sketch: &Sketch) -> u64 {
    let (mut counts, all) = ([0_u32; 64], REGISTERS as f64);
    sketch.registers.iter().for_each(|rank| counts[usize::from(*rank % 64)] += 1);
    let saturated = all * tau(1.0 - f64::from(counts[RANK_BITS + 1]) / all);
    let sum = counts[1..=RANK_BITS].iter().rev().fold(saturated, |sum, count| (sum + f64::from(*count)) / 2.0);
    (std::f64::consts::LOG2_E / 2.0 * all * all / (sum + all * sigma(f64::from(counts[0]) / all))).round() as u64
}

/// x + the sum of x^(2^k) * 2^(k-1), for k from 1.
fn sigma(x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    (0..64).fold((x, x * x), |(sum, power), k| (sum + power * 2_f64.powi(k), power * power)).0
}

/// (1 - x - the sum of (1 - x^(2^-k))^2 * 2^-k, for k from 1) / 3.
fn tau(x: f64) -> f64 {
    (1..64).fold((1.0 - x, x.sqrt()), |(sum, root), k| (sum - (1.0 - root).powi(2) / 2_f64.powi(k), root.sqrt())).0
        / 3.0
}

/// Appleby's MurmurHash64A, with the seed that the format prescribes.
fn murmur64a(bytes: &[u8]) -> u64 {
    const SEED: u64 = 0xadc8_3b19;
    let (multiply, shift) = (|word: u64| word.wrapping_mul(0xc6a4_a793_5bd1_e995), |word: u64| word ^ word >> 47);
    let (words, rest) = bytes.as_chunks();
    let words = words.iter().map(|word| multiply(shift(multiply(u64::from_le_bytes(*word)))));
    let rest = rest.iter().rev().map(|byte| u64::from(*byte)).reduce(|word, byte| word << 8 | byte);
    shift(multiply(shift(
        words.chain(rest).fold(SEED ^ multiply(bytes.len() as u64), |hash, word| multiply(hash ^ word)),
    )))
}
