//! Keeps a cluster's history at a destination, and takes tenants back into it. "History" in `ARCHITECTURE.md` has the design.
//!
//! 1. The `schedule` stores a backup at the [`Destination`] when one is due: in a [`Directory`] or a [`Bucket`].
//! 2. The `archiver` stores the committed log after it, in pieces. `marks` gives the entries their time of day.
//! 3. `retention` deletes what no second of the window needs.
//! 4. The `restorer` builds one tenant's `past` from these files, and copies it back through the log.
//!
//! Each node runs all of these tasks, and they work where the Value Store's leader is. No write waits for them.

mod activity;
mod archiver;
mod bucket;
mod cause;
mod connector;
mod credentials;
mod destination;
mod directory;
mod download;
mod keeper;
mod marks;
mod past;
mod probe;
mod restorer;
mod retention;
mod retry;
mod schedule;
mod source;
mod upload;
mod versioning;

use std::sync::Arc;

pub use self::{
    bucket::{Bucket, BucketOptions},
    destination::Destination,
    directory::Directory,
    keeper::{Keeper, Settings, read_identities},
    source::Remote,
    versioning::Versioning,
};

/// Runs a node's part in all of this, until the task is aborted.
pub async fn run(keeper: Arc<Keeper>) {
    let history = async {
        if keeper.settings.window.is_some() {
            tokio::join!(marks::run(&keeper), archiver::run(&keeper), restorer::run(&keeper));
        }
    };
    tokio::join!(Box::pin(schedule::run(&keeper)), Box::pin(history));
}
