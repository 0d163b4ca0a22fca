//! Deletes old backups after a new one is stored.

use std::time::Duration;

use anyhow::Context;
use jiff::civil::DateTime;
use tokio::time::timeout;

use super::destination::Destination;

/// The format of a backup's name after the cluster id. Names sort by time.
pub(super) const NAME_END: &str = "%Y%m%dT%H%M%SZ.zst";
/// How long one pass may delay the next backup. The next pass deletes the rest.
const TIME_MAX: Duration = Duration::from_secs(600);

/// Keeps `keep` of the backups whose names begin with `stem`. `newest` is kept whatever its name, since a clock may have been
/// set back.
///
/// # Errors
/// When the backups cannot be listed, or some cannot be deleted. One failed delete does not stop the others.
pub(super) async fn prune(destination: &Destination, stem: &str, newest: &str, keep: usize) -> anyhow::Result<()> {
    let is_backup = |name: &str| name.strip_prefix(stem).is_some_and(|end| DateTime::strptime(NAME_END, end).is_ok());
    let pruning = async {
        let mut old = destination.list(stem).await?;
        old.retain(|name| is_backup(name) && name != newest);
        old.sort_unstable();
        old.truncate(old.len().saturating_sub(keep - 1));
        let (mut failures, mut first_error) = (0, None);
        for name in &old {
            if let Err(error) = destination.delete(name).await {
                failures += 1;
                first_error.get_or_insert(error);
            }
        }
        first_error.map_or(Ok(()), Err).with_context(|| format!("{failures} of {} old backups remain", old.len()))
    };
    timeout(TIME_MAX, pruning).await.with_context(|| format!("deleting old backups took longer than {TIME_MAX:?}"))?
}
