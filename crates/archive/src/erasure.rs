//! Names what may keep a deleted tenant at the destination after retention has deleted the cluster's own old files.

use std::collections::BTreeSet;

use backup::names::{Names, START};

use crate::{Versioning, cause, keeper::Keeper};

/// Each place completes the words "that date does not hold for".
pub(crate) async fn outlasting(keeper: &Keeper) -> Vec<String> {
    let (destination, own) = (&keeper.settings.destination, keeper.backups.cluster_id.to_string());
    let versions = match destination.versioning().await {
        Versioning::Versioned => Some("the bucket's noncurrent versions. Expire them with a lifecycle rule"),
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
