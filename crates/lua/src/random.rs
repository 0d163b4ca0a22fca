//! `math.random`. Each run of a script begins with a random seed. After `math.randomseed`, the numbers are those of Redis.

use mlua::{AppDataRefMut, MultiValue};

use super::host::{Arguments, Failure, Function, Result};

/// The parameters of `lrand48`.
const MULTIPLIER: u64 = 0x5_DEEC_E66D;
const INCREMENT: u64 = 0xB;
const MASK: u64 = (1 << 48) - 1;
const SEED_SUFFIX: u64 = 0x330E;

pub(super) const FUNCTIONS: &[(&str, Function)] = &[("random", random), ("randomseed", seed)];

/// The generator of one run. The interpreter stores it as application data of Lua.
pub(super) struct Random(u64);

impl Random {
    pub(super) fn new(state: u64) -> Self {
        Self(state & MASK)
    }

    /// The next number, at least 0 and less than 1.
    fn next(&mut self) -> f64 {
        const RANGE: u64 = i32::MAX as u64;
        self.0 = self.0.wrapping_mul(MULTIPLIER).wrapping_add(INCREMENT) & MASK;
        ((self.0 >> 17) % RANGE) as f64 / RANGE as f64
    }
}

fn generator<'a>(args: &Arguments<'a>) -> AppDataRefMut<'a, Random> {
    args.lua.app_data_mut().expect("each run begins with a generator")
}

fn random(args: &Arguments<'_>) -> Result<MultiValue> {
    let fraction = generator(args).next();
    let (low, high) = match args.count {
        0 => return args.results(fraction),
        1 => (1, args.int(1)?),
        2 => (args.int(1)?, args.int(2)?),
        _ => return Err(Failure::library("wrong number of arguments")),
    };
    if low > high {
        return Err(args.invalid(args.count, "interval is empty"));
    }
    let size = high.wrapping_sub(low).wrapping_add(1);
    args.results((fraction * f64::from(size)).floor() + f64::from(low))
}

fn seed(args: &Arguments<'_>) -> Result<MultiValue> {
    let seed = args.int(1)?.cast_unsigned();
    *generator(args) = Random::new(u64::from(seed) << 16 | SEED_SUFFIX);
    args.results(())
}
