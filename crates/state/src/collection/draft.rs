//! The rows of a view, with a proposer's changes on top.

use std::sync::OnceLock;

use storage::{Bytes, KeyRange, Overlay, Row};

use super::Source;
use crate::{
    layout::{
        members::{Collection, DRAFT_ID, MemberRows, ReadRows},
        ranks::{self, Reorder},
    },
    member::Score,
    outcome::Fault,
};

/// So many changes of an order are made between two calls of [`Source::pace`].
const REORDERS_PER_PACE: usize = 32;

/// A view, and a shared or exclusive reference to the changed rows.
pub(super) struct Draft<'a, O>(pub(super) Source<'a>, pub(super) O);

impl<O: std::borrow::Borrow<Option<Overlay>>> ReadRows for Draft<'_, O> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        let below = || self.0.rows.row(key);
        Ok(self.1.borrow().as_ref().map_or_else(below, |overlay| overlay.get(key, below))?)
    }
}

impl MemberRows for Draft<'_, &mut Option<Overlay>> {
    fn change(&mut self, key: &[u8], _: Option<&[u8]>, new: Option<&[u8]>) {
        self.1.get_or_insert_default().change(key, new);
    }
}

/// Merges the changed rows of a range with those of the view.
pub(super) fn scan<'a>(
    overlay: Option<&'a Overlay>,
    range: &KeyRange,
    below: Box<dyn Iterator<Item = storage::Result<Row>> + 'a>,
) -> Box<dyn Iterator<Item = storage::Result<Row>> + 'a> {
    match overlay {
        Some(overlay) => Box::new(overlay.scan(range, below)),
        None => below,
    }
}

/// The changes of a sorted set's order. They are made only when the order is read, which most writers never do.
#[derive(Clone, Default)]
pub(super) struct LazyOrder {
    rows: Option<Overlay>,
    /// The changes that `rows` lacks: for each score and name, whether it is present.
    noted: Option<Overlay>,
    /// `rows` with those changes.
    settled: OnceLock<Option<Overlay>>,
}

impl LazyOrder {
    pub(super) fn note(&mut self, change: &Reorder) {
        if let Some(settled) = self.settled.take() {
            (self.rows, self.noted) = (settled, None);
        }
        let key = [&change.score.value()[..], &change.name].concat();
        self.noted.get_or_insert_default().change(&key, Some(&[change.is_present.into()]));
    }

    /// The changed nodes and order rows.
    pub(super) fn rows(&self, source: Source<'_>, set: Collection) -> Result<&Option<Overlay>, Fault> {
        let (Some(noted), None) = (&self.noted, self.settled.get()) else {
            return Ok(self.settled.get().unwrap_or(&self.rows));
        };
        let (mut rows, mut noted) =
            (self.rows.clone(), noted.scan(&KeyRange::prefix(&[]), std::iter::empty()).flatten().peekable());
        while noted.peek().is_some() {
            let changes = noted.by_ref().take(REORDERS_PER_PACE).map(|(key, is_present)| Reorder {
                score: Score::of_value(&key),
                name: key[size_of::<Score>()..].to_vec(),
                is_present: *is_present == [1],
            });
            ranks::reorder(&mut Draft(source, &mut rows), set, changes.collect(), set.id == DRAFT_ID)?;
            source.pace.pace();
        }
        Ok(self.settled.get_or_init(|| rows))
    }
}
