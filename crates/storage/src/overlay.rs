//! Uncommitted changes on top of a view.

use std::{cmp::Ordering, iter};

use crate::{
    engine::{Bytes, KeyRange, Result, Row},
    tree::Tree,
};

/// Changes that hide the rows of a view. Cloning it copies only a reference, and a clone is changed independently.
#[derive(Clone, Debug, Default)]
pub struct Overlay(Tree);

impl Overlay {
    /// Sets the row at `key`, or removes it.
    pub fn change(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.0.insert(key, value);
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.0.memory_bytes()
    }

    /// The value at `key`. `below` reads it from the view, if it was not changed.
    pub fn get(&self, key: &[u8], below: impl FnOnce() -> Result<Option<Bytes>>) -> Result<Option<Bytes>> {
        self.0.get(key).map_or_else(below, Ok)
    }

    /// Shows the value at `key` to `visit`, if it was set. Returns whether the row was changed.
    pub fn visit(&self, key: &[u8], visit: &mut dyn FnMut(&[u8])) -> bool {
        self.0.visit(key, visit)
    }

    /// The rows of `range` in ascending order. `below` has the view's rows of that range.
    pub fn scan<'a, B: Iterator<Item = Result<Row>>>(
        &'a self,
        range: &KeyRange,
        below: B,
    ) -> impl Iterator<Item = Result<Row>> + use<'a, B> {
        let (mut changes, mut below) = (self.0.range(range).peekable(), below.peekable());
        iter::from_fn(move || {
            loop {
                let order = match (changes.peek(), below.peek()) {
                    (None, _) | (_, Some(Err(_))) => Ordering::Greater,
                    (Some(_), None) => Ordering::Less,
                    (Some((changed, _)), Some(Ok((key, _)))) => changed.cmp(key),
                };
                match order {
                    Ordering::Greater => return below.next(),
                    Ordering::Equal => drop(below.next()),
                    Ordering::Less => {}
                }
                if let (key, Some(value)) = changes.next()? {
                    return Some(Ok((key, value)));
                }
            }
        })
    }
}
