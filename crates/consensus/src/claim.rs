//! Gets jobs their disk space from the volume's ledger. A [claim](Volume::claim) makes compaction free it, which takes time.

use std::{sync::Arc, time::Duration};

use storage::volume::{Reservation, Shortage, Volume};
use tokio::time::{Instant, sleep, timeout};

/// How often a claim checks whether compaction has freed its space.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long a job usually waits while nothing is freed.
pub const STANDSTILL_MAX: Duration = Duration::from_secs(20);

/// Has compaction free the space for the writes during a backup or a snapshot, whose view will keep it from freeing more. Gives up after `wait_max`.
pub async fn make_headroom(volume: &Arc<Volume>, wait_max: Duration) {
    if let Some(bytes) = volume.balance().headroom_for_reader() {
        drop(timeout(wait_max, claim(volume, bytes, STANDSTILL_MAX)).await);
    }
}

/// Claims `bytes`, and waits until they are free.
///
/// # Errors
/// If the store cannot spare them, or nothing is freed for `standstill_max`.
pub async fn claim(volume: &Arc<Volume>, bytes: u64, standstill_max: Duration) -> Result<Reservation, Shortage> {
    let reservation = volume.claim(bytes)?;
    covered(volume, standstill_max).await.map(|()| reservation)
}

/// Waits until the space of all claims is free.
///
/// # Errors
/// If nothing is freed for `standstill_max`.
pub async fn covered(volume: &Volume, standstill_max: Duration) -> Result<(), Shortage> {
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
