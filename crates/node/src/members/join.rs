//! How a node finds its cluster and asks to join it.

use std::{
    convert::Infallible,
    sync::{Arc, atomic::Ordering},
};

use consensus::Rest;
use peer::{
    Peers,
    message::{Ask, Condemned, Identity, Newcomer, Told},
};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::{
    cluster::{Cluster, Dispatch},
    timing,
};

/// The result of a join request. The inner error is a reason to try again. The outer error means that the node must
/// shut down.
type JoinResult = Result<Result<(), String>, Condemned>;

/// Asks to join until the node is a member at its current address. Afterwards, asks again whenever the node has had no
/// leader for a while.
///
/// # Errors
/// Returns only when the cluster tells the node to shut down, with the reason.
pub(crate) async fn join(
    cluster: Arc<Cluster>,
    dispatch: Arc<dyn Dispatch>,
    peers: Vec<String>,
) -> Result<Infallible, Condemned> {
    let values = &cluster.values;
    let own = Newcomer { node: values.member().node, address: cluster.address.clone() };
    let is_known = || {
        let members = values.members().members;
        members.iter().any(|member| member.id == values.member() && member.peer.address == own.address)
    };
    let (mut timer, mut next_log_at) = (cluster.timer(timing::REJOIN_PAUSE), Instant::now());
    loop {
        // This loop may run again: an uncommitted membership can be lost, and the node's new address with it.
        while !is_known() {
            let asked = ask_all(&cluster, &*dispatch, &peers, &own).await?;
            let is_alone = peers.is_empty() && cluster.values.members().members.len() <= 1;
            if Instant::now() >= next_log_at && !is_alone {
                next_log_at = Instant::now() + timing::WAIT_LOG_INTERVAL;
                tracing::info!(reason = asked.err(), "the node asks to be taken into the cluster");
            }
            sleep(timing::JOIN_PAUSE).await;
        }
        // The cluster stops contacting a node that was removed, or whose address another node has taken. The node must
        // ask in order to learn that, or to be contacted again.
        next_log_at = Instant::now() + timing::WAIT_LOG_INTERVAL;
        while is_known() {
            timer.wait(Rest::UntilEvent.only_if(values.is_solitary())).await;
            if cluster.live_leader().is_some() {
                next_log_at = Instant::now() + timing::WAIT_LOG_INTERVAL;
                continue;
            }
            let asked = ask_all(&cluster, &*dispatch, &peers, &own).await?;
            let is_alone = peers.is_empty() && cluster.values.members().members.len() <= 1;
            if Instant::now() >= next_log_at && !is_alone {
                next_log_at = Instant::now() + timing::WAIT_LOG_INTERVAL;
                tracing::warn!(reason = asked.err(), "no leader is known to this node");
            }
        }
    }
}

/// Sends the join request to one peer after another. If none accepts it, returns the last peer's reason.
async fn ask_all(cluster: &Cluster, dispatch: &dyn Dispatch, peers: &[String], own: &Newcomer) -> JoinResult {
    // Once a lone copy has registered its own address, it no longer believes its original.
    if cluster.may_be_copy.load(Ordering::Acquire) {
        return Ok(Err("it first looks for its original at its former address".to_owned()));
    }
    // Try the leader that Raft knows first. It may be this node, alone and with a new address. It may also be the only
    // reachable peer, if all configured addresses are out of date.
    if cluster.values.status().leader.is_some() {
        match cluster.ask_leader(dispatch, Ask::Join(own.clone()), timing::STEP_WAIT_MAX).await {
            Told::Done => return Ok(Ok(())),
            Told::Condemned(why) => return Err(why),
            Told::Refused(reason) => return Ok(Err(reason)),
            _ => {} // That node is no longer the leader. Ask the other peers.
        }
    }
    let mut said = "no peer answers".to_owned();
    // A founder often has no `join` list. It must still learn that it was removed while it was down.
    let members = cluster.values.members().members.into_iter().filter(|member| member.id.node != own.node);
    let peers =
        if peers.is_empty() { members.map(|member| cluster.address_of(&member)).collect() } else { peers.to_vec() };
    for address in peers.iter().filter(|address| **address != own.address) {
        match ask_to_join(cluster, address, own).await {
            Ok(Err(reason)) => said = reason,
            settled => return settled,
        }
    }
    Ok(Err(said))
}

async fn ask_to_join(cluster: &Cluster, address: &str, own: &Newcomer) -> JoinResult {
    let ask = Ask::Join(own.clone());
    let not_now = |reason| Ok(Err(reason));
    let mut at = address.to_owned();
    // Follow at most one redirect to the leader.
    for _ in 0..2 {
        match cluster.peers.ask(&at, &ask, timing::STEP_WAIT_MAX).await {
            Ok(Told::Done) => return Ok(Ok(())),
            Ok(Told::NotLeader(Some(leader))) => at = leader.address,
            Ok(Told::Condemned(why)) => return Err(why),
            Ok(Told::NotLeader(None)) => return not_now(format!("{at} knows no leader")),
            Ok(Told::Refused(reason)) => return not_now(format!("{at} refuses: {reason}")),
            Ok(_) => return not_now(format!("{at} does not know whether it is done")),
            Err(error) => return not_now(format!("{at}: {error}")),
        }
    }
    not_now("the leader has changed meanwhile".to_owned())
}

/// Asks the nodes at these addresses until one of them belongs to a cluster, and returns that cluster's id. With
/// `may_found`, returns `None` once all of them have replied that they have no cluster.
pub async fn find_cluster(peers: &Peers, join: &[String], may_found: bool) -> Option<Uuid> {
    let mut next_log_at = Instant::now();
    loop {
        let (mut reasons, mut have_all_answered) = (Vec::new(), true);
        for address in join {
            match peers.ask(address, &Ask::Identify, timing::STEP_WAIT_MAX).await {
                Ok(Told::Identity(Identity { cluster_id: Some(cluster_id), .. })) => return Some(cluster_id),
                Ok(_) => reasons.push(format!("{address} belongs to no cluster yet")),
                Err(error) => {
                    have_all_answered = false;
                    reasons.push(format!("{address}: {error}"));
                }
            }
        }
        if may_found && have_all_answered {
            return None;
        }
        if Instant::now() >= next_log_at {
            next_log_at = Instant::now() + timing::WAIT_LOG_INTERVAL;
            tracing::info!(?reasons, "no node of a cluster answers yet; this one waits");
        }
        sleep(timing::JOIN_PAUSE).await;
    }
}
