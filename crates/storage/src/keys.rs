//! Keys, and ranges of them.

use std::sync::Arc;

/// A row's key or value: immutable and shared, so that a view costs no copies.
pub type Bytes = Arc<[u8]>;

/// The rows with `start <= key < end`; an absent `end` is the end of the map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    /// The lower bound, inclusive.
    pub start: Bytes,
    /// The upper bound, exclusive.
    pub end: Option<Bytes>,
}

impl KeyRange {
    /// All keys that begin with `prefix`.
    pub fn prefix(prefix: &[u8]) -> Self {
        Self { start: prefix.into(), end: successor(prefix).map(Into::into) }
    }

    /// The keys that begin with `prefix` and are greater than `after`.
    pub fn prefix_after(prefix: &[u8], after: &[u8]) -> Self {
        let mut first: Vec<u8> = after.to_vec();
        first.push(0); // the least key greater than `after`
        let start = if first.as_slice() < prefix { prefix.into() } else { first.into() };
        Self { start, end: successor(prefix).map(Into::into) }
    }

    /// Whether no key can lie in the range.
    pub fn is_empty(&self) -> bool {
        self.end.as_ref().is_some_and(|end| *end <= self.start)
    }
}

/// Returns the smallest key greater than every key that begins with `prefix`, if there is one.
fn successor(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}
