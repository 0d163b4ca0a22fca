//! Scheduled backups.
//!
//! 1. Time is divided into periods. A backup is due when the current period has none, so a missed backup is made late.
//!    One is also due when the history needs it: at its start, after a gap, a loss of files or a rollback, for new recipients, and when
//!    its log outgrows its bound.
//! 2. The leader of the `values` group makes the backup and records it in the Raft log, so that the next leader does
//!    not repeat it.
//! 3. This cluster's old backups are deleted only after a new one is complete. If deleting fails, the new backup still
//!    counts, and the failure is reported separately.
//! 4. A failed backup is logged, counted and retried with backoff. Writes never wait for a backup.

use std::{sync::Arc, time::Duration};

use anyhow::{bail, ensure};
use consensus::{
    Rest,
    claim::{self, STANDSTILL_MAX},
};
use state::{
    command::{Command, LastBackup},
    history::{Base, LineId, Step},
    query::Reader,
};
use storage::View;
use tokio::time::{Instant, sleep};

use crate::{
    cause,
    destination::TooLarge,
    keeper::{Keeper, POLL_INTERVAL},
    line, mount, retention,
};

/// The first and the longest pause after a failure.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(1_800);
/// The longest pause while no second can be restored for lack of a backup.
const URGENT_RETRY_MAX: Duration = Duration::from_secs(30);
/// How long a backup waits for compaction to free disk space.
const HEADROOM_WAIT_MAX: Duration = Duration::from_secs(120);
/// How often the leader checks whether the window has moved past a backup.
const RETENTION_INTERVAL: Duration = Duration::from_secs(5);

/// Makes each backup when it is due, until the task is aborted.
pub(crate) async fn run(keeper: Arc<Keeper>) {
    let keeper @ Keeper { settings, backups, .. } = &*keeper;
    let periods = Periods { every_ms: settings.every.as_millis() as u64, from_ms: settings.from.as_millis() as u64 };
    let mut schedule =
        Schedule { keeper, periods, unrecorded: None, base: None, replaced: (Instant::now(), Duration::ZERO) };
    let (mut timer, mut retry, mut checked_at) = (keeper.timer(), RETRY_MIN, Instant::now());
    loop {
        timer.wait(Rest::Second).await;
        schedule.record().await;
        if !keeper.is_leader() {
            continue;
        }
        if checked_at.elapsed() >= RETENTION_INTERVAL {
            checked_at = Instant::now();
            if retention::due(keeper).is_ok_and(|index| index.is_some()) {
                schedule.prune(None).await;
            }
        }
        let made = schedule.make_if_due().await;
        keeper.volume.note(|balance| balance.is_backing_up = false);
        settings.destination.share().iter().for_each(|share| *share.backup.lock() = None);
        *backups.failure.lock() = made.as_ref().err().map(cause::describe);
        match made {
            Ok(()) => retry = RETRY_MIN,
            Err(error) => {
                backups.counted.observe_scheduled_failure(backups.env.unix_ms());
                tracing::error!(reason = cause::describe(&error), "a scheduled backup has failed");
                // The same store would be too large again, and each attempt holds compaction up.
                let (time, gain) = if error.is::<TooLarge>() { (RETRY_MAX, 1.05) } else { (retry, 1.5) };
                schedule.pause(time.min(settings.every), gain).await;
                retry = RETRY_MAX.min(2 * retry);
            }
        }
    }
}

struct Schedule<'a> {
    keeper: &'a Keeper,
    periods: Periods,
    /// A finished backup that the Raft log could not record yet, because of an unfinished upgrade or a full disk.
    unrecorded: Option<LastBackup>,
    /// The same, for the history.
    base: Option<Base>,
    /// When a backup has last made up for lost files, and the pause before the next. It grows, because a destination may lose every file.
    replaced: (Instant, Duration),
}

