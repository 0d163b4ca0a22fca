//! Scans the rows of a [`RedbReader`] in key order.

use super::{RawBytes, RedbReader, guarded, redb_error};
use crate::engine::{Bytes, Result};

/// An encoded row. [`RedbReader::value_of`] returns its value.
#[derive(Clone)]
pub(in crate::disk) struct RedbRow(pub(super) Bytes);

/// A cursor in the redb file, positioned at a row or at the end.
pub(in crate::disk) struct RedbScan<'a> {
    pub(super) reader: &'a RedbReader,
    pub(super) rows: redb::Range<'static, RawBytes, RawBytes>,
    pub(super) current: Option<(Bytes, RedbRow)>,
}

impl RedbScan<'_> {
    /// Returns the current key, or `None` at the end.
    pub(in crate::disk) fn key(&self) -> Option<&[u8]> {
        self.current.as_ref().map(|(key, _)| &**key)
    }

    pub(in crate::disk) fn row(&self) -> &RedbRow {
        &self.current.as_ref().expect("a row was found").1
    }

    /// Goes to the next row.
    pub(in crate::disk) fn advance(&mut self) -> Result<()> {
        let (reader, rows) = (self.reader, &mut self.rows);
        self.current = guarded(&reader.path, || match rows.next() {
            Some(Ok((key, sealed))) => {
                reader.opened(key.value(), sealed.value())?;
                Ok(Some((key.value().into(), RedbRow(sealed.value().into()))))
            }
            Some(Err(error)) => Err(redb_error(&reader.path, error)),
            None => Ok(None),
        })?;
        Ok(())
    }

    /// Moves to the first row whose key is at least `start`.
    pub(in crate::disk) fn move_to(&mut self, start: &[u8]) -> Result<()> {
        *self = self.reader.scan(start)?;
        Ok(())
    }
}
