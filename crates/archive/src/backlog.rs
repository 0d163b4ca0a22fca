//! Finds the oldest change that is not archived. The archive's own notes are no changes, so an idle cluster stores nothing.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use consensus::Rest;
use state::apply::Entry;

use crate::{activity::is_change, keeper::Keeper};

/// How far the log is searched for a change.
#[derive(Default)]
pub(crate) struct Scan {
    from: u64,
    next: u64,
    change_ms: Option<u64>,
}

/// What the log holds after the archived index.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Backlog {
    /// No change up to this index.
    Quiet(u64),
    /// A change of this time.
    Change(u64),
    /// This node no longer has the entries.
    Purged,
}

/// Keeps the node's lag up to date. It never waits for the destination, so the lag grows while the archiver hangs.
pub(crate) async fn report(keeper: Arc<Keeper>) {
    let (mut timer, mut scan) = (keeper.timer(), Scan::default());
    loop {
        let is_archived = keeper.backups.health.lock().unarchived_ms.is_none();
        timer.wait(Rest::UntilEvent.only_if(is_archived)).await;
        let Ok(Some(history)) = keeper.values.local().history() else { continue };
        let backlog = scan.backlog(&keeper, 1 + history.archived().max(keeper.unnoted.load(Relaxed))).await;
        keeper.backups.health.lock().unarchived_ms = match backlog {
            Ok(Backlog::Quiet(_)) => None,
            Ok(Backlog::Change(time_ms)) => Some(time_ms),
            Ok(Backlog::Purged) | Err(_) => Some(history.span.last.time_ms),
        };
    }
}

impl Scan {
    /// Whether the last search has found no change.
    pub(crate) fn is_quiet(&self) -> bool {
        self.change_ms.is_none()
    }

    pub(crate) async fn backlog(&mut self, keeper: &Keeper, first: u64) -> anyhow::Result<Backlog> {
        let Keeper { values, log, .. } = keeper;
        if self.from != first {
            *self = Self { from: first, next: first, change_ms: None };
        }
        if values.first_index(log) > first {
            return Ok(Backlog::Purged);
        }
        while self.change_ms.is_none() {
            // On a busy node the first entry is a change, and the archiver decodes the others.
            let indexes = self.next..self.next + 1 + (self.next - first);
            let Some(entries) = values.applied_entries(log, indexes).await? else { return Ok(Backlog::Purged) };
            let Some(last) = entries.last() else { return Ok(Backlog::Quiet(self.next - 1)) };
            self.next = last.position.index + 1;
            let mut batches = entries.iter().filter_map(Entry::batch);
            self.change_ms = batches.find(|batch| batch.commands.iter().any(is_change)).map(|it| it.time_unix_ms);
        }
        Ok(self.change_ms.map_or(Backlog::Purged, Backlog::Change))
    }
}
