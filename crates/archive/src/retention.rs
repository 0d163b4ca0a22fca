//! Deletes the backups and pieces that no second of the window needs, except for the newest `keep` backups.
//!
//! The window shrinks in the state first, so it never promises a file that is deleted. The files of a fork stay until the rollback
//! has left the window, because the rollback may have been a mistake.

use std::time::Duration;

use anyhow::Context;
use backup::names::Listed;
use futures_util::{StreamExt, stream};
use state::{
    history::{Base, History, Step},
    outcome::Done,
};
use tokio::time::timeout;

use crate::{inventory, keeper::Keeper};

/// How long one pass may delay the next backup. The next pass deletes the rest.
const TIME_MAX: Duration = Duration::from_secs(600);
/// So many files are deleted at a time.
const DELETES_MAX: usize = 8;

/// The index before which the history is no longer needed, if that has moved.
pub(crate) fn due(keeper: &Keeper) -> anyhow::Result<Option<u64>> {
    let (state, now_ms) = (keeper.values.local(), keeper.values.now_ms());
    let Some(mut history) = state.history()? else { return Ok(None) };
    // A restore may be reading the oldest backup.
    if state.jobs()?.iter().any(|job| job.is_open()) || !keeper.may_delete()? {
        return Ok(None);
    }
    let retention = keeper.retention()?;
    history.window_ms = history.window_ms.max(retention.window_ms.unwrap_or(0));
    if retention.window_ms.is_none() && history.span.last.time_ms.saturating_add(history.window_ms) < now_ms {
        return Ok(Some(u64::MAX));
    }
    let mut bases = state.bases()?;
    let oldest = bases.first().map(|base| base.point.index);
    // A lost backup replaces no earlier one.
    keeper.backups.inventory.lock().correct(&mut history.clone(), &mut bases);
    let unneeded = unneeded(&history, &bases, now_ms, retention.bytes_max);
    let first = bases.get(unneeded).filter(|first| unneeded > 0 || first.point.time_ms + history.window_ms <= now_ms);
    Ok(first.map(|first| first.point.index).filter(|index| Some(*index) > oldest))
}

/// How many of the oldest backups the window does not need, or has no room for.
fn unneeded(history: &History, bases: &[Base], now_ms: u64, bytes_max: Option<u64>) -> usize {
    let from_ms = now_ms.saturating_sub(history.window_ms);
    let mut count = bases.iter().rposition(|base| base.point.time_ms <= from_ms).unwrap_or(0);
    while count + 1 < bases.len() && bytes_max.is_some_and(|max| bytes(history, &bases[count..]) > max) {
        count += 1;
    }
    count
}

/// The size of these backups and of the pieces after the first.
fn bytes(history: &History, bases: &[Base]) -> u64 {
    let log_bytes = bases.first().map_or(0, |first| history.log_bytes.saturating_sub(first.log_bytes));
    log_bytes + bases.iter().map(|base| base.bytes).sum::<u64>()
}

/// `newest` is the backup that this node has just stored. It is kept whatever its name, since a clock may have been set back.
///
/// # Errors
/// When the files cannot be listed, or some cannot be deleted. One failed delete does not stop the others.
pub(crate) async fn prune(keeper: &Keeper, newest: Option<&str>) -> anyhow::Result<()> {
    if !keeper.may_delete()? {
        return Ok(());
    }
    let pruning = async {
        if due(keeper)?.is_some() {
            // The window moves even if the destination cannot be listed, as with credentials that only write.
            drop(inventory::take(keeper).await);
        }
        let trimmed = due(keeper)?;
        if let Some(index) = trimmed {
            trim(keeper, index).await?;
        }
        let (backups, pieces) = old_files(keeper, newest, trimmed).await?;
        let backups = delete(keeper, &backups, "backups").await;
        backups.and(delete(keeper, &pieces, "pieces of the log").await)
    };
    timeout(TIME_MAX, pruning).await.with_context(|| format!("deleting old backups took longer than {TIME_MAX:?}"))?
}

