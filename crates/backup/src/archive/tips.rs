//! Finds the histories in an archive. There is one, unless the cluster was rolled back. [`Lineage`] explains lines.

use std::collections::BTreeMap;

use state::history::{LineId, Lineage, Point};

use super::{Error, Files, files::Base};
use crate::{Origin, names::Listed};

/// The end of a history: a line that no other line continues.
#[derive(Clone)]
pub struct Tip {
    /// The line.
    pub line: LineId,
    /// Its last state that could be read.
    pub end: Point,
    /// Its highest revision, if a file says.
    pub revision_max: Option<u64>,
    /// `None` if none of its files can be read.
    pub(super) lineage: Option<Lineage>,
}

/// Returns the tips, with the one that was written last at the end. It leaves out the history of a running cluster's `own` lineage.
pub(super) fn find(
    files: &Files<'_>,
    bases: &[Base],
    pieces: &[Listed],
    own: Option<&Lineage>,
) -> Result<Vec<Tip>, Error> {
    let (mut ends, mut tips) = (BTreeMap::new(), Vec::<Tip>::new());
    for (line, index) in
        bases.iter().map(|it| (it.line, it.point.index)).chain(pieces.iter().map(|it| (it.line, it.last)))
    {
        ends.entry(line).and_modify(|end| *end = index.max(*end)).or_insert(index);
    }
    for (line, index) in ends.into_iter().rev() {
        if tips.iter().flat_map(|tip| &tip.lineage).chain(own).any(|lineage| lineage.includes(line, index)) {
            continue;
        }
        let base = bases.iter().rfind(|base| base.line == line).map(|base| (base.point, base.head.origin.clone()));
        let piece = files.newest(pieces.iter().filter(|piece| piece.line == line))?;
        let piece = piece.and_then(|piece| Some((piece.end().ok()?, piece.head.origin)));
        let newest = base.into_iter().chain(piece).max_by_key(|(end, _)| end.index);
        let (end, origin) = newest.unwrap_or((Point { index, time_ms: 0 }, None));
        let (lineage, revision_max) = origin.map(|Origin { lineage, revision_max }| (lineage, revision_max)).unzip();
        let end = Point { time_ms: end.time_ms.max(line.time_ms()), ..end };
        tips.push(Tip { line, end, revision_max, lineage: lineage.or((line == LineId::NONE).then(Lineage::default)) });
    }
    tips.sort_by_key(|tip| (tip.end.time_ms, tip.line));
    Ok(tips)
}
