//! The cluster's status and changes of its members, for operators.
//!
//! The status combines this node's view of the membership with what each member reports within a second. Membership
//! changes are forwarded to the leader.

use std::{collections::BTreeMap, time::Duration};

use api::{
    operating::{Certificate, ClusterStatus, LastBackup, NodeHealth},
    request, response,
};
use axum::response::Response;
use consensus::{Member, Members, types::MemberId};
use futures_util::future::join_all;
use peer::message::{Ask, Change, GroupStatus, Status, Told};
use state::ids::NodeId;
use timing::MEMBERSHIP_WAIT_MAX;
use tokio::time::Instant;

use crate::{
    App, KnownCall, doctor,
    error::Error,
    reports::{self, Health},
    response::json::json,
    timestamp,
};

/// How long to wait for each node's status.
const STATUS_WAIT_MAX: Duration = Duration::from_secs(1);

/// `GET /admin/cluster/status`.
pub(crate) async fn status(call: KnownCall<'_>) -> Result<Response, Error> {
    Ok(json(&Box::pin(collect(call.call.app)).await?))
}

/// The status, with its findings.
pub(super) async fn collect(app: &App) -> Result<ClusterStatus, Error> {
    let service = &app.service;
    let peer_service = service.peer_service();
    let own = peer_service.status();
    let members = service.values().members();
    let asked = join_all(members.members.iter().map(async |member| {
        let node = member.id.node;
        if node == own.node {
            return (node, Some(own.clone()));
        }
        let told = peer_service.peers().ask(&peer_service.address_of(member), &Ask::Status, STATUS_WAIT_MAX).await;
        match told {
            // Check the id: a node that lost its disk may have been replaced by a new node at the same address.
            Ok(Told::Status(status)) if status.node == node => (node, Some(*status)),
            Ok(_) | Err(_) => (node, None),
        }
    }));
    let (asked, outdated, health, checkups, endpoints, judge) = tokio::join!(
        asked,
        peer_service.outdated_nodes(STATUS_WAIT_MAX),
        reports::health(app),
        reports::checkups(app),
        reports::endpoints(app),
        doctor::examine(app)
    );
    let told: BTreeMap<NodeId, Option<Status>> = asked.into_iter().collect();
    let cache = service.cache();
    let cache_members = cache.as_ref().map(|cache| cache.group.members());
    let cache_leader = cache.as_ref().and_then(|cache| cache.group.status().leader);
    let says = |leader: Option<MemberId>| told.get(&leader?.node)?.as_ref();
    let values = Lead { leader: own.values.leader, says: says(own.values.leader).map(|status| &status.values) };
    let cached_by = Lead { leader: cache_leader, says: says(cache_leader).and_then(|status| status.cache.as_ref()) };
    let node = |member: &Member| {
        let status = told.get(&member.id.node).and_then(Option::as_ref);
        response::ClusterNode {
            node: member.id.node.to_string(),
            address: member.peer.address.clone(),
            reachable: status.is_some(),
            version: status.map(|status| status.version.clone()),
            values: describe(member, &values, 0, status.map(|status| &status.values)),
            cache: {
                let generation = cache.as_ref().map_or(0, |cache| cache.generation);
                let says = status.and_then(|status| status.cache.as_ref());
                cache_member(&cache_members, member.id.node, says.map(|says| says.member))
                    .map(|cached| describe(cached, &cached_by, generation, says))
            },
        }
    };
    let cluster = response::Cluster {
        node: own.node.to_string(),
        leader: own.values.leader.map(|leader| leader.node.to_string()),
        cache_leader: cache_leader.map(|leader| leader.node.to_string()),
        cache_generation: cache.as_ref().map_or(0, |cache| cache.generation),
        nodes: members.members.iter().map(node).collect(),
    };
    let last_backup = service.values().local().last_backup()?.map(|last| {
        let age_ms = service.env.unix_ms().saturating_sub(last.created_unix_ms);
        LastBackup::new(timestamp::format(last.created_unix_ms), age_ms, last.bytes, last.node.to_string())
    });
    let outdated = outdated.iter().map(ToString::to_string).collect();
    let mut status = ClusterStatus::new(cluster, outdated, app.backup_every_ms, last_backup);
    let timeline;
    (status.history, timeline) = super::history::status(app)?.unzip();
    (status.endpoints, status.feature_level) = (endpoints, service.peer_service().level());
    status.health = health.iter().cloned().map(describe_health).collect();
    for health in &mut status.health {
        if let Some(checkup) = checkups.iter().find(|it| it.node == health.node) {
            (health.memory, health.volume) = (checkup.memory.clone(), checkup.volume.clone());
        }
    }
    status.attention = judge(&status, &health, &checkups, timeline.as_ref())?;
    Ok(status)
}