/// Makes the state forget the history before this index.
pub(crate) async fn trim(keeper: &Keeper, index: u64) -> anyhow::Result<()> {
    while keeper.note(Step::Trim(index)).await?? == (Done::Purged { rows: 0, done: false }) {}
    Ok(())
}

async fn old_files(
    keeper: &Keeper,
    newest: Option<&str>,
    trimmed: Option<u64>,
) -> anyhow::Result<(Vec<String>, Vec<String>)> {
    let Keeper { settings, names, values, .. } = keeper;
    let mut backups = settings.destination.list(names.stem(), "").await?;
    // The state is read after the listing, so it knows each listed backup that the window needs.
    let (history, bases) = match values.local().history()? {
        None => (None, Vec::new()),
        Some(_) => {
            values.read(keeper.deadline()).await.map(|state| anyhow::Ok((state.history()?, state.bases()?)))??
        }
    };
    backups.retain(|name| names.backup_time(name).is_some());
    backups.sort_unstable_by(|one, other| (Some(&**one) == newest, one).cmp(&(Some(&**other) == newest, other)));
    backups.truncate(backups.len().saturating_sub(keeper.retention()?.keep as usize));
    backups.retain(|name| bases.iter().all(|base| base.name != *name));

    let Some(before) = bases.first().map(|base| base.point.index).or(trimmed) else { return Ok((backups, Vec::new())) };
    let pieces = names.pieces(settings.destination.list(&names.log(), "").await?);
    let lineage = values.local().lineage()?;
    // The nodes look for the newest piece, and a restore takes the time of day from it.
    let own_before = before.min(history.map_or(u64::MAX, |history| history.archived().saturating_sub(1)));
    let is_own = |piece: &Listed| lineage.includes(piece.line, piece.last);
    let is_old =
        |piece: &Listed| if is_own(piece) { piece.last <= own_before } else { Some(piece.line) < lineage.at(before) };
    let (old, kept): (Vec<_>, Vec<_>) = pieces.into_iter().partition(is_old);
    if let Some(oldest) = bases.first().filter(|_| !kept.iter().all(is_own)) {
        backups.retain(|name| *name < oldest.name);
    }
    Ok((backups, old.into_iter().map(|piece| piece.name).collect()))
}

pub(crate) async fn delete(keeper: &Keeper, names: &[String], what: &str) -> anyhow::Result<()> {
    let deletes: Vec<_> = names.iter().map(|name| keeper.settings.destination.delete(name)).collect();
    let failures: Vec<_> =
        stream::iter(deletes).buffered(DELETES_MAX).filter_map(async |done| done.err()).collect().await;
    let context = format!("{} of {} old {what} remain", failures.len(), names.len());
    failures.into_iter().next().map_or(Ok(()), Err).context(context)
}

#[cfg(test)]
mod tests {
    use state::history::{Clock, Point, Span};

    use super::*;

    #[test]
    fn the_window_keeps_the_last_backup_before_it_unless_it_outgrows_its_bound() {
        let base = |day: u64| Base {
            point: Point { index: day, time_ms: day },
            name: String::new(),
            bytes: 10,
            log_bytes: day,
            recipients: Vec::new(),
        };
        let (span, clock) = (Span { after: 0, last: Point::default() }, Clock::new(0));
        let history = History { window_ms: 25, span, ended: Vec::new(), piece: None, log_bytes: 40, clock };
        let bases = [10, 20, 30, 40].map(base);
        assert_eq!([0, 44, 45, 999].map(|now_ms| unneeded(&history, &bases, now_ms, None)), [0, 0, 1, 3]);
        assert_eq!([70, 69, 1].map(|bytes_max| unneeded(&history, &bases, 40, Some(bytes_max))), [0, 1, 3]);
        assert_eq!(unneeded(&history, &[], 999, Some(1)), 0);
    }
}
