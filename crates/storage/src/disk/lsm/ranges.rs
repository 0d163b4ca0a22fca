//! Range tombstones: the ranges of keys that an upper run or a layer in memory deletes from all older ones. They do not affect its own rows.
//!
//! They stay in memory. In the run's file, each bound is its length as a [varint] and its bytes.

use super::varint;

/// The fewest rows that are worth a range tombstone.
pub(in crate::disk) const RANGE_ROWS_MIN: usize = 64;

/// The keys from the first up to, but not including, the second.
pub(in crate::disk) type Range = (Vec<u8>, Vec<u8>);

/// Ascending ranges that neither overlap nor touch.
#[derive(Default)]
pub(in crate::disk) struct Ranges(Vec<Range>);

impl Ranges {
    /// The union of any ranges.
    pub(in crate::disk) fn of(mut ranges: Vec<Range>) -> Self {
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let overlaps = next.0 <= kept.1;
            if overlaps && next.1 > kept.1 {
                kept.1 = std::mem::take(&mut next.1);
            }
            overlaps
        });
        Self(ranges)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The ranges that end after `key`.
    pub(in crate::disk) fn ending_after(&self, key: &[u8]) -> &[Range] {
        &self.0[self.0.partition_point(|(_, end)| **end <= *key)..]
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for bound in self.0.iter().flat_map(|(start, end)| [start, end]) {
            varint::write(bound.len() as u64, &mut bytes);
            bytes.extend_from_slice(bound);
        }
        bytes
    }

    pub(super) fn from_bytes(mut bytes: &[u8]) -> Option<Self> {
        let bound = |bytes: &mut &[u8]| {
            let length = usize::try_from(varint::read(bytes)?).ok()?;
            bytes.split_off(..length).map(<[u8]>::to_vec)
        };
        let mut ranges = Vec::new();
        while !bytes.is_empty() {
            ranges.push((bound(&mut bytes)?, bound(&mut bytes)?));
        }
        Some(Self(ranges))
    }
}

impl std::fmt::Debug for Ranges {
    /// Omits the keys, because tenants' data must not reach a log.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Ranges").field("count", &self.0.len()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_that_overlap_or_touch_become_one_and_come_back_from_their_bytes() {
        let ranges = |all: &[(u8, u8)]| Vec::from_iter(all.iter().map(|(start, end)| (vec![*start], vec![*end])));
        let union = Ranges::of(ranges(&[(8, 9), (1, 4), (2, 3), (4, 6)]));
        assert_eq!(Ranges::from_bytes(&union.to_bytes()).unwrap().0, ranges(&[(1, 6), (8, 9)]));
        assert_eq!([5, 6, 9].map(|key| union.ending_after(&[key]).len()), [2, 1, 0]);
        assert!(Ranges::from_bytes(&union.to_bytes()[..5]).is_none());
    }
}
