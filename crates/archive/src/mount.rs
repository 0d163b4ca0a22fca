//! Treats a directory that has lost all of the cluster's files as a share that is not mounted yet. The mount would hide what is stored there.

use std::time::Duration;

use anyhow::ensure;
use state::history::Mount;
use tokio::time::Instant;

use crate::keeper::Keeper;

/// After this time the files count as lost, and the archive goes on in the empty directory.
const WAIT_MAX: Duration = Duration::from_secs(900);

/// This node's directory.
pub(crate) fn own(keeper: &Keeper) -> Mount {
    Mount(keeper.settings.destination.directory().map(|path| path.display().to_string()))
}

/// Fails while nothing should be stored.
pub(crate) async fn check(keeper: &Keeper) -> anyhow::Result<()> {
    let Keeper { settings, names, values, empty_since, .. } = keeper;
    let Some(path) = settings.destination.directory().filter(|_| settings.has_history) else { return Ok(()) };
    let is_expected =
        values.local().newest_base()?.is_some() && values.local().mount()?.is_none_or(|last| last == own(keeper));
    // The listing includes the folder of the log.
    let is_empty = is_expected && settings.destination.list(names.stem(), "").await?.is_empty();
    let mut since = empty_since.lock();
    *since = is_empty.then(|| since.unwrap_or_else(Instant::now));
    ensure!(
        since.is_none_or(|since| since.elapsed() >= WAIT_MAX),
        "{} has none of this cluster's files. The node waits {} minutes for it to be mounted. To begin anew there now, create the directory {}",
        path.display(),
        WAIT_MAX.as_secs() / 60,
        path.join(names.log()).display()
    );
    Ok(())
}
