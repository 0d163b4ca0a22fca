//! Keeps a cluster's history at a destination, and takes tenants back into it. "History" in `ARCHITECTURE.md` has the design.
//!
//! 1. The `schedule` stores a backup at the [`Destination`] when one is due: in a [`Directory`] or a [`Bucket`].
//! 2. The `archiver` stores the committed log after it, in pieces. `marks` gives the entries their time of day.
//! 3. `retention` deletes what no second of the window needs. A history that nobody has configured is also `yielding` to the store.
//! 4. The `restorer` builds one tenant's `past` from these files, and copies it back through the log.
//! 5. The `inventory` compares the destination with what the state remembers of it. The other tasks and the status go by its result.
//! 6. The `trial` tells the doctor whether the destination and the identity work.
//!
//! Each node runs all of these tasks, and they work where the Value Store's leader is. No write waits for them.

mod activity;
mod archiver;
mod backlog;
mod bucket;
mod cause;
mod connector;
mod credentials;
mod destination;
mod directory;
mod download;
mod erasure;
mod inventory;
mod keeper;
mod line;
mod marks;
mod mount;
mod past;
mod probe;
mod restorer;
mod retention;
mod retry;
mod schedule;
mod source;
mod trial;
mod undo;
mod upload;
mod versioning;
mod yielding;

use std::{panic::resume_unwind, sync::Arc};

use tokio::task::{JoinError, JoinSet};

pub use self::{
    bucket::{Bucket, BucketOptions},
    destination::Destination,
    destination::Share,
    directory::Directory,
    keeper::{Keeper, Settings, read_identities},
    source::Remote,
    trial::try_destination,
    versioning::Versioning,
};

/// Runs a node's part in all of this, until the task is aborted.
pub async fn run(keeper: Arc<Keeper>) {
    node::migration::await_base_level(&keeper.values).await;
    yielding::forget_deleted(&keeper).await;
    // They are separate tasks, because a request to a directory blocks its task.
    let mut tasks = JoinSet::new();
    tasks.spawn(line::begin(keeper.clone()));
    tasks.spawn(schedule::run(keeper.clone()));
    tasks.spawn(erasure::run(keeper.clone()));
    if keeper.settings.has_history {
        tasks.spawn(marks::run(keeper.clone()));
        tasks.spawn(inventory::run(keeper.clone()));
        tasks.spawn(backlog::report(keeper.clone()));
        tasks.spawn(archiver::run(keeper.clone()));
        tasks.spawn(yielding::run(keeper.clone()));
        tasks.spawn(restorer::run(keeper));
    }
    while let Some(ended) = tasks.join_next().await {
        if let Err(Ok(panic)) = ended.map_err(JoinError::try_into_panic) {
            resume_unwind(panic);
        }
    }
}
