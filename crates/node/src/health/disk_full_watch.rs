//! The leader's task that acts on full disks. The rules are in `disk_full.rs`.

use std::sync::Arc;

use consensus::Rest;
use tokio::time::sleep;

use super::{HealthReports, disk_full::lacks_disk_space};
use crate::{
    cluster::Cluster,
    timing::{HAND_OVER_WAIT_MAX, POLL_INTERVAL},
};

/// Acts on full disks whenever this node leads the `values` group, until the task is aborted. It makes the group refuse
/// writes while no majority has free space, and transfers the leadership if this node is full and a majority is not.
pub(crate) async fn run(cluster: Arc<Cluster>, health: Arc<HealthReports>) {
    let values = &cluster.values;
    let full_nodes = || health.disks().full(cluster.now());
    let (mut timer, mut rest) = (cluster.timer(POLL_INTERVAL), Rest::Never);
    loop {
        timer.wait(rest).await;
        let leads = values.status().is_leader;
        values.note_majority(leads && lacks_disk_space(values.member(), &values.members().members, &full_nodes()));
        rest =
            if leads { Rest::Second.only_if(values.is_solitary() && !values.is_disk_full()) } else { Rest::UntilEvent };
        if !(values.is_disk_full() && leads) {
            continue;
        }
        let successor = health.disks().successor(values.member(), &values.members().members, cluster.now());
        let Some(successor) = successor else { continue };
        tracing::warn!(to = %successor, "this node's disk is full: handing the leadership over to one that has room");
        if let Err(error) = values.transfer(successor, HAND_OVER_WAIT_MAX).await {
            tracing::warn!(%error, "the leadership was not taken over");
            sleep(HAND_OVER_WAIT_MAX).await;
        }
    }
}
