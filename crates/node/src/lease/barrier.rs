//! The barrier: the leader delays the acknowledgement of a change until the change is in force on every node that holds
//! a lease (`lease.rs`, rules 3 and 4).

use std::time::Duration;

use futures_util::future::join_all;
use peer::message::{Ask, Told};
use tokio::time::{Instant, sleep};

use super::{NodeProcess, granted::Barrier, leadership::Leadership};
use crate::timing::POLL_INTERVAL;

/// Replies once everything that the leader has applied so far is in force on every node that may serve. Replies
/// `Told::Unknown` if that takes longer than `wait_max`, and `Told::NotLeader` if the leadership is lost or cannot be
/// confirmed.
pub(crate) async fn pass(leadership: &Leadership, wait_max: Duration) -> Told {
    let cluster = leadership.cluster();
    let until = Instant::now() + wait_max;
    let Some(confirmed) = leadership.confirm(wait_max).await else { return cluster.not_leader() };
    let (term, index) = (confirmed.term, confirmed.applied);
    let members = {
        let mut leases = leadership.leases();
        if !leases.enter(term, index, cluster.now()) {
            return cluster.not_leader();
        }
        leases.raise_floor(index);
        cluster.member_nodes()
    };
    loop {
        let now = cluster.now();
        let barrier = {
            let mut leases = leadership.leases();
            if !leases.enter(term, index, now) {
                return cluster.not_leader();
            }
            leases.barrier(index, &members, now)
        };
        match barrier {
            Barrier::Passed => return Told::InForce { index },
            _ if Instant::now() >= until => return Told::Unknown,
            // Poll, because the wait ends early once every member has asked for its lease.
            Barrier::TooEarly(at) => sleep(POLL_INTERVAL.min(at.saturating_sub(now))).await,
            Barrier::Waits(processes) => await_processes(leadership, &processes, index, now, until).await,
        }
    }
}

/// Asks the lagging processes to report when they have applied `index`. Returns when each request has been answered,
/// has failed or has timed out. A request times out when the process's lease expires, or at `until`.
async fn await_processes(
    leadership: &Leadership,
    processes: &[(NodeProcess, Duration)],
    index: u64,
    now: Duration,
    until: Instant,
) {
    let cluster = leadership.cluster();
    let members = cluster.values.members();
    join_all(processes.iter().map(async |(process, ends_at)| {
        let wait = ends_at.saturating_sub(now).min(until.saturating_duration_since(Instant::now()));
        let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        let answer = if process.node == cluster.node {
            Some(cluster.await_applied(index, wait).await)
        } else {
            let member = members.members.iter().find(|member| member.id.node == process.node);
            let ask = Ask::AwaitApplied { index, wait_ms };
            match member {
                Some(member) => cluster.peers.ask(&cluster.address_of(member), &ask, wait).await.ok(),
                None => None,
            }
        };
        let answered = match answer {
            Some(Told::Applied { process: id }) => Some(NodeProcess { node: process.node, id }),
            _ => None,
        };
        if let Some(answered) = answered {
            leadership.leases().applied(answered, index);
        }
        if answered != Some(*process) {
            // Pause to avoid a busy loop: a refusal returns at once, and a dead process never confirms.
            sleep(POLL_INTERVAL.min(wait)).await;
        }
    }))
    .await;
}
