//! Gets the history, backups and restores their disk space from the volume's ledger.

use std::{sync::Arc, time::Duration};

use storage::volume::{Reservation, Shortage, Volume};
use tokio::time::{Instant, sleep};

/// How often a claim checks whether compaction has freed its space, and for how long while nothing is freed.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const STANDSTILL_MAX: Duration = Duration::from_secs(20);
/// The same for a backup that is under way, because its own view may keep the space.
const BACKUP_STANDSTILL_MAX: Duration = Duration::from_secs(1);

/// Claims `bytes`, and waits until they are free.
pub(crate) async fn claim(volume: &Arc<Volume>, bytes: u64) -> Result<Reservation, Shortage> {
    let reservation = volume.claim(bytes)?;
    covered(volume).await.map(|()| reservation)
}

/// As [`claim`], for the next bytes of a backup.
pub(crate) async fn claim_for_backup(volume: &Arc<Volume>, bytes: u64) -> Result<Reservation, Shortage> {
    let reservation = volume.claim(bytes)?;
    covered_within(volume, BACKUP_STANDSTILL_MAX).await.map(|()| reservation)
}

/// Waits until the space of all claims is free.
pub(crate) async fn covered(volume: &Volume) -> Result<(), Shortage> {
    covered_within(volume, STANDSTILL_MAX).await
}

async fn covered_within(volume: &Volume, standstill_max: Duration) -> Result<(), Shortage> {
    let (mut least_bytes, mut since) = (u64::MAX, Instant::now());
    loop {
        match volume.reconcile().uncovered() {
            0 => return Ok(()),
            missing_bytes if missing_bytes < least_bytes => (least_bytes, since) = (missing_bytes, Instant::now()),
            missing_bytes if since.elapsed() > standstill_max => return Err(Shortage { missing_bytes }),
            _ => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}
