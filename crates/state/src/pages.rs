//! Long strings that change in place, as by `SETBIT` or `APPEND`.
//!
//! 1. A string that is set whole has one row. Its first change in place writes it again, in *pages* of [`PAGE_BYTES`].
//! 2. A proposer reads and changes it as [`Pages`], on top of a view, and notes in [`Changes`] where it has written.
//! 3. The log gets those bytes as a [`Patch`], and the state machine rewrites their pages (`apply/patch.rs`).

use std::{collections::BTreeMap, ops::Range};

use storage::Overlay;

use crate::{
    bounds::PAGE_BYTES,
    collection::Source,
    command::Patch,
    layout::{Body, body::missing},
    outcome::Fault,
    query::Stored,
};

/// A string as a proposer sees it. A clone is cheap, and is changed independently.
#[derive(Clone, Debug, Default)]
pub struct Pages {
    stored: Option<Body>,
    length: usize,
    /// The changed pages, by their numbers.
    overlay: Overlay,
}

/// Where one transaction has written to a string.
#[derive(Default)]
pub struct Changes {
    /// As [`Patch::is_new`].
    is_new: bool,
    /// For each changed page, the offsets in the string from its first changed byte to its last.
    spans: BTreeMap<usize, Range<usize>>,
}

impl Pages {
    /// The string that a key holds, if it is [long](Stored::is_long).
    pub fn of(stored: &Stored) -> Option<Self> {
        let body = stored.reference()?;
        Some(Self { stored: Some(body), length: body.bytes as usize, overlay: Overlay::default() })
    }

    /// Whether the string is stored in one row. It can then only be read.
    pub fn is_whole(&self) -> bool {
        self.stored.is_some_and(|body| !body.is_paged)
    }

    /// The length of the string.
    pub fn length(&self) -> usize {
        self.length
    }

    /// Fills `out` from this offset on. The string must have that many bytes.
    pub fn read(&self, source: Source<'_>, offset: usize, out: &mut [u8]) -> Result<(), Fault> {
        if let Some(body) = self.stored.filter(|body| !body.is_paged) {
            return source
                .rows
                .read_part(&Body::key(source.scope, body.id), offset, out)?
                .then_some(())
                .ok_or_else(missing);
        }
        for span in spans(offset..offset + out.len(), source) {
            let (number, out, mut is_read) =
                (span.start / PAGE_BYTES, &mut out[span.start - offset..span.end - offset], false);
            let within = span.start % PAGE_BYTES..span.end - number * PAGE_BYTES;
            let copy =
                &mut |page: &[u8]| is_read = page.get(within.clone()).map(|part| out.copy_from_slice(part)).is_some();
            if !self.overlay.visit(&number.to_be_bytes(), copy)
                && let Some(body) = self.stored
            {
                source.rows.visit_row(&body.page_key(source.scope, number), copy)?;
            }
            is_read.then_some(()).ok_or_else(missing)?;
        }
        Ok(())
    }

    /// Writes bytes at an offset. A gap before them is filled with zeros.
    pub fn write(
        &mut self,
        source: Source<'_>,
        changes: &mut Changes,
        offset: usize,
        bytes: &[u8],
    ) -> Result<(), Fault> {
        debug_assert!(!self.is_whole(), "the caller writes it again first");
        changes.is_new |= self.length == 0;
        for span in spans(offset.min(self.length)..offset + bytes.len(), source) {
            let (number, mut page) = (span.start / PAGE_BYTES, [0; PAGE_BYTES]);
            let first = number * PAGE_BYTES;
            self.read(source, first, &mut page[..PAGE_BYTES.min(self.length - first)])?;
            if span.end > offset {
                let start = span.start.max(offset);
                page[start - first..span.end - first].copy_from_slice(&bytes[start - offset..span.end - offset]);
            }
            self.length = self.length.max(span.end);
            self.overlay.change(&number.to_be_bytes(), Some(&page[..PAGE_BYTES.min(self.length - first)]));
            changes.note(span);
        }
        Ok(())
    }

    /// The patch that makes these changes.
    pub fn patch(&self, source: Source<'_>, changes: &Changes) -> Result<Patch, Fault> {
        let run = |span: &Range<usize>| {
            let mut bytes = vec![0; span.len()];
            source.pace.pace();
            self.read(source, span.start, &mut bytes).map(|()| (span.start as u32, bytes::Bytes::from(bytes).into()))
        };
        Ok(Patch {
            is_new: changes.is_new,
            length: self.length as u32,
            runs: changes.spans.values().map(run).collect::<Result<_, _>>()?,
        })
    }
}

impl Changes {
    /// The memory of the changed pages.
    pub fn page_bytes(&self) -> usize {
        self.spans.len() * PAGE_BYTES
    }

    /// Adds later changes.
    pub fn append(&mut self, later: Self) {
        if later.is_new { *self = later } else { later.spans.into_values().for_each(|span| self.note(span)) }
    }

    fn note(&mut self, span: Range<usize>) {
        let noted = self.spans.entry(span.start / PAGE_BYTES).or_insert(span.clone());
        *noted = noted.start.min(span.start)..noted.end.max(span.end);
    }
}

/// Cuts a range of offsets at the borders of pages.
fn spans(all: Range<usize>, source: Source<'_>) -> impl Iterator<Item = Range<usize>> {
    let numbers = if all.is_empty() { 0..0 } else { all.start / PAGE_BYTES..all.end.div_ceil(PAGE_BYTES) };
    numbers.map(move |number| {
        if number % 16 == 15 {
            source.pace.pace();
        }
        all.start.max(number * PAGE_BYTES)..all.end.min((number + 1) * PAGE_BYTES)
    })
}
