//! Where backups and pieces are stored. [`backup::names`] has their names.

use std::sync::atomic::AtomicBool;
use std::{io, sync::Arc};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use service::backups::Pieces;
use state::applied::Totals;
use storage::volume::{Reservation, Volume};

use crate::versioning::Versioning;

/// The result of a request to a destination.
pub(crate) type Answer<'a, T> = BoxFuture<'a, anyhow::Result<T>>;

/// A directory, a bucket, or a simulation of one. A file appears under its name only once it is complete and durable.
pub trait Destination: Send + Sync {
    /// Stores a backup of a state with these totals, and returns its size. `stem` begins the names of this cluster's backups.
    fn store<'a>(&'a self, stem: &'a str, name: &'a str, pieces: Pieces, totals: Totals) -> Answer<'a, u64>;

    /// Its path, if it is a directory.
    fn directory(&self) -> Option<&std::path::Path> {
        None
    }

    /// Its part of the node's disk, if it gives way to the store.
    fn share(&self) -> Option<&Share> {
        None
    }

    /// Gives it the ledger of the node's volume, on which it may lie.
    fn attach(&self, _: &Arc<Volume>) {}

    /// Stores a small file. One that exists is replaced.
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Answer<'a, ()>;

    /// Begins to read a file.
    fn read<'a>(&'a self, name: &'a str) -> Answer<'a, Pieces>;

    /// As [`backup::archive::Source::list`].
    fn list<'a>(&'a self, prefix: &'a str, after: &'a str) -> Answer<'a, Vec<String>>;

    /// Deletes a file.
    fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()>;

    /// Asks whether deleted files are kept.
    fn versioning(&self) -> BoxFuture<'_, Versioning> {
        Box::pin(async { Versioning::Unversioned })
    }

    /// The same destination with reads and listings that wait through an outage, if it has such a mode.
    fn patient(&self) -> Option<Arc<dyn Destination>> {
        None
    }
}

/// Tells a file that is missing, and a request that is forbidden, from all other failures.
pub(crate) fn kind_of(error: &anyhow::Error) -> io::ErrorKind {
    use io::ErrorKind::{NotFound, Other, PermissionDenied};
    use object_store::Error as Bucket;
    match (error.downcast_ref::<Bucket>(), error.downcast_ref().map(io::Error::kind)) {
        (Some(Bucket::NotFound { .. }), _) => NotFound,
        (Some(Bucket::PermissionDenied { .. } | Bucket::Unauthenticated { .. }), _) => PermissionDenied,
        (None, Some(kind @ (NotFound | PermissionDenied))) => kind,
        _ => Other,
    }
}

/// The failure of a backup that exceeds the history's share of the volume, which has so many bytes.
#[derive(Debug, thiserror::Error)]
#[error("it does not fit into the {} MiB of the volume that the history may take", .0 >> 20)]
pub(crate) struct TooLarge(pub(crate) u64);

/// The state of a history that gives way. The volume's ledger has its size.
#[derive(Default)]
pub struct Share {
    /// Whether a file has not fitted since the history last gave way.
    pub(crate) is_short: AtomicBool,
    /// The space of the backup that is under way.
    pub(crate) backup: Mutex<Option<Reservation>>,
}
