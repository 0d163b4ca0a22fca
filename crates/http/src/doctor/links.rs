//! Measures the round trip to each member, and compares their clocks.

use std::time::Duration;

use api::{findings::Finding, operating::Attention};
use consensus::transport::wire::WireError;
use futures_util::future::join_all;
use peer::{
    head::OTHER_CLUSTER,
    message::{Opaque, Told},
};
use service::{Service, activity::Question};
use state::ids::NodeId;
use tokio::time::Instant;

/// The time for all probes of one node. The quickest counts, because load only adds to a trip.
const WAIT_MAX: Duration = Duration::from_secs(1);
const PROBES_MAX: usize = 5;
/// Beyond this, it matters which node leads.
const NEAR: Duration = Duration::from_millis(20);
const FAR: Duration = Duration::from_millis(100);
const CLOCK_ERROR_MS_MAX: u64 = 2_000;

pub(super) enum Link {
    /// The round trip, and by how many milliseconds the node's clock is ahead of this one's.
    Measured(Duration, i64),
    /// A node of the cluster with this id answers at the member's address.
    Foreign(String),
    Silent,
}

pub(super) async fn measure(service: &Service) -> Vec<(NodeId, String, Link)> {
    join_all(service.values().members().members.iter().map(async |member| {
        let address = service.peer_service().address_of(member);
        let link = if member.id == service.values().member() {
            Link::Measured(Duration::ZERO, 0)
        } else {
            probe(service, &address).await
        };
        (member.id.node, address, link)
    }))
    .await
}

async fn probe(service: &Service, address: &str) -> Link {
    let (until, ask, mut probes) = (Instant::now() + WAIT_MAX, Question::Clock.to_ask(), Vec::new());
    while probes.len() < PROBES_MAX && probes.last().is_none_or(|(trip, _)| *trip > NEAR) {
        let (began, sent_ms) = (Instant::now(), service.env.unix_ms());
        match service.peer_service().peers().ask(address, &ask, until - began).await {
            Ok(Told::Report(Opaque(ref bytes))) if let Ok(unix_ms) = postcard::from_bytes::<u64>(bytes) => {
                probes.push((
                    began.elapsed(),
                    unix_ms.wrapping_sub(sent_ms.midpoint(service.env.unix_ms())).cast_signed(),
                ));
            }
            Err(WireError::Refused(ref reason)) if let Some((_, id)) = reason.split_once(OTHER_CLUSTER) => {
                return Link::Foreign(id.to_owned());
            }
            Ok(_) | Err(_) => break,
        }
    }
    probes.into_iter().min().map_or(Link::Silent, |(trip, ahead_ms)| Link::Measured(trip, ahead_ms))
}

pub(super) fn judge(links: &[(NodeId, String, Link)], has_preferred_leader: bool) -> Vec<Attention> {
    let mut clocks = Vec::from_iter(
        links
            .iter()
            .filter_map(|(.., link)| if let Link::Measured(_, ahead_ms) = link { Some(*ahead_ms) } else { None }),
    );
    clocks.sort_unstable();
    let (usual_ms, mut found) = (clocks.get(clocks.len() / 2).copied().unwrap_or(0), Vec::new());
    for (node, address, link) in links {
        let mut add = |finding: Finding, text: String| {
            found.push(finding.saying(format!("Node {node} at {address} {text}.")).at(node))
        };
        match *link {
            Link::Measured(trip, ahead_ms) => {
                if trip > if has_preferred_leader { FAR } else { NEAR } {
                    add(Finding::LongRoundTrips, format!("is a round trip of {} ms away", trip.as_millis()));
                }
                if let error_ms @ CLOCK_ERROR_MS_MAX.. = ahead_ms.abs_diff(usual_ms) {
                    let direction = if ahead_ms > usual_ms { "ahead of" } else { "behind" };
                    add(
                        Finding::ClockWrong,
                        format!("has a clock that is {:.0} s {direction} the others", error_ms as f64 / 1e3),
                    );
                }
            }
            Link::Foreign(ref id) => {
                add(Finding::SecondCluster, format!("is gone, and the other cluster {id} answers at its address"))
            }
            Link::Silent => {}
        }
    }
    found
}
