//! Keys, and ranges of them.

pub use crate::bytes::Bytes;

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
pub(crate) fn successor(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

/// Returns the length of the common prefix of `a` and `b`.
pub(crate) fn shared_bytes(a: &[u8], b: &[u8]) -> usize {
    const CHUNK: usize = 16;
    let whole = CHUNK * a.as_chunks::<CHUNK>().0.iter().zip(b.as_chunks().0).take_while(|(a, b)| a == b).count();
    whole + a[whole..].iter().zip(&b[whole..]).take_while(|(a, b)| a == b).count()
}

/// As [`shared_bytes`], for keys in two pieces.
pub(crate) fn shared_bytes_of_pieces(a: [&[u8]; 2], b: [&[u8]; 2]) -> usize {
    let (a, b) = if a[0].len() <= b[0].len() { (a, b) } else { (b, a) };
    match shared_bytes(a[0], b[0]) {
        shared if shared < a[0].len() || a[1].is_empty() => shared,
        shared => shared + shared_bytes_of_pieces([a[1], &[]], [&b[0][shared..], b[1]]),
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, sample::Index};

    proptest! {
        #[test]
        fn the_common_prefix_does_not_depend_on_the_pieces(a in "a{0,40}[ab]{0,3}", b in "a{0,40}[ab]{0,3}", cuts: [Index; 2]) {
            let expected = a.bytes().zip(b.bytes()).take_while(|(a, b)| a == b).count();
            let [a, b] = [(&a, cuts[0]), (&b, cuts[1])].map(|(key, cut)| key.as_bytes().split_at(cut.index(key.len() + 1)));
            prop_assert_eq!(super::shared_bytes_of_pieces(a.into(), b.into()), expected);
        }
    }
}
