//! The sums over each space's rows, which a scope's account keeps. [`crate::layout::summaries`] says what a row adds to them.

use std::ops::{Add, Neg};

use serde::{Deserialize, Serialize};

use crate::{hash::StateHash, space::Space};

/// The sums over the rows in the ranges of one space, or a change of these sums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SpaceSummary {
    /// Their part of the state's hash.
    pub(crate) hash: StateHash,
    /// Zero unless a key links this space to another.
    pub(crate) links: i64,
    /// The rows in a numbered space's deadline index.
    pub(crate) deadlines: i64,
    /// A numbered space's part of the scope's [`MemberCounts`](crate::layout::members::MemberCounts). The home space has the rest.
    pub(crate) members: i64,
    pub(crate) unreaped_bytes: i64,
}

impl SpaceSummary {
    pub(crate) fn of_hash(hash: StateHash) -> Self {
        Self { hash, ..Self::default() }
    }

    /// The part that [`of_row`](crate::layout::summaries::of_row) adds up.
    pub(crate) fn without_members(self) -> Self {
        Self { members: 0, unreaped_bytes: 0, ..self }
    }
}

impl Add for SpaceSummary {
    type Output = Self;

    #[inline]
    fn add(self, other: Self) -> Self {
        Self {
            hash: self.hash + other.hash,
            links: self.links.wrapping_add(other.links),
            deadlines: self.deadlines.wrapping_add(other.deadlines),
            members: self.members.wrapping_add(other.members),
            unreaped_bytes: self.unreaped_bytes.wrapping_add(other.unreaped_bytes),
        }
    }
}

impl Neg for SpaceSummary {
    type Output = Self;

    #[inline]
    fn neg(self) -> Self {
        Self {
            hash: -self.hash,
            links: self.links.wrapping_neg(),
            deadlines: self.deadlines.wrapping_neg(),
            members: self.members.wrapping_neg(),
            unreaped_bytes: self.unreaped_bytes.wrapping_neg(),
        }
    }
}

/// The summaries of the spaces of one scope.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summaries {
    pub(crate) home: SpaceSummary,
    /// Those that are not zero, in the order of their numbers.
    pub(crate) numbered: Vec<(Space, SpaceSummary)>,
}

impl Summaries {
    pub(crate) fn of(&self, space: Space) -> SpaceSummary {
        self.iter().find(|(other, _)| *other == space).unwrap_or_default().1
    }

    /// The home space, and each numbered space whose summary is not zero.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Space, SpaceSummary)> {
        [(Space::HOME, self.home)].into_iter().chain(self.numbered.iter().copied())
    }

    #[inline]
    pub(crate) fn add(&mut self, space: Space, change: SpaceSummary) {
        if space == Space::HOME {
            return self.home = self.home + change;
        }
        match self.numbered.binary_search_by_key(&space.byte(), |(other, _)| other.byte()) {
            Ok(at) => self.numbered[at].1 = self.numbered[at].1 + change,
            Err(at) => self.numbered.insert(at, (space, change)),
        }
        self.numbered.retain(|(_, summary)| *summary != SpaceSummary::default());
    }
}
