//! Tells a cluster's own files from those that a rollback has abandoned.
//!
//! A cluster that is rolled back to copies of its data directories uses its log indexes a second time, and cannot notice that by itself.
//! But every rollback restarts every node. So each process begins a new *line* before it stores a file, and each file names the line
//! in which it was stored. The lines that began after the copies were taken are missing from the cluster's *lineage*.

use std::{fmt, num::ParseIntError, str::FromStr};

use serde::{Deserialize, Serialize};

use super::Point;

/// The most lines in a lineage. The oldest go first.
const LINES_MAX: usize = 64;
const RANDOM_BITS: u32 = 20;

/// Identifies a line: the group's time at its start, and a random number. So ids sort by age.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LineId(u64);

/// The lines that lead to a state, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage(Vec<Line>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Line {
    id: LineId,
    /// The entry that began it.
    began: u64,
    /// The archived index at that entry. Its pieces continue from there.
    after: u64,
}

impl LineId {
    /// The line of all files from before feature level 9. They may belong to several histories.
    pub const NONE: Self = Self(0);

    /// The group's time at its start.
    pub fn time_ms(self) -> u64 {
        self.0 >> RANDOM_BITS
    }
}

impl fmt::Display for LineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for LineId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        u64::from_str_radix(text, 16).map(Self)
    }
}

impl Default for Lineage {
    fn default() -> Self {
        Self(vec![Line::default()])
    }
}

impl Lineage {
    /// The newest line.
    pub fn current(&self) -> LineId {
        self.0.last().map_or(LineId::NONE, |line| line.id)
    }

    /// The line of the state at this index, unless it is forgotten.
    pub fn at(&self, index: u64) -> Option<LineId> {
        self.0.iter().rfind(|line| line.began <= index).map(|line| line.id)
    }

    /// The line of the piece that ends at this index, unless it is forgotten.
    pub fn of_piece(&self, last: u64) -> Option<LineId> {
        self.0.iter().rfind(|line| line.after < last).map(|line| line.id)
    }

    /// Whether a file of `line` that ends at `index` may lie in this lineage's past. Otherwise it belongs to a fork.
    pub fn includes(&self, line: LineId, index: u64) -> bool {
        let next = self.0.iter().find(|next| next.id > line);
        (self.has(line) || self.has_forgotten(line)) && next.is_none_or(|next| index < next.began)
    }

    /// Whether a replay uses the piece of `line` that ends at `last`. It leaves out a piece that was stored, but not noted before its line ended.
    pub fn uses_piece(&self, line: LineId, last: u64) -> bool {
        self.of_piece(last).map_or_else(|| self.has_forgotten(line), |own| own == line)
    }

    /// Whether the files of a line certainly have one history.
    pub fn vouches_for(&self, line: LineId) -> bool {
        line != LineId::NONE && self.has(line)
    }

    fn has(&self, line: LineId) -> bool {
        self.0.iter().any(|own| own.id == line)
    }

    fn has_forgotten(&self, line: LineId) -> bool {
        self.0.first().is_some_and(|first| line < first.id)
    }

    pub(crate) fn branch(&mut self, entry: Point, archived: u64, random: u64) {
        let time_ms = entry.time_ms.max(self.current().time_ms() + 1);
        let id = LineId(time_ms << RANDOM_BITS | random >> (u64::BITS - RANDOM_BITS));
        self.0.push(Line { id, began: entry.index, after: archived });
        self.0.drain(..self.0.len().saturating_sub(LINES_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn branched(mut lineage: Lineage, index: u64, time_ms: u64) -> Lineage {
        lineage.branch(Point { index, time_ms }, index - 3, 0);
        lineage
    }

    #[test]
    fn a_lineage_has_the_files_of_its_own_past_only() {
        let copy = branched(Lineage::default(), 10, 100);
        let (abandoned, own) = (branched(copy.clone(), 20, 200).current(), branched(copy.clone(), 20, 300));
        for (line, index, is_included, is_used) in [
            (LineId::NONE, 7, true, true),
            (LineId::NONE, 10, false, false),
            (copy.current(), 17, true, true),
            (copy.current(), 19, true, false),
            (copy.current(), 20, false, false),
            (abandoned, 18, false, false),
            (abandoned, 30, false, false),
            (own.current(), 18, true, true),
        ] {
            assert_eq!(
                (own.includes(line, index), own.uses_piece(line, index)),
                (is_included, is_used),
                "{line} {index}"
            );
        }
    }

    #[test]
    fn many_restarts_cost_no_file() {
        let first = branched(Lineage::default(), 10, 100);
        let last = (2..200).fold(first.clone(), |lineage, number| branched(lineage, 10 * number, 100));
        assert!(last.includes(first.current(), 15) && last.uses_piece(first.current(), 15));
        assert!(!last.vouches_for(first.current()) && last.0.len() == LINES_MAX);
    }
}