fn describe_health(Health { node, is_ready, has_reload_failed, disk, certificates }: Health) -> NodeHealth {
    let certificate = |(listener, unix_s): (String, i64)| {
        Certificate::new(listener, timestamp::format(unix_s.max(0).unsigned_abs() * 1_000))
    };
    let ((free_bytes, size_bytes), certificates) = (disk.unzip(), certificates.into_iter().map(certificate).collect());
    NodeHealth::new(node.to_string(), is_ready, has_reload_failed, free_bytes, size_bytes, certificates)
}

/// Finds a node's member in the cache group. Each restart makes a new member, so the group may list several for one
/// node, or not yet the current one. `says` is the member that the node reports. If the node does not respond, its
/// newest voting member is used.
fn cache_member(members: &Option<Members>, node: NodeId, says: Option<MemberId>) -> Option<&Member> {
    let mut of_node = members.as_ref()?.members.iter().filter(|member| member.id.node == node);
    match says {
        Some(id) => of_node.find(|member| member.id == id),
        None => of_node.max_by_key(|member| (member.is_voter, member.id.incarnation)),
    }
}

/// A group's leader and its reported status. Only the leader knows the followers' replication progress.
struct Lead<'a> {
    leader: Option<MemberId>,
    says: Option<&'a GroupStatus>,
}

fn describe(member: &Member, lead: &Lead<'_>, generation: u64, says: Option<&GroupStatus>) -> response::ClusterMember {
    // An unreachable node is not shown as the leader, even if it is the last known one.
    let role = match (lead.leader == Some(member.id) && says.is_some(), member.is_voter) {
        (true, _) => response::Role::Leader,
        (false, true) => response::Role::Voter,
        (false, false) => response::Role::Learner,
    };
    let follower = lead.says.and_then(|says| {
        let of_member = says.followers.iter().find(|follower| follower.member == member.id)?;
        Some((says.last_index, of_member))
    });
    let millis = |age: Duration| u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
    response::ClusterMember {
        role,
        incarnation: member.id.incarnation,
        generation,
        term: says.map(|says| says.term),
        last_index: says.map(|says| says.last_index),
        applied_index: says.map(|says| says.applied_index),
        state_hash: says.and_then(|says| says.state_hash).map(|hash| hash.to_string()),
        lag: follower.and_then(|(last_index, follower)| Some(last_index.saturating_sub(follower.matched_index?))),
        last_contact_ms: follower
            .and_then(|(_, follower)| follower.last_contact)
            .filter(|_| role != response::Role::Leader)
            .map(millis),
    }
}

/// `POST /admin/cluster/add`.
pub(crate) async fn add(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let request::ClusterAdd { address } = call.call.json().await?;
    if !is_address(&address) {
        return Err(Error::invalid("Field `address` must be the node's peer address, as HOST:PORT"));
    }
    change(call, Change::Add { address }).await
}

/// Whether `address` has the form `host:port`. The name is not resolved.
fn is_address(address: &str) -> bool {
    let Some((host, port)) = address.rsplit_once(':') else { return false };
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
    (1..=255).contains(&host.len()) && host.bytes().all(is_name) && port.parse::<u16>().is_ok_and(|port| port > 0)
}

/// `POST /admin/cluster/remove`.
pub(crate) async fn remove(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let request::ClusterRemove { node } = call.call.json().await?;
    let node = parse(&node)?;
    change(call, Change::Remove { node }).await
}

/// `POST /admin/cluster/transfer`.
pub(crate) async fn transfer(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let request::ClusterTransfer { node } = call.call.json_or_default().await?;
    let node = node.as_deref().map(parse).transpose()?;
    change(call, Change::Transfer { node }).await
}

fn parse(node: &str) -> Result<NodeId, Error> {
    let id =
        u64::from_str_radix(node, 16).map_err(|_| Error::invalid("Field `node` must be a node id of 16 hex digits"))?;
    Ok(NodeId(id))
}

/// Asks the leader to make the change. If the change moves the leadership, asks the new leader.
async fn change(mut call: KnownCall<'_>, change: Change) -> Result<Response, Error> {
    if let Some(audit) = &mut call.call.audit {
        audit.note_cluster(&change);
    }
    call.renew_caller()?;
    let service = &call.call.app.service;
    let deadline = Instant::now() + MEMBERSHIP_WAIT_MAX;
    while Instant::now() < deadline {
        let wait = deadline.saturating_duration_since(Instant::now());
        match service.peer_service().ask_leader(Ask::Change(change.clone()), wait).await {
            Told::Done => return Ok(json(&response::Status { status: "ok".to_owned() })),
            Told::Refused(reason) => return Err(service::Error::ClusterChangeRefused(reason).into()),
            Told::NotLeader(_) => service.values().await_leader_change(deadline).await,
            _ => return Err(service::Error::OutcomeUnknown.into()),
        }
    }
    Err(service::Error::NoLeader.into())
}
