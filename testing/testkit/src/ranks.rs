//! Reads of a sorted set by rank and by score, and the replies that a sorted list of its members gives.

use std::collections::BTreeSet;

/// The scores and names of a sorted set's members.
pub type Members = BTreeSet<(u64, String)>;

/// A place in a sorted set to ask about. Neither the member, the rank nor the score has to exist.
pub struct Probe {
    /// A member's name.
    pub name: String,
    /// A rank, which also serves as the offset of a `LIMIT`.
    pub rank: usize,
    /// A score.
    pub score: u64,
}

impl Probe {
    /// Commands for a key, each with its reply as text: `nil`, a number, or `[one other]`. Only the replies depend on
    /// `members`.
    #[must_use]
    pub fn questions(&self, key: &str, members: &Members) -> [(String, String); 8] {
        type Scan<'a> = &'a mut dyn Iterator<Item = &'a (u64, String)>;
        let (Self { name, rank, score }, last) = (self, self.rank + 2);
        let position =
            |mut scan: Scan<'_>| (&mut scan).position(|it| it.1 == *name).map_or("nil".to_owned(), |at| at.to_string());
        let page =
            |scan: Scan<'_>| format!("[{}]", Vec::from_iter(scan.skip(*rank).take(3).map(|it| &*it.1)).join(" "));
        let (from, below) = (|| members.range((*score, String::new())..), || members.range(..(*score, String::new())));
        [
            (format!("ZCARD {key}"), members.len().to_string()),
            (format!("ZRANK {key} {name}"), position(&mut members.iter())),
            (format!("ZREVRANK {key} {name}"), position(&mut members.iter().rev())),
            (format!("ZCOUNT {key} {score} +inf"), from().count().to_string()),
            (format!("ZRANGE {key} {rank} {last}"), page(&mut members.iter())),
            (format!("ZRANGE {key} {rank} {last} REV"), page(&mut members.iter().rev())),
            (format!("ZRANGE {key} {score} +inf BYSCORE LIMIT {rank} 3"), page(&mut from())),
            (format!("ZRANGE {key} ({score} -inf BYSCORE REV LIMIT {rank} 3"), page(&mut below().rev())),
        ]
    }
}
