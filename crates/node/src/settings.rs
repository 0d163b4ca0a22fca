//! Keeps this node's [declaration](state::settings) in the Value Store, and reads those of all members.

use std::{sync::Arc, time::Duration};

use consensus::Rest;
use state::{
    Fault,
    command::Command,
    feature::Feature,
    settings::{Declarations, Declare},
};
use tokio::time::sleep;

use crate::{cluster::Cluster, feature_level, stepper::submit, timing::POLL_INTERVAL};

/// The pause between two checks. A late command of the node's former process may replace the declaration.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs until the task is aborted.
pub(crate) async fn declare(cluster: Arc<Cluster>) {
    let (mut timer, mut slow_timer) = (cluster.timer(POLL_INTERVAL), cluster.timer(PAUSE));
    loop {
        let declared = cluster.values.local().declarations().unwrap_or_default();
        let is_declared = declared.of(cluster.node) == Some(&cluster.declaration);
        if !is_declared && Feature::Declarations.is_in(feature_level::current(&cluster)) {
            drop(submit(&cluster.values, Command::Declare(command(&cluster, &declared).into())).await);
            sleep(PAUSE).await;
        } else if is_declared {
            slow_timer.wait(Rest::UntilEvent).await;
        } else {
            timer.wait(Rest::UntilEvent).await;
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
    Ok(Feature::Declarations.is_in(feature_level::current(cluster))
        && cluster.member_nodes().iter().any(|node| declared.of(*node).is_none()))
}

fn command(cluster: &Cluster, declared: &Declarations) -> Declare {
    let members = cluster.member_nodes();
    let gone = declared.0.iter().map(|(node, _)| *node).filter(|node| !members.contains(node)).collect();
    Declare { node: cluster.node, declaration: cluster.declaration.clone(), gone }
}
