//! Keeps a history that nobody has configured within its [part of the volume](storage::volume::Balance::history_max), which shrinks as the store grows.
//!
//! The oldest backups go first, with their pieces. If the newest one and the log since do not fit, or a write needs their space, all goes, and the history begins anew.
//! Nothing goes while a restore [pins](Keeper::is_pinned) it.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use consensus::Rest;

use crate::{cause, destination::Share, keeper::Keeper, retention};

/// Forgets the files that were deleted while the history was off. Otherwise they would count as lost.
pub(crate) async fn forget_deleted(keeper: &Keeper) {
    if keeper.settings.destination.share().is_some()
        && keeper.volume.balance().history == 0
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
    let (is_pinned, bases) = (keeper.is_pinned()?, keeper.values.local().bases()?);
    keeper.volume.note(|balance| {
        balance.is_history_pinned = is_pinned;
        balance.is_history_wanted &= !is_pinned;
    });
    let balance = keeper.volume.balance();
    // A backup that is under way fails by itself, and its file is no reason to delete others.
    if is_pinned || balance.is_backing_up || !keeper.is_leader() {
        return Ok(());
    }
    keeper.volume.note(|balance| balance.is_history_wanted = false);
    // Pieces without a backup restore nothing.
    let bytes_max = balance.history_max() / if bases.is_empty() { 8 } else { 1 };
    if !(share.is_short.swap(false, Relaxed) || balance.is_history_wanted || balance.history > bytes_max) {
        return Ok(());
    }
    if let [_, second, ..] = &bases[..] {
        retention::trim(keeper, second.point.index).await?;
        return retention::prune(keeper, None).await;
    } else if balance.spare() > balance.history / 2
        && !(balance.is_history_wanted || bases.is_empty())
        && keeper.backups.failure.lock().is_none()
    {
        // The next backup is due, and may still fit.
        return Ok(());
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
    let trimmed = retention::trim(keeper, u64::MAX).await;
    // If not even the log has space, the note needs that of the files.
    if trimmed.as_ref().is_err_and(|error| error.downcast_ref() != Some(&consensus::Error::DiskFull)) {
        return trimmed;
    }
    retention::delete(keeper, &files, "files of the history").await.and(trimmed)
}
