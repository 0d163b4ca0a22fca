//! The start history of a data directory. Peers use it to distinguish the directory from its copies.

use serde::{Deserialize, Serialize};

/// How many starts a directory remembers.
const TAGS_MAX: usize = 64;

/// One start of a data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    /// How many starts there were, this one included.
    pub count: u64,
    /// A random number that identifies this start.
    pub tag: u64,
}

/// The start history of a data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Starts {
    /// The total number of starts.
    pub count: u64,
    /// The tags of the most recent starts, newest first.
    pub tags: Vec<u64>,
}

impl Starts {
    /// Returns this history with one more start.
    #[must_use]
    pub fn and(&self, tag: u64) -> Self {
        let tags = [tag].into_iter().chain(self.tags.iter().copied()).take(TAGS_MAX).collect();
        Self { count: self.count + 1, tags }
    }

    /// The most recent start.
    pub fn newest(&self) -> Start {
        Start { count: self.count, tag: self.tags.first().copied().unwrap_or_default() }
    }

    /// Whether `start` is part of this history. A copy and its original each lack the starts that the other has made
    /// since the copy. A start that is too old to be remembered counts as included.
    pub fn include(&self, start: Start) -> bool {
        let Some(age) = self.count.checked_sub(start.count) else { return false };
        usize::try_from(age).ok().and_then(|age| self.tags.get(age)).is_none_or(|tag| *tag == start.tag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_and_its_original_lack_each_others_later_starts() {
        let before = Starts::default().and(1).and(2);
        let (original, copy) = (before.and(3), before.and(4));
        assert_eq!(original.newest(), Start { count: 3, tag: 3 });
        for start in [before.newest(), original.newest(), Start { count: 1, tag: 1 }] {
            assert!(original.include(start), "{start:?}");
        }
        assert!(!original.include(copy.newest()));
        assert!(!copy.and(5).include(original.newest()));
        assert!(!before.include(original.newest()), "it stayed behind");
    }

    #[test]
    fn old_starts_are_forgotten_and_not_held_against_the_directory() {
        let starts = (1..=200).fold(Starts::default(), |starts, tag| starts.and(tag));
        assert_eq!((starts.count, starts.tags.len()), (200, TAGS_MAX));
        assert!(starts.include(Start { count: 3, tag: 3 }));
        assert!(!starts.include(Start { count: 190, tag: 3 }));
    }

    #[test]
    fn a_directory_of_an_earlier_release_has_no_starts() {
        let none = Starts::default();
        assert!(none.and(7).include(none.newest()));
        assert!(!none.include(none.and(7).newest()), "it was copied before, or put back");
    }
}
