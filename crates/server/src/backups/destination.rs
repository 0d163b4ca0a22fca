//! The destination of scheduled backups: a directory or a bucket.

use service::backups::Pieces;
use state::applied::Totals;
use tokio::task::block_in_place;

use super::{bucket::Bucket, directory::Directory};
use crate::config::Config;

pub(super) enum Destination {
    Directory(Directory),
    Bucket(Box<Bucket>),
}

impl Destination {
    pub(super) fn of(config: &Config) -> anyhow::Result<Self> {
        match &config.backup_directory {
            Some(path) => Directory::new(path, &config.data_dir).map(Self::Directory),
            None => Ok(Self::Bucket(Box::new(Bucket::of(config)?))),
        }
    }

    /// Stores a backup and returns its size. The backup appears under `name` only once it is complete and durable.
    /// `stem` is the common prefix of this cluster's backup names.
    pub(super) async fn store(&self, stem: &str, name: &str, pieces: Pieces, totals: Totals) -> anyhow::Result<u64> {
        match self {
            Self::Directory(directory) => block_in_place(|| directory.store(stem, name, pieces)),
            Self::Bucket(bucket) => bucket.store(name, pieces, totals).await,
        }
    }

    /// The names of the files or objects that begin with `stem`.
    pub(super) async fn list(&self, stem: &str) -> anyhow::Result<Vec<String>> {
        match self {
            Self::Directory(directory) => block_in_place(|| directory.list(stem)),
            Self::Bucket(bucket) => bucket.list(stem).await,
        }
    }

    pub(super) async fn delete(&self, name: &str) -> anyhow::Result<()> {
        match self {
            Self::Directory(directory) => block_in_place(|| directory.delete(name)),
            Self::Bucket(bucket) => bucket.delete(name).await,
        }
    }
}
