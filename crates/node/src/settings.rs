//! Keeps this node's [declaration](state::settings) in the Value Store, and reads those of all members.

use std::{sync::Arc, time::Duration};

use consensus::Rest;
use state::{
    Fault,
    command::Command,
    settings::{Declarations, Declare},
};
use tokio::time::sleep;

use crate::{cluster::Cluster, migration, stepper::submit};

/// The pause between two checks. A late command of the node's former process may replace the declaration.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs until the task is aborted.
pub(crate) async fn declare(cluster: Arc<Cluster>) {
    migration::await_base_level(&cluster.values).await;
    let mut timer = cluster.timer(PAUSE);
    loop {
        let declared = cluster.values.local().declarations().unwrap_or_default();
        if declared.of(cluster.node) == Some(&cluster.declaration) {
            timer.wait(Rest::UntilEvent).await;
        } else {
            drop(submit(&cluster.values, Command::Declare(command(&cluster, &declared).into())).await);
            sleep(PAUSE).await;
        }
    }
}

/// The declarations of the members, with this node's present one.
pub(crate) fn of_members(cluster: &Cluster) -> Result<Declarations, Fault> {
    let declared = cluster.values.local().declarations()?;
    let own = command(cluster, &declared);
    Ok(declared.with(own))
}

/// Whether a member may have settings that the cluster will soon know.
pub(crate) fn is_any_undeclared(cluster: &Cluster) -> Result<bool, Fault> {
    let declared = of_members(cluster)?;
    Ok(cluster.member_nodes().iter().any(|node| declared.of(*node).is_none()))
}

fn command(cluster: &Cluster, declared: &Declarations) -> Declare {
    let members = cluster.member_nodes();
    let gone = declared.0.iter().map(|(node, _)| *node).filter(|node| !members.contains(node)).collect();
    Declare { node: cluster.node, declaration: cluster.declaration.clone(), gone }
}
