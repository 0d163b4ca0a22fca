//! Keeps a history that nobody has configured within its [part of the node's disk](node::volume), which shrinks as the store grows.
//!
//! The oldest backups go first, with their pieces. If the newest one and the log since do not fit, all goes, and the history begins anew.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use consensus::Rest;

use crate::{cause, destination::Share, keeper::Keeper, retention};

/// Forgets the files that were deleted while the history was off. Otherwise they would count as lost.
pub(crate) async fn forget_deleted(keeper: &Keeper) {
    if keeper.settings.destination.share().is_some_and(|share| share.used_bytes.load(Relaxed) == 0)
        && keeper.values.local().newest_base().is_ok_and(|base| base.is_some())
    {
        drop(retention::trim(keeper, u64::MAX).await);
    }
}

pub(crate) async fn run(keeper: Arc<Keeper>) {
    let (Some(share), mut timer) = (keeper.settings.destination.share(), keeper.timer()) else { return };
    loop {
        if let Err(error) = step(&keeper, share).await {
            tracing::warn!(reason = cause::describe(&error), "the history cannot give way; trying again");
        }
        timer.wait(Rest::Second).await;
    }
}

async fn step(keeper: &Keeper, share: &Share) -> anyhow::Result<()> {
    // A backup that is under way fails by itself, and its file is no reason to delete others.
    let is_due = keeper.measure(share)? && keeper.is_leader() && !share.is_backing_up.load(Relaxed);
    if !(is_due && (share.is_short.swap(false, Relaxed) || share.is_exceeded())) {
        return Ok(());
    }
    if let [_, second, ..] = &keeper.values.local().bases()?[..]
        && !keeper.values.is_disk_full()
    {
        retention::trim(keeper, second.point.index).await?;
        return retention::prune(keeper, None).await;
    }
    let (destination, names) = (&keeper.settings.destination, &keeper.names);
    // The listing comes first, so that it has no file of the new history.
    let mut files = destination.list(names.stem(), "").await?;
    files.retain(|name| names.backup_time(name).is_some());
    let has_backup = !files.is_empty();
    files.extend(names.pieces(destination.list(&names.log(), "").await?).into_iter().map(|piece| piece.name));
    if files.is_empty() {
        return Ok(());
    } else if has_backup {
        tracing::warn!("the history has given way to the store, and begins anew if a backup fits");
    }
    // On a full disk, the note may need the space of the files.
    let trimmed = retention::trim(keeper, u64::MAX).await;
    retention::delete(keeper, &files, "files of the history").await.and(trimmed)
}
