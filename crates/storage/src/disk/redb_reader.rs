//! Reads the legacy redb file, in which earlier versions kept the durable rows. It has one table of rows, and one for
//! the pieces of long values (`pieces.rs`). The file is read-only, and is deleted once [`super::lsm::convert`] has
//! converted it.
//!
//! Opening the file verifies the checksums of all its pages. Otherwise a corrupt branch page could hide rows.

mod backend;
mod pieces;
mod row;
#[cfg(any(test, feature = "testing"))]
mod writer;

use std::{
    io, iter,
    ops::Bound,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
};

use redb::{Database, ReadOnlyTable, ReadableDatabase, TableDefinition, TableError};

#[cfg(any(test, feature = "testing"))]
pub use self::writer::write_redb;
use self::{
    backend::Backend,
    row::{Cut, Opened},
};
use super::error::{corrupt, failed, unreadable};
use crate::{
    engine::{Bytes, Error, Result},
    fs::{Disk, sync_found},
};

type RawBytes = &'static [u8];

/// The rows, with values encoded as `row.rs` describes.
const ROWS: TableDefinition<'static, RawBytes, RawBytes> = TableDefinition::new("rows");

/// The leading pieces of long values.
const PIECES: TableDefinition<'static, RawBytes, RawBytes> = TableDefinition::new("pieces");

/// The open legacy redb file.
pub(super) struct RedbReader {
    rows: ReadOnlyTable<RawBytes, RawBytes>,
    pieces: Option<ReadOnlyTable<RawBytes, RawBytes>>,
    path: PathBuf,
    _database: Database,
}

impl RedbReader {
    pub(super) fn open(disk: &dyn Disk, path: &Path, cache_bytes: usize) -> Result<Self> {
        let file = disk.open(path).map_err(failed("open", path))?;
        if file.len().map_err(unreadable(path))? == 0 {
            return Err(corrupt(path, "it is empty"));
        }
        // The file may belong to a copy of the directory that was never synced.
        sync_found(&*file).map_err(failed("sync", path))?;
        let backend = Backend::new(file).map_err(unreadable(path))?;
        guarded(path, || {
            let database = Database::builder()
                .set_cache_size(cache_bytes)
                .set_check_integrity_on_open(true)
                .create_with_backend(backend)
                .map_err(|error| redb_error(path, error))?;
            let transaction = database.begin_read().map_err(|error| redb_error(path, error))?;
            let rows = transaction.open_table(ROWS).map_err(|error| redb_error(path, error))?;
            let pieces = match transaction.open_table(PIECES) {
                Ok(pieces) => Some(pieces),
                Err(TableError::TableDoesNotExist(_)) => None,
                Err(error) => return Err(redb_error(path, error)),
            };
            Ok(Self { rows, pieces, path: path.to_owned(), _database: database })
        })
    }

    /// The keys and values from `start` on, in ascending order.
    pub(super) fn rows(&self, start: &[u8]) -> Result<impl Iterator<Item = Result<(Bytes, Bytes)>>> {
        let (path, bounds) = (&*self.path, (Bound::Included(start), Bound::Unbounded));
        let mut rows = guarded(path, || self.rows.range::<&[u8]>(bounds).map_err(|error| redb_error(path, error)))?;
        let mut next = move || {
            let row = rows.next().transpose().map_err(|error| redb_error(path, error))?;
            row.map(|(key, sealed)| Ok((key.value().into(), self.value(key.value(), sealed.value())?))).transpose()
        };
        Ok(iter::from_fn(move || guarded(path, &mut next).transpose()))
    }

    fn value(&self, key: &[u8], sealed: &[u8]) -> Result<Bytes> {
        match self.opened(key, sealed)? {
            Opened::Whole(value) => Ok(value.into()),
            Opened::Cut(cut) => self.join(key, &cut),
        }
    }

    fn join(&self, key: &[u8], cut: &Cut<'_>) -> Result<Bytes> {
        let read = |key: Vec<u8>| match &self.pieces {
            Some(pieces) => pieces.get(&*key).map_err(|error| redb_error(&self.path, error)),
            None => Ok(None),
        };
        let pieces = pieces::keys(key).take(cut.pieces as usize).map(read).map_while(Result::transpose);
        let pieces: Vec<_> = pieces.collect::<Result<_>>()?;
        let value = pieces::join(key, cut, pieces.iter().map(redb::AccessGuard::value));
        value.ok_or_else(|| corrupt(&self.path, "a value's pieces are not what its row says"))
    }

    /// Verifies and decodes the stored row of `key`.
    fn opened<'a>(&self, key: &[u8], sealed: &'a [u8]) -> Result<Opened<'a>> {
        let opened = row::open(key, sealed);
        opened.ok_or_else(|| corrupt(&self.path, "a row's checksum does not fit its key and value"))
    }
}

/// Turns a panic in redb into a corruption error. redb trusts the pages that it reads, and can panic on damaged ones.
fn guarded<T>(path: &Path, operation: impl FnOnce() -> Result<T>) -> Result<T> {
    catch_unwind(AssertUnwindSafe(operation))
        .unwrap_or_else(|_| Err(corrupt(path, "its pages contradict each other (redb panicked on them)")))
}

fn redb_error(path: &Path, error: impl Into<redb::Error>) -> Error {
    match error.into() {
        redb::Error::Io(source) => unreadable(path)(source),
        error @ (redb::Error::PreviousIo | redb::Error::DatabaseClosed | redb::Error::LockPoisoned(_)) => {
            failed("read", path)(io::Error::other(error))
        }
        // All other errors concern the content: wrong tables, types, versions or checksums.
        error => corrupt(path, error),
    }
}

#[cfg(test)]
mod tests;
