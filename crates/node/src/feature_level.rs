//! Raises the cluster's feature level once every member supports it (`state/src/apply/level.rs`).
//!
//! During a rolling upgrade, nodes of two releases run together. Features that the older release lacks are refused
//! until the level is raised, with an error that names the node to upgrade.
//!
//! Until then a node can also be downgraded. So before the leader raises the level, every member *pins* it: the member
//! marks its data directory with a format version that the older release refuses to open. The setting `feature_level_max` of any member prevents both.
//!
//! The base level needs only a quorum, so that a dead node does not keep an old cluster from serving. A node that lacks that level
//! gets no handshake (`migration.rs`), and so never sees the entries.

use std::{sync::Arc, time::Duration};

use consensus::{Member, OnFollower, Rest};
use futures_util::future::join_all;
use peer::message::{Ask, Told};
use state::{
    command::{Command, RaiseLevel},
    feature::{BASE_LEVEL, FEATURE_LEVEL, FIRST_LEVEL},
    ids::NodeId,
};
use tokio::time::{Instant, sleep};

use crate::{
    cache_group::Cache,
    cluster::Cluster,
    data_dir::format::Format,
    migration,
    timing::{POLL_INTERVAL, RENEWAL_WAIT_MAX, STEP_WAIT_MAX},
};

/// The pause before another attempt, after a member did not support the level or could not pin it.
const PAUSE: Duration = Duration::from_secs(1);

/// Raises the cluster to this release's feature level, and pins it on this node. It passes the cluster's level on to
/// each generation of the Cache. Never returns.
pub(crate) async fn raise(cluster: Arc<Cluster>, format: Arc<Format>) {
    let mut timer = cluster.timer(PAUSE);
    while current(&cluster) < FEATURE_LEVEL {
        let is_leader = cluster.values.status().is_leader;
        let is_blocked = is_leader && try_raise(&cluster, &format).await.is_err();
        raise_cache(&cluster).await;
        if is_blocked { timer.wait(Rest::Never).await } else { sleep(POLL_INTERVAL).await }
    }
    // A node that joined after the level was raised has not been asked to pin it.
    while pin(&format, FEATURE_LEVEL).is_err() {
        sleep(PAUSE).await;
    }
    loop {
        timer.wait(Rest::UntilEvent.only_if(raise_cache(&cluster).await)).await;
    }
}

/// Raises the level of the Cache's state, if this node leads the Cache. A write that comes first does that itself. Returns false after a failure.
async fn raise_cache(cluster: &Cluster) -> bool {
    let leads = |cache: &Arc<Cache>| cache.group.status().is_leader && cluster.values.has_base_level();
    let Some(cache) = cluster.cache.load_full().filter(leads) else { return true };
    cache.raise_to(current(cluster), Instant::now() + STEP_WAIT_MAX).await.is_ok()
}

/// The cluster's feature level, as far as this node has applied the log.
pub(crate) fn current(cluster: &Cluster) -> u32 {
    cluster.values.local().applied().map_or(FIRST_LEVEL, |applied| applied.feature_level)
}

/// Raises the feature level to this release's, or else to the base level.
///
/// # Errors
/// A sentence that names a member which does not support this release's level or could not pin it.
async fn try_raise(cluster: &Cluster, format: &Format) -> Result<(), String> {
    let Ok(applied) = cluster.values.local().applied() else { return Ok(()) };
    let Some(membership) = applied.membership else { return Ok(()) };
    let pinned = pin_everywhere(cluster, format).await;
    let level = if pinned.is_ok() { FEATURE_LEVEL } else { BASE_LEVEL };
    if pinned.is_ok() || (applied.feature_level < level && !is_base_level_held(cluster).await) {
        // The command is refused if the membership has changed since the check. The next attempt checks again.
        let raise = Command::RaiseLevel(RaiseLevel { level, membership: membership.position });
        drop(cluster.values.submit_as(raise, Instant::now() + STEP_WAIT_MAX, OnFollower::Refuse).await);
    }
    pinned
}

/// Has the members that answer pin the base level. Returns whether one refuses: it runs 0.7.0, and holds a lower level.
async fn is_base_level_held(cluster: &Cluster) -> bool {
    let answers = cluster.ask_others(&Ask::PinLevel(BASE_LEVEL), RENEWAL_WAIT_MAX).await;
    answers.iter().any(|told| matches!(told, Told::Refused(_)))
}

/// Marks this node's data directory so that releases without this feature level refuse to open it.
pub(super) fn pin(format: &Format, level: u32) -> Result<(), String> {
    if level > FEATURE_LEVEL {
        return Err(format!("this program does not know feature level {level}"));
    }
    format.raise(level).map_err(|error| format!("{error:#}"))
}

async fn pin_everywhere(cluster: &Cluster, format: &Format) -> Result<(), String> {
    let level = FEATURE_LEVEL;
    find_laggard(cluster, level).await?;
    for member in cluster.values.members().members.iter().filter(|member| member.id.node != cluster.node) {
        let told = cluster.peers.ask(&cluster.address_of(member), &Ask::PinLevel(level), STEP_WAIT_MAX).await;
        if !matches!(told, Ok(Told::Done)) {
            return Err(format!("Node {} has not pinned the level: {told:?}", member.id.node));
        }
    }
    pin(format, level)
}

/// Asks every other member whether it supports the feature level.
///
/// # Errors
/// A sentence that names the first member that does not support the level or does not reply.
pub(crate) async fn find_laggard(cluster: &Cluster, level: u32) -> Result<(), String> {
    if level > cluster.level_max {
        return Err(held_by(cluster.node));
    }
    let members = cluster.values.members().members;
    let others = members.iter().filter(|member| member.id.node != cluster.node);
    join_all(others.map(|member| check_level(cluster, member, level))).await.into_iter().collect()
}

async fn check_level(cluster: &Cluster, member: &Member, level: u32) -> Result<(), String> {
    let (node, address) = (member.id.node, cluster.address_of(member));
    match knows_level(cluster, &address, level).await {
        Some(true) => match cluster.peers.ask(&address, &Ask::AllowedLevel, RENEWAL_WAIT_MAX).await {
            Ok(Told::FeatureLevel(allowed)) if allowed >= level => Ok(()),
            Ok(Told::FeatureLevel(_)) => Err(held_by(node)),
            Ok(_) | Err(_) => Err(format!("Node {node} at {address} does not answer, and may hold the feature level")),
        },
        Some(false) => Err(format!("Node {node} at {address} runs an earlier release, which does not know this")),
        None => Err(format!("Node {node} at {address} does not answer, and may run an earlier release")),
    }
}

pub(super) fn held_by(node: NodeId) -> String {
    format!("Node {node} holds the features of the earlier release, until `feature_level_max` is removed")
}

/// Whether the node at `address` supports the feature level. Returns `None` if it does not reply.
pub(super) async fn knows_level(cluster: &Cluster, address: &str, level: u32) -> Option<bool> {
    match cluster.peers.ask(address, &Ask::FeatureLevel, RENEWAL_WAIT_MAX).await {
        Ok(Told::FeatureLevel(known)) => Some(known >= level),
        told if migration::is_too_old(&told) => Some(false),
        Ok(_) | Err(_) => None,
    }
}
