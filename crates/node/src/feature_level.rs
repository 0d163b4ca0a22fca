//! Raises the feature level once every member knows what came with it (`state/src/apply/level.rs`).
//!
//! During an upgrade, nodes of two releases run together. What the older one does not know is refused until then, with the
//! name of the node that is in the way.
//!
//! Until then a node may also go back to the older release. So before the leader raises the level, every member *pins* it:
//! it gives its data directory a format that the older release refuses.

use std::{sync::Arc, time::Duration};

use consensus::{Member, OnFollower};
use futures_util::future::join_all;
use peer::message::{Ask, Told};
use state::{
    applied::{FEATURE_LEVEL, FEATURE_LEVEL_ACCESS, FEATURE_LEVEL_FIRST},
    command::{Command, RaiseLevel},
};
use tokio::time::{Instant, sleep};

use crate::{
    cluster::{Cluster, is_of_earlier_release},
    data_dir::format::Format,
    timing::{LOOK, RENEWAL_WAIT_MAX, STEP_WAIT_MAX},
};

/// How often the members are asked while one of them does not know the level.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs until the level is raised.
pub(crate) async fn raise(cluster: Arc<Cluster>, format: Arc<Format>) {
    while current(&cluster) < FEATURE_LEVEL {
        let is_leader = cluster.values.status().is_leader;
        let is_blocked = is_leader && try_raise(&cluster, &format).await.is_err();
        sleep(if is_blocked { PAUSE } else { LOOK }).await;
    }
    // A node that joined later was not asked.
    while pin(&format, FEATURE_LEVEL).is_err() {
        sleep(PAUSE).await;
    }
}

/// The level that the log has reached.
pub(crate) fn current(cluster: &Cluster) -> u32 {
    cluster.values.local().applied().map_or(FEATURE_LEVEL_FIRST, |applied| applied.feature_level)
}

/// Raises the level as far as every member knows it.
///
/// # Errors
/// Who does not know that of this release, in a sentence.
async fn try_raise(cluster: &Cluster, format: &Format) -> Result<(), String> {
    let Ok(applied) = cluster.values.local().applied() else { return Ok(()) };
    let Some(membership) = applied.membership else { return Ok(()) };
    let mut known_by_all = Ok(());
    for level in (applied.feature_level + 1..=FEATURE_LEVEL).rev() {
        match find_laggard(cluster, level).await {
            Ok(()) => {
                pin_everywhere(cluster, format, level).await?;
                let raise = RaiseLevel { level, membership: membership.position };
                // Where it is refused, the members have changed: the next look asks them anew.
                let until = Instant::now() + STEP_WAIT_MAX;
                drop(cluster.values.submit_as(Command::RaiseLevel(raise), until, OnFollower::Refuse).await);
                break;
            }
            Err(laggard) => known_by_all = Err(laggard),
        }
    }
    known_by_all
}

/// Sees to it that no release without the level opens this node's data directory.
pub(super) fn pin(format: &Format, level: u32) -> Result<(), String> {
    if level > FEATURE_LEVEL {
        return Err(format!("this program does not know feature level {level}"));
    }
    format.raise(level).map_err(|error| format!("{error:#}"))
}

async fn pin_everywhere(cluster: &Cluster, format: &Format, level: u32) -> Result<(), String> {
    // Releases with an earlier level pin it when they open the directory.
    if level < FEATURE_LEVEL_ACCESS {
        return Ok(());
    }
    for member in cluster.values.members().members.iter().filter(|member| member.id.node != cluster.node) {
        let told = cluster.peers.ask(&cluster.address_of(member), &Ask::PinLevel(level), STEP_WAIT_MAX).await;
        if !matches!(told, Ok(Told::Done)) {
            return Err(format!("Node {} has not pinned the level: {told:?}", member.id.node));
        }
    }
    pin(format, level)
}

/// Looks for a member that may not know the level.
///
/// # Errors
/// The first one, in a sentence.
pub(crate) async fn find_laggard(cluster: &Cluster, level: u32) -> Result<(), String> {
    let members = cluster.values.members().members;
    let others = members.iter().filter(|member| member.id.node != cluster.node);
    join_all(others.map(|member| check_level(cluster, member, level))).await.into_iter().collect()
}

async fn check_level(cluster: &Cluster, member: &Member, level: u32) -> Result<(), String> {
    let (node, address) = (member.id.node, cluster.address_of(member));
    match knows_level(cluster, &address, level).await {
        Some(true) => Ok(()),
        Some(false) => Err(format!("Node {node} at {address} runs an earlier release, which does not know this")),
        None => Err(format!("Node {node} at {address} does not answer, and may run an earlier release")),
    }
}

/// Whether the node at the address knows the level; none when it does not say.
pub(super) async fn knows_level(cluster: &Cluster, address: &str, level: u32) -> Option<bool> {
    match cluster.peers.ask(address, &Ask::FeatureLevel, RENEWAL_WAIT_MAX).await {
        Ok(Told::FeatureLevel(known)) => Some(known >= level),
        Err(error) if is_of_earlier_release(&error) => Some(false),
        Ok(_) | Err(_) => None,
    }
}
