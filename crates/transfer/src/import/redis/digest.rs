//! Compares collections without keeping their members.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use crate::records::{Member, Part, Record, Text, Type};

/// A hash of members that is the same for equal collections on any server. It does not depend on the pages, and depends on the
/// order only in a list.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Digest {
    pub(super) members: u64,
    sum: u64,
}

impl Digest {
    pub(super) fn of(record: &Record) -> Self {
        let mut digest = Self::default();
        digest.add(record);
        digest
    }

    pub(super) fn add(&mut self, Record { kind, members, .. }: &Record) {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        for member in members.iter().flatten() {
            let hash = match (kind, member) {
                // The time of a delivery is computed from the idle time, and Redis 6 lacks the other counters.
                (_, Member::Stream(Part::Pending { group, id, consumer, deliveries, .. })) => {
                    hasher.hash_one((group, id, consumer, deliveries))
                }
                (_, Member::Stream(Part::Group { name, last_id, .. })) => hasher.hash_one((name, last_id)),
                (_, Member::Stream(Part::Counters { last_id, .. })) => hasher.hash_one(last_id),
                // Servers print the same score with different digits.
                (Some(Type::Zset), Member::Pair(name, Text::Text(score))) => {
                    hasher.hash_one((name, score.parse::<f64>().ok().map(|score| (score + 0.0).to_bits())))
                }
                (Some(Type::Hash), field) => hasher.hash_one(field.pair()),
                (_, member) => hasher.hash_one(((*kind == Some(Type::List)).then_some(self.members), member)),
            };
            (self.members, self.sum) = (self.members + 1, self.sum.wrapping_add(hash));
        }
    }
}
