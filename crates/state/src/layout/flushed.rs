//! The record by which the keys of a scope end before their rows are removed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use storage::{Bytes, KeyRange, Read, Row, View};

use super::{IdKey, StoredValue, decode, decode_value, load, row, row_id};
use crate::{
    ids::ScopeId,
    outcome::Fault,
    space::{NUMBERED, Space},
};

/// The rows of a scope's keys that a flush has ended, and that are not reaped yet. They count in no usage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Flushed {
    /// Every key of the home space that was last written at or before this revision has ended.
    pub(crate) revision: u64,
    /// The number of those rows, and the bytes that they counted against the quota.
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
    /// No such row is left up to this key.
    #[serde(with = "serde_bytes")]
    pub(crate) cursor: Vec<u8>,
}

impl Flushed {
    /// Decodes a row if it is such a record.
    pub(crate) fn of_row(key: &[u8], row: &[u8]) -> Result<Option<(ScopeId, Self)>, Fault> {
        if !row::FLUSHED.has(key) || key.len() != size_of::<IdKey>() {
            return Ok(None);
        }
        Ok(Some((ScopeId(row_id(key)?), decode(row)?)))
    }

    /// The records of all scopes.
    pub(crate) fn all(read: &impl Read) -> Result<Vec<(ScopeId, Self)>, Fault> {
        let rows = read.scan(row::FLUSHED.all());
        rows.filter_map(|row| row.map_err(Fault::from).and_then(|(key, row)| Self::of_row(&key, &row)).transpose())
            .collect()
    }
}

/// As [`Flushed::revision`], for each numbered space. The row goes with that one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FlushedSpaces(pub(crate) [u64; NUMBERED]);

impl FlushedSpaces {
    pub(crate) fn key(scope: ScopeId) -> Vec<u8> {
        [&row::FLUSHED.key(scope)[..], &[0]].concat()
    }
}

/// Tells a scope's flushed rows from those of its keys. The default is for a scope without flushed rows.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Horizon {
    revisions: Option<(u64, FlushedSpaces)>,
    pace: Option<fn()>,
    skipped: u8,
}

impl Horizon {
    pub(crate) fn of(read: &impl Read, scope: ScopeId) -> Result<Self, Fault> {
        let Some(Flushed { revision, .. }) = load(read, &row::FLUSHED.key(scope))? else { return Ok(Self::default()) };
        Ok(Self::at(revision, load(read, &FlushedSpaces::key(scope))?.unwrap_or_default()))
    }

    fn at(home: u64, numbered: FlushedSpaces) -> Self {
        Self { revisions: Some((home, numbered)), ..Self::default() }
    }

    /// Has `pace` called now and then while rows are [skipped](Horizon::skips). Their number has no bound.
    pub(crate) fn paced(self, pace: fn()) -> Self {
        Self { pace: Some(pace), ..self }
    }

    /// Adds a row to the horizons of all scopes, if it is part of one. The rows must come in order.
    pub(crate) fn collect(all: &mut BTreeMap<ScopeId, Self>, key: &[u8], row: &[u8]) -> Result<(), Fault> {
        if let Some((scope, flushed)) = Flushed::of_row(key, row)? {
            all.insert(scope, Self::at(flushed.revision, FlushedSpaces::default()));
        } else if row::FLUSHED.has(key)
            && key != row::CACHE_START.key()
            && let Some(Self { revisions: Some((_, spaces)), .. }) = all.get_mut(&ScopeId(row_id(key)?))
        {
            *spaces = decode(row)?;
        }
        Ok(())
    }

    pub(crate) fn hides_any(&self) -> bool {
        self.revisions.is_some()
    }

    /// Whether a value's row is flushed. A damaged row is not hidden, so that its reader reports it.
    #[inline]
    pub(crate) fn hides(&self, row: &[u8]) -> bool {
        self.hides_any() && decode_value(row).is_ok_and(|stored| self.hides_value(&stored))
    }

    /// As [`Horizon::hides`], for a scan.
    #[inline]
    pub(crate) fn skips(&mut self, row: &[u8]) -> bool {
        let hides = self.hides(row);
        self.skipped = self.skipped.wrapping_add(hides.into());
        if let Some(pace) = self.pace.filter(|_| hides && self.skipped == 0) {
            pace();
        }
        hides
    }

    pub(crate) fn hides_value(&self, stored: &StoredValue<'_>) -> bool {
        self.revision(stored.space.unwrap_or_default()).is_some_and(|revision| stored.revision <= revision)
    }

    /// Whether the space may have flushed rows.
    pub(crate) fn hides_in(&self, space: Space) -> bool {
        self.revision(space) > Some(0)
    }

    #[inline]
    fn revision(&self, space: Space) -> Option<u64> {
        let (home, FlushedSpaces(numbered)) = self.revisions.as_ref()?;
        Some(space.number().map_or(*home, |number| numbered[usize::from(number)]))
    }

    /// As [`View::keys`] for a range of the scope's values, without the flushed ones.
    pub(crate) fn keys<'v>(
        self,
        view: &'v impl View,
        range: KeyRange,
        offset: u64,
    ) -> Box<dyn Iterator<Item = storage::Result<Bytes>> + 'v> {
        if !self.hides_any() {
            return Box::new(view.keys(range, offset));
        }
        let rows = (0..).zip(self.scan(view, range)).filter(move |(number, row)| *number >= offset || row.is_err());
        Box::new(rows.map(|(_, row)| Ok(row?.0)))
    }

    /// Scans a range of the scope's values, without the flushed ones.
    pub(crate) fn scan(mut self, read: &impl Read, range: KeyRange) -> impl Iterator<Item = storage::Result<Row>> {
        read.scan(range).filter(move |row| !row.as_ref().is_ok_and(|(_, row)| self.skips(row)))
    }
}