impl Schedule<'_> {
    /// Waits after a failure. A history that gives way tries again as soon as its share has grown by the factor `gain` beside the store.
    async fn pause(&self, time: Duration, gain: f64) {
        let (keeper, until) = (self.keeper, Instant::now() + time);
        if keeper.settings.destination.share().is_none() {
            let is_urgent = self.is_needed(&keeper.values.local()).unwrap_or(false);
            return sleep(if is_urgent { time.min(URGENT_RETRY_MAX) } else { time }).await;
        }
        let stored_bytes = || keeper.values.local().applied().map_or(0, |applied| applied.totals.bytes) + 1;
        let ratio = || keeper.volume.balance().history_max() as f64 / stored_bytes() as f64;
        let failed_at = ratio();
        while Instant::now() < until && ratio() <= gain * failed_at {
            sleep(RETRY_MIN).await;
        }
    }

    fn is_due(&self, state: &Reader<impl View>, now_unix_ms: u64) -> anyhow::Result<bool> {
        // Such a backup serves only the history, and would delay its first one by a second.
        if self.keeper.settings.destination.share().is_some() && state.history()?.is_none() {
            return Ok(false);
        }
        let lasts = [self.unrecorded, state.last_backup()?];
        // Names have seconds.
        let is_new_name = lasts.iter().flatten().all(|last| last.created_unix_ms / 1_000 != now_unix_ms / 1_000);
        Ok(lasts.iter().all(|last| self.periods.is_due(*last, now_unix_ms))
            || (is_new_name && self.is_needed(state)?))
    }

    /// Whether the history needs a backup before its time.
    fn is_needed(&self, state: &Reader<impl View>) -> anyhow::Result<bool> {
        let Some(history) = state.history()?.filter(|_| self.base.is_none() && self.makes_bases()) else {
            return Ok(false);
        };
        let newest = state.newest_base()?;
        let outgrows = |(newest, bytes_max): (&Base, u64)| {
            let log_bytes = history.log_bytes.saturating_sub(newest.log_bytes);
            match self.keeper.settings.destination.share() {
                // The last quarter is for the log that comes while the next backup is made.
                Some(_) => log_bytes > (newest.bytes / 4).max((bytes_max / 4 * 3).saturating_sub(newest.bytes)),
                None => log_bytes > newest.bytes.max(bytes_max / 4),
            }
        };
        // Until the current line has a file, the rebuild of a site would follow the fork. Files without a line may hide one.
        let (lineage, is_forked) = (state.lineage()?, self.keeper.backups.inventory.lock().is_forked);
        let recipients = self.keeper.recipients()?;
        let based_in = newest.as_ref().and_then(|base| lineage.at(base.point.index));
        Ok(history.lacks_base(newest.as_ref())
            || (based_in != Some(lineage.current()) && (is_forked || based_in == Some(LineId::NONE)))
            || (self.replaced.0.elapsed() >= self.replaced.1 && self.has_lost_base(state)?)
            || newest.as_ref().is_some_and(|base| base.recipients != recipients.texts())
            || newest.as_ref().zip(self.keeper.retention()?.bytes_max).is_some_and(outgrows))
    }

    /// Whether the newest backup is lost, or a piece after it.
    fn has_lost_base(&self, state: &Reader<impl View>) -> anyhow::Result<bool> {
        let Some((mut history, newest)) = state.history()?.zip(state.newest_base()?) else { return Ok(false) };
        Ok(self.keeper.backups.inventory.lock().correct(&mut history, &mut vec![newest]))
    }

    /// Whether a backup in the node's own volume would be mostly flushed rows. It would also keep them on the disk while it runs.
    fn waits_for_reaper(&self) -> anyhow::Result<bool> {
        let unreaped_bytes: u64 = self.keeper.values.local().unreaped()?.iter().map(|(_, bytes)| bytes).sum();
        let balance = self.keeper.volume.balance();
        Ok(self.keeper.settings.destination.share().is_some() && unreaped_bytes > balance.stored.max(balance.step()))
    }

    fn makes_bases(&self) -> bool {
        let health = self.keeper.backups.health.lock();
        health.is_on && !health.is_stranger
    }

    async fn make_if_due(&mut self) -> anyhow::Result<()> {
        let Keeper { settings, backups, values, names, .. } = self.keeper;
        if !self.is_due(&values.local(), backups.env.unix_ms())? || self.waits_for_reaper()? {
            return Ok(());
        }
        mount::check(self.keeper).await?;
        let is_in_the_way = async {
            while !self.keeper.volume.balance().is_history_wanted {
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            reserved = self.reserve() => reserved?,
            () = is_in_the_way => bail!("the store needs the room on this disk"),
        }
        let turn = backups.turn.clone().acquire_owned().await?;
        // A failed read, as without a quorum, is not counted as a failed backup. The next poll tries again.
        let Ok(state) = values.read(self.keeper.deadline()).await else { return Ok(()) };
        let (applied, history, created_unix_ms) = (state.applied()?, state.history()?, backups.env.unix_ms());
        if !self.keeper.is_leader()
            || !line::may_store(self.keeper, &applied)
            || !self.is_due(&state, created_unix_ms)?
        {
            return Ok(());
        }
        let (replaces, recipients) = (self.has_lost_base(&state)?, self.keeper.recipients()?);
        let name = names.backup(created_unix_ms, !recipients.is_empty());
        let pieces = backups.begin(turn, state, values.unix_offset_ms(), Some(recipients.clone()));
        let bytes = settings.destination.store(names.stem(), &name, pieces, applied.totals).await?;
        tracing::info!(name, bytes, "a scheduled backup is stored");
        if replaces {
            self.replaced = (Instant::now(), (2 * self.replaced.1).clamp(RETRY_MIN, RETRY_MAX));
        }
        self.unrecorded = Some(LastBackup { created_unix_ms, bytes, node: values.member().node });
        let recipients = recipients.texts().to_vec();
        let base = |log_bytes| Base { point: applied.point(), name: name.clone(), bytes, log_bytes, recipients };
        self.base = history.filter(|_| self.makes_bases()).map(|history| base(history.log_bytes));
        self.record().await;
        self.prune(Some(&name)).await;
        Ok(())
    }

    /// Gets the writes during a backup their space beforehand, because compaction cannot free any while the backup holds its view. So does a
    /// backup in the node's own volume. One that may not fit is tried only if that costs the writes nothing. It may compress well.
    async fn reserve(&self) -> anyhow::Result<()> {
        let Keeper { settings, volume, .. } = self.keeper;
        if let Some(share) = settings.destination.share() {
            volume.note(|balance| balance.is_backing_up = true);
            let balance = volume.balance();
            if balance.stored > balance.history_max() {
                ensure!(balance.headroom_for_reader().is_none(), "the store needs the room on this disk");
                return Ok(());
            }
            let reserved = claim::claim(volume, balance.stored, STANDSTILL_MAX).await.ok();
            *share.backup.lock() = reserved;
        }
        claim::make_headroom(volume, HEADROOM_WAIT_MAX).await;
        Ok(())
    }

    async fn prune(&self, newest: Option<&str>) {
        if let Err(error) = retention::prune(self.keeper, newest).await {
            self.keeper.backups.counted.observe_retention_failure(self.keeper.env().unix_ms());
            tracing::error!(reason = cause::describe(&error), "old backups cannot be deleted");
        }
    }

    /// Tries to record a finished backup in the Raft log. A follower does not overwrite the record of a newer backup.
    async fn record(&mut self) {
        let (keeper, values) = (self.keeper, &self.keeper.values);
        // The leader's retention may have deleted a backup that it did not know of.
        self.base.take_if(|_| !keeper.is_leader());
        if let Some(base) = &self.base
            && keeper.note(Step::Based(base.clone())).await.is_ok()
        {
            self.base = None;
        }
        let Some(own) = self.unrecorded else { return };
        let Ok(recorded) = values.local().last_backup() else { return };
        // The leader always records its own backup, even if a node with a wrong clock has recorded a later time.
        let is_outdated = !keeper.is_leader() && recorded.is_some_and(|it| it.created_unix_ms >= own.created_unix_ms);
        if is_outdated || keeper.submit(Command::NoteBackup(own)).await.is_ok() {
            self.unrecorded = None;
        }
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
