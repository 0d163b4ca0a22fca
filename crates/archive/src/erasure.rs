//! Names what may keep a deleted tenant at the destination after retention has deleted the cluster's own old files.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use backup::names::{Names, START};
use consensus::Rest;
use tokio::time::Instant;

use crate::{Versioning, cause, keeper::Keeper};

/// The longest pause between two checks. It begins at a second after each scrub, and doubles.
const PAUSE_MAX: Duration = Duration::from_secs(600);

pub(crate) async fn run(keeper: Arc<Keeper>) {
    let (mut known, mut checked_at, mut pause) = (None, Instant::now(), Duration::ZERO);
    let mut timer = keeper.timer();
    loop {
        timer.wait(known.map_or(Rest::UntilEvent, |_| Rest::Until(checked_at + pause))).await;
        let Ok(Some(index)) = keeper.values.local().scrub().map(|scrub| Some(scrub?.began.index)) else { continue };
        pause = match known.replace(index) == Some(index) {
            true if checked_at.elapsed() < pause => continue,
            true => PAUSE_MAX.min(2 * pause),
            false => Duration::from_secs(1),
        };
        let places = outlasting(&keeper).await;
        (keeper.backups.inventory.lock().outlasting, checked_at) = (Some((index, places)), Instant::now());
    }
}

/// Each place completes the words "that date does not hold for".
async fn outlasting(keeper: &Keeper) -> Vec<String> {
    let (destination, own) = (&keeper.settings.destination, keeper.backups.cluster_id.to_string());
    let versions = match destination.versioning().await {
        Versioning::Versioned => {
            Some("the bucket's noncurrent versions. Expire them with a lifecycle rule, which waits for any object lock")
        }
        Versioning::Unknown => {
            Some("noncurrent versions, if the bucket is versioned. Allow s3:GetBucketVersioning to find out")
        }
        Versioning::Unversioned => None,
    };
    let mut places = Vec::from_iter(versions.map(str::to_owned));
    match destination.list(START, "").await {
        Ok(names) => {
            let others =
                BTreeSet::from_iter(names.iter().filter_map(|name| Names::cluster_of(name)).filter(|id| *id != own));
            let place = |id| {
                format!("the files {START}{id}-*, if this cluster was restored from that one. Delete them by hand")
            };
            places.extend(others.into_iter().map(place));
        }
        Err(error) => places.push(format!("a destination that retention cannot list: {}", cause::describe(&error))),
    }
    places
}
