//! A view shows the same rows for as long as it is held, although later entries overwrite them in place.
//!
//! Both engines keep their newest rows in the same kind of tree. Only the Cache is checked, because reading it touches no disk.

use state::query::Reader;
use storage::memory::MemoryView;

use super::{Invariant, Violation, holds};
use crate::network::Place;

/// A node's view, and its rows when it was taken.
pub(crate) struct HeldView {
    place: Place,
    view: Reader<MemoryView>,
    rows: Vec<Vec<u8>>,
}

impl HeldView {
    pub(crate) fn new(place: Place, view: Reader<MemoryView>) -> Self {
        Self { place, rows: rows(&view), view }
    }

    /// Reads the view again.
    pub(crate) fn check(self) -> Result<(), Violation> {
        let Self { place, view, rows: before } = self;
        holds(rows(&view) == before, Invariant::StableViews, || format!("a view of node {place}'s Cache has changed"))
    }
}

fn rows(view: &Reader<MemoryView>) -> Vec<Vec<u8>> {
    view.export().collect::<Result<_, _>>().expect("memory can be read")
}
