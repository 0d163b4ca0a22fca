//! Scheduled backups.
//!
//! 1. Time is divided into periods. A backup is due when the current period has none, so a missed backup is made late.
//! 2. The leader of the `values` group makes the backup and records it in the Raft log, so that the next leader does
//!    not repeat it.
//! 3. This cluster's old backups are deleted only after a new one is complete. If deleting fails, the new backup still
//!    counts, and the failure is reported separately.
//! 4. A failed backup is logged, counted and retried with backoff. Writes never wait for a backup.

use std::{sync::Arc, time::Duration};

use consensus::Group;
use service::backups::{Backups, timestamp};
use state::{
    applied::FEATURE_LEVEL_ACCESS,
    command::{Command, LastBackup},
};
use storage::disk::DiskEngine;
use tokio::time::{Instant, sleep};

use super::{
    cause,
    destination::Destination,
    retention::{self, NAME_END},
};
use crate::config::{Config, ConfigError};

/// How often a node checks whether a backup is due.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The first and the longest pause after a failure.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(1_800);
/// The timeout for reading the state, and for recording a backup in the Raft log.
const GROUP_WAIT_MAX: Duration = Duration::from_secs(10);

/// The interval, retention and destination of scheduled backups.
pub(crate) struct Schedule {
    periods: Periods,
    keep: usize,
    destination: Destination,
}

impl Schedule {
    /// Builds the schedule. Returns `None` if `backup_every` is not set.
    ///
    /// # Errors
    /// When the destination, or a file that it needs, cannot be used. No request is sent to the bucket.
    pub(crate) fn of(config: &Config) -> Result<Option<Self>, ConfigError> {
        let Some(every) = config.backup_every else { return Ok(None) };
        let periods = Periods { every_ms: every.as_millis() as u64, from_ms: config.backup_at.0 * 60_000 };
        let destination = Destination::of(config).map_err(|error| ConfigError::of_file(&error))?;
        Ok(Some(Self { periods, keep: config.backup_keep, destination }))
    }

    /// Makes each backup when it is due, until the task is aborted.
    pub(crate) async fn run(self, backups: Arc<Backups>, values: Group<DiskEngine>) {
        // A finished backup that the Raft log could not record yet, because of an unfinished upgrade or a full disk.
        let mut unrecorded = None;
        let mut retry = RETRY_MIN;
        loop {
            sleep(POLL_INTERVAL).await;
            record(&values, &mut unrecorded).await;
            if !values.status().is_leader || !self.periods.is_due(unrecorded, backups.env.unix_ms()) {
                continue;
            }
            match self.make_if_due(&backups, &values, &mut unrecorded).await {
                Ok(()) => retry = RETRY_MIN,
                Err(error) => {
                    backups.counted.observe_scheduled_failure(backups.env.unix_ms());
                    tracing::error!(reason = cause::describe(&error), "a scheduled backup has failed");
                    sleep(retry.min(Duration::from_millis(self.periods.every_ms))).await;
                    retry = RETRY_MAX.min(2 * retry);
                }
            }
        }
    }

    async fn make_if_due(
        &self,
        backups: &Arc<Backups>,
        values: &Group<DiskEngine>,
        unrecorded: &mut Option<LastBackup>,
    ) -> anyhow::Result<()> {
        if !self.periods.is_due(values.local().last_backup()?, backups.env.unix_ms()) {
            return Ok(());
        }
        let turn = backups.turn.clone().acquire_owned().await?;
        // A failed read, as without a quorum, is not counted as a failed backup. The next poll tries again.
        let Ok(state) = values.read(Instant::now() + GROUP_WAIT_MAX).await else { return Ok(()) };
        let (applied, created_unix_ms) = (state.applied()?, backups.env.unix_ms());
        if !values.status().is_leader || !self.periods.is_due(state.last_backup()?, created_unix_ms) {
            return Ok(());
        }
        let stem = format!("insidb-{}-", backups.cluster_id);
        let name = format!("{stem}{}", timestamp(created_unix_ms).strftime(NAME_END));
        let pieces = backups.begin(turn, state, values.unix_offset_ms());
        let bytes = self.destination.store(&stem, &name, pieces, applied.totals).await?;
        tracing::info!(name, bytes, "a scheduled backup is stored");
        *unrecorded = Some(LastBackup { created_unix_ms, bytes, node: values.member().node });
        record(values, unrecorded).await;
        if let Err(error) = retention::prune(&self.destination, &stem, &name, self.keep).await {
            backups.counted.observe_retention_failure(backups.env.unix_ms());
            tracing::error!(reason = cause::describe(&error), "old backups cannot be deleted");
        }
        Ok(())
    }
}

/// Tries to record a finished backup in the Raft log. A follower does not overwrite the record of a newer backup.
async fn record(values: &Group<DiskEngine>, unrecorded: &mut Option<LastBackup>) {
    let Some(own) = *unrecorded else { return };
    let (Ok(applied), Ok(recorded)) = (values.local().applied(), values.local().last_backup()) else { return };
    // The leader always records its own backup, even if a node with a wrong clock has recorded a later time.
    let is_outdated =
        !values.status().is_leader && recorded.is_some_and(|it| it.created_unix_ms >= own.created_unix_ms);
    let submit = || values.submit(Command::NoteBackup(own), Instant::now() + GROUP_WAIT_MAX);
    if is_outdated || (applied.feature_level >= FEATURE_LEVEL_ACCESS && submit().await.is_ok()) {
        *unrecorded = None;
    }
}

/// Periods of equal length, one of which begins `from_ms` after the Unix epoch.
struct Periods {
    every_ms: u64,
    from_ms: u64,
}

impl Periods {
    /// Whether the current period still needs a backup. A backup dated in the next period counts, since another node's
    /// clock may be slightly ahead. A later date comes from a wrong clock, and must not suspend all backups until then.
    fn is_due(&self, last: Option<LastBackup>, now_unix_ms: u64) -> bool {
        let period = |unix_ms: u64| unix_ms.saturating_sub(self.from_ms) / self.every_ms;
        let now = period(now_unix_ms);
        last.is_none_or(|last| !(now..=now + 1).contains(&period(last.created_unix_ms)))
    }
}

#[cfg(test)]
mod tests {
    use state::ids::NodeId;

    use super::*;

    #[test]
    fn each_period_gets_one_backup_whatever_the_clocks_do() {
        const HOUR_MS: u64 = 3_600_000;
        let at_three = Periods { every_ms: 24 * HOUR_MS, from_ms: 3 * HOUR_MS };
        let at = |(day, hour): (u64, u64)| (day * 24 + hour) * HOUR_MS;
        assert!(at_three.is_due(None, at((10, 12))));
        for (last, now, is_due) in [
            ((10, 3), (10, 3), false),
            ((10, 3), (11, 2), false),
            ((10, 23), (11, 3), true),
            ((10, 3), (15, 12), true),
            ((11, 3), (11, 2), false),
            ((400, 3), (11, 2), true),
        ] {
            let backup = LastBackup { created_unix_ms: at(last), bytes: 1, node: NodeId(1) };
            assert_eq!(at_three.is_due(Some(backup), at(now)), is_due, "{last:?} {now:?}");
        }
    }
}
