//! How a node finds its cluster, and asks to be taken in.

use std::{convert::Infallible, sync::Arc};

use consensus::Group;
use peer::{
    Peers,
    message::{Ask, Condemned, Identity, Newcomer, Told},
};
use storage::disk::DiskEngine;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::{peer_service::PeerService, timing};

/// The answer to a request to join: the node is taken in, or it is not this time, with the reason. Or it must end.
type Asked = Result<Result<(), String>, Condemned>;

/// Asks to be taken in until the node is a member at its present address. From then on it asks whenever it has had no
/// leader for long.
///
/// # Errors
/// The reason why the node must end, when it is told that it must.
pub async fn join(
    peer_service: Arc<PeerService>,
    values: Group<DiskEngine>,
    peers: Vec<String>,
) -> Result<Infallible, Condemned> {
    let own = Newcomer { node: values.member().node, address: peer_service.address().to_owned() };
    let is_known = || {
        let members = values.members().members;
        members.iter().any(|member| member.id == values.member() && member.peer.address == own.address)
    };
    let mut patience = Instant::now();
    loop {
        // A membership that is not committed may be lost again, and the node's new address with it.
        while !is_known() {
            let asked = ask_all(&peer_service, &peers, &own).await?;
            let is_alone = peers.is_empty() && values.members().members.len() <= 1;
            if Instant::now() >= patience && !is_alone {
                patience = Instant::now() + timing::PATIENCE;
                tracing::info!(reason = asked.err(), "the node asks to be taken into the cluster");
            }
            sleep(timing::JOIN_PAUSE).await;
        }
        // A node that was removed, or whose address another node has taken, hears no more of its cluster. Only by
        // asking does it learn that, or is heard again.
        patience = Instant::now() + timing::PATIENCE;
        while is_known() {
            sleep(timing::REJOIN_PAUSE).await;
            if peer_service.heard_leader().is_some() {
                patience = Instant::now() + timing::PATIENCE;
                continue;
            }
            let asked = ask_all(&peer_service, &peers, &own).await?;
            if Instant::now() >= patience {
                patience = Instant::now() + timing::PATIENCE;
                tracing::warn!(reason = asked.err(), "no leader is known to this node");
            }
        }
    }
}

/// Asks one peer after another to take the node in. Answers the last one's reason when none does.
async fn ask_all(peer_service: &PeerService, peers: &[String], own: &Newcomer) -> Asked {
    // A leader asks itself: it may be alone, with a new address. And when all the configured peers have moved, the
    // group may still know the leader.
    if peer_service.values.status().leader.is_some() {
        match peer_service.ask_leader(Ask::Join(own.clone()), timing::STEP_WAIT_MAX).await {
            Told::Done => return Ok(Ok(())),
            Told::Condemned(why) => return Err(why),
            Told::Refused(reason) => return Ok(Err(reason)),
            _ => {} // it leads no more: the others may know who does
        }
    }
    let mut said = "no peer answers".to_owned();
    for address in peers.iter().filter(|address| **address != own.address) {
        match ask_to_join(peer_service, address, own).await {
            Ok(Err(reason)) => said = reason,
            settled => return settled,
        }
    }
    Ok(Err(said))
}

async fn ask_to_join(peer_service: &PeerService, address: &str, own: &Newcomer) -> Asked {
    let ask = Ask::Join(own.clone());
    let not_now = |reason| Ok(Err(reason));
    let mut at = address.to_owned();
    // The first one may name the leader.
    for _ in 0..2 {
        match peer_service.peers().ask(&at, &ask, timing::STEP_WAIT_MAX).await {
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

/// The cluster of the first node that answers at one of these addresses. Asks again and again until one does.
/// With `may_found`, none when all of them answer that they have no cluster.
pub async fn find_cluster(peers: &Peers, join: &[String], may_found: bool) -> Option<Uuid> {
    let mut patience = Instant::now();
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
        if Instant::now() >= patience {
            patience = Instant::now() + timing::PATIENCE;
            tracing::info!(?reasons, "no node of a cluster answers yet; this one waits");
        }
        sleep(timing::JOIN_PAUSE).await;
    }
}
