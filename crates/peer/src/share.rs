//! A node's share of a rate limit, as it travels between nodes.

use serde::{Deserialize, Serialize};

/// A fraction of a scope's rate limit and burst, in units of 2^-30.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Share(pub u32);

impl Share {
    /// No share.
    pub const NONE: Self = Self(0);
    /// The whole limit.
    pub const WHOLE: Self = Self(1 << 30);

    /// This fraction of `amount`, rounded down.
    pub fn of(self, amount: u64) -> u64 {
        u64::try_from((u128::from(amount) * u128::from(self.0)) >> 30).unwrap_or(u64::MAX)
    }

    /// One of `count` equal shares.
    pub fn even(count: usize) -> Self {
        Self(Self::WHOLE.0 / u32::try_from(count.max(1)).unwrap_or(u32::MAX))
    }

    /// The fraction `part / whole`, capped at 1. Zero if `whole` is 0.
    pub fn ratio(part: u64, whole: u64) -> Self {
        let units = (u128::from(part) * u128::from(Self::WHOLE.0)).checked_div(u128::from(whole)).unwrap_or(0);
        Self(u32::try_from(units).unwrap_or(u32::MAX).min(Self::WHOLE.0))
    }

    /// The sum, which saturates.
    pub fn plus(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }

    /// The difference, which stops at zero.
    pub fn minus(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }
}

impl std::iter::Sum for Share {
    fn sum<I: Iterator<Item = Self>>(shares: I) -> Self {
        shares.fold(Self::NONE, Self::plus)
    }
}
