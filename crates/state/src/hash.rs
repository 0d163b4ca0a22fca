//! The state's hash. Two nodes that applied the same entries have the same hash.

use std::{
    fmt,
    ops::{Add, Neg},
};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

/// An order-independent hash of a set of rows: the sum of the rows' hashes, modulo 2^128. Changing a row requires
/// hashing only that row. The hash detects bugs and corruption, but is not cryptographic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateHash(pub(crate) u128);

impl StateHash {
    /// The hash of one row.
    #[inline]
    pub(crate) fn of_row(key: &[u8], value: &[u8]) -> Self {
        Self(row_hash(key, value))
    }

    /// Adds a row to the set.
    pub fn insert(&mut self, key: &[u8], value: &[u8]) {
        self.0 = self.0.wrapping_add(row_hash(key, value));
    }

    /// Takes a row out of the set.
    pub fn remove(&mut self, key: &[u8], value: &[u8]) {
        self.0 = self.0.wrapping_sub(row_hash(key, value));
    }
}

impl Add for StateHash {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self(self.0.wrapping_add(other.0))
    }
}

impl Neg for StateHash {
    type Output = Self;

    fn neg(self) -> Self {
        Self(self.0.wrapping_neg())
    }
}

/// Seeding with the key's hash binds the value to its key without copying either.
fn row_hash(key: &[u8], value: &[u8]) -> u128 {
    xxh3_128_with_seed(value, xxh3_64(key))
}

impl fmt::Display for StateHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_does_not_matter_and_removal_undoes() {
        let mut forth = StateHash::default();
        forth.insert(b"a", b"1");
        forth.insert(b"b", b"2");
        let mut back = StateHash::default();
        back.insert(b"b", b"2");
        back.insert(b"c", b"3");
        back.insert(b"a", b"1");
        assert_ne!(forth, back);
        back.remove(b"c", b"3");
        assert_eq!(forth, back);
    }

    #[test]
    fn values_belong_to_their_keys() {
        let mut straight = StateHash::default();
        straight.insert(b"a", b"1");
        straight.insert(b"b", b"2");
        let mut crossed = StateHash::default();
        crossed.insert(b"a", b"2");
        crossed.insert(b"b", b"1");
        assert_ne!(straight, crossed);
    }
}
