//! The receiving side of the handshake: decides whether to accept a process that introduces itself.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use consensus::env;
use parking_lot::Mutex;
use peer::{
    fence::AcceptedProcess,
    message::{Ask, Condemned, Greeting, Hello, Told, Verdict},
};
use state::ids::NodeId;
use tokio::time::sleep;

use crate::{
    cluster::Cluster,
    data_dir::starts,
    lease::leadership::Leadership,
    timing::{POLL_INTERVAL, RENEWAL_WAIT_MAX},
};

/// How long a node's registered address must be silent before the node counts as moved. It is longer than a restart
/// takes.
const SILENCE_MIN: Duration = Duration::from_secs(5);
/// Replaces [`SILENCE_MIN`] while there is no leader. The original may be healthy on the majority side of a network
/// partition, so the wait is longer than most partitions.
const LEADERLESS_SILENCE_MIN: Duration = Duration::from_secs(15);
/// The timeout for asking the process at an address for its identity or status.
const PROBE_WAIT_MAX: Duration = Duration::from_secs(1);

/// How many consecutive checks must find a log too short before its process is refused.
const LOG_CHECKS: u32 = 3;

/// Who answers at the registered address of the caller's node.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Occupant {
    /// The node has no registered address.
    None,
    /// The caller.
    Caller,
    /// Another process of the node.
    Another(String),
    /// Nothing answers there, or a different node does.
    Silent(String),
}

/// The results of probing a caller.
#[derive(Clone, Debug)]
struct Findings {
    occupant: Occupant,
    /// The caller answers at the address that it advertises.
    is_reached: bool,
    /// The registered address has been silent long enough for the node to count as moved.
    has_moved: bool,
}

fn judge(findings: Findings) -> Verdict {
    match findings.occupant {
        Occupant::Another(address) => Verdict::Condemned(Condemned::Copied { address }),
        Occupant::None | Occupant::Caller => Verdict::Accepted,
        Occupant::Silent(_) if !findings.is_reached => {
            Verdict::NotYet("it is not reached at the address that it names".to_owned())
        }
        Occupant::Silent(former) if !findings.has_moved => {
            Verdict::NotYet(format!("its address was {former}; it waits until nobody has answered there for a while"))
        }
        Occupant::Silent(_) => Verdict::Accepted,
    }
}

/// Tracks how long the registered address of each node has been unresponsive.
#[derive(Debug, Default)]
struct SilenceTimers {
    /// For each node: the process that asks to be accepted, and when the silence was first observed for that process.
    started: Mutex<BTreeMap<NodeId, (u64, Duration)>>,
}

impl SilenceTimers {
    /// Records the result of a probe and returns the duration of the silence. A reply or a new process resets it.
    fn observe(&self, hello: &Hello, is_silent: bool, now: Duration) -> Duration {
        let mut started = self.started.lock();
        if !is_silent {
            started.remove(&hello.node);
            return Duration::ZERO;
        }
        let (process, since) = started.entry(hello.node).or_insert((hello.process, now));
        if *process != hello.process {
            (*process, *since) = (hello.process, now);
        }
        now.saturating_sub(*since)
    }
}

/// Answers the handshakes of other processes.
pub(crate) struct Handshakes {
    cluster: Arc<Cluster>,
    leadership: Leadership,
    /// The directory in which the accepted processes are saved.
    data_dir: PathBuf,
    /// Serializes acceptances, so that one of two processes with equal claims is first.
    accepting: Arc<tokio::sync::Mutex<()>>,
    silence: SilenceTimers,
}

impl Handshakes {
    pub(crate) fn new(cluster: Arc<Cluster>, leadership: Leadership, data_dir: PathBuf) -> Self {
        Self { cluster, leadership, data_dir, accepting: Arc::default(), silence: SilenceTimers::default() }
    }

    /// Answers a process that introduces itself.
    pub(crate) async fn greet(&self, hello: Hello) -> Told {
        let (node, address) = (hello.node, hello.address.clone());
        let verdict = if node == self.cluster.node { self.judge_own_id(&hello) } else { self.judge_peer(hello).await };
        if verdict == Verdict::Accepted && node != self.cluster.node {
            // Handshakes are mutual, so this process must introduce itself to the caller too.
            self.cluster.fence.hear_of(node, address);
        }
        let accepted = self.cluster.fence.all_accepted();
        let addresses = accepted.into_iter().map(|(node, process)| (node, process.address)).collect();
        Told::Handshake(Greeting { node: self.cluster.node, verdict, addresses })
    }

    /// Judges a caller with this node's own id. It is either this process, reached under another address, or a copy.
    fn judge_own_id(&self, hello: &Hello) -> Verdict {
        if hello.process == self.cluster.process {
            Verdict::Accepted
        } else if self.is_at_registered_address() {
            Verdict::Condemned(Condemned::Copied { address: self.cluster.address.clone() })
        } else {
            Verdict::NotYet("another process of this node runs, and it is open which of the two is the copy".to_owned())
        }
    }

    async fn judge_peer(&self, hello: Hello) -> Verdict {
        match self.cluster.fence.accepted(hello.node) {
            Some(known) if known.id == hello.process && known.address == hello.address => return Verdict::Accepted,
            Some(known) if !hello.starts.include(known.start) => return Verdict::Condemned(Condemned::StayedBehind),
            _ => {}
        }
        let (occupant, is_reached) =
            tokio::join!(self.probe_registered_address(&hello), self.is_at(&hello.address, &hello));
        let is_silent = matches!(occupant, Occupant::Silent(_));
        let silence = self.silence.observe(&hello, is_silent, self.cluster.now());
        let has_moved = is_silent && is_reached && self.silence_min(&hello).await.is_some_and(|least| silence >= least);
        let verdict = judge(Findings { occupant, is_reached, has_moved });
        if verdict != Verdict::Accepted {
            return verdict;
        }
        match self.judge_log(&hello).await {
            Some(verdict) => verdict,
            None => self.accept(hello).await,
        }
    }

    /// How long the registered address must be silent before this node accepts the caller at a new address. Returns
    /// `None` if another node is the leader and decides that.
    async fn silence_min(&self, hello: &Hello) -> Option<Duration> {
        if self
            .cluster
            .live_leader()
            .is_some_and(|leader| leader.node != self.cluster.node && leader.node != hello.node)
        {
            None
        } else if self.cluster.values.status().is_leader && self.leadership.confirm(RENEWAL_WAIT_MAX).await.is_some() {
            Some(SILENCE_MIN)
        } else if self.is_at_registered_address() {
            Some(LEADERLESS_SILENCE_MIN)
        } else {
            Some(Duration::ZERO)
        }
    }

    /// On the leader, checks that the caller's log has every entry that its node has acknowledged. A shorter log is an
    /// old copy or has lost writes. Returns `None` if there is no objection.
    async fn judge_log(&self, hello: &Hello) -> Option<Verdict> {
        let members = self.cluster.values.members().members;
        let matched = members.iter().find(|member| member.id.node == hello.node)?.matched_index?;
        if !self.cluster.values.status().is_leader || hello.last_index >= matched {
            return None;
        }
        // The index in the handshake may be stale, so ask the caller for its current one.
        for _ in 0..LOG_CHECKS {
            sleep(POLL_INTERVAL).await;
            match self.cluster.peers.ask(&hello.address, &Ask::Status, PROBE_WAIT_MAX).await {
                Ok(Told::Status(status)) if status.node == hello.node && status.values.last_index < matched => {}
                Ok(Told::Status(status)) if status.node == hello.node => return None,
                _ => return Some(Verdict::NotYet("it does not say how far its log goes".to_owned())),
            }
        }
        // A newer leader may have truncated uncommitted entries, which is legitimate. This node then fails to confirm
        // its leadership.
        Some(match self.leadership.confirm(RENEWAL_WAIT_MAX).await {
            Some(_) => Verdict::Condemned(Condemned::LogWentBack),
            None => Verdict::NotYet("its log lacks what it had acknowledged, and no majority answers".to_owned()),
        })
    }

    async fn probe_registered_address(&self, hello: &Hello) -> Occupant {
        let members = self.cluster.values.members().members;
        let member = members.into_iter().find(|member| member.id.node == hello.node);
        // A node that ran without peers has an empty address.
        let Some(address) = member.map(|member| member.peer.address).filter(|address| !address.is_empty()) else {
            return Occupant::None;
        };
        match self.who_is_at(&address).await {
            Some((node, process)) if node == hello.node => {
                if process == hello.process {
                    Occupant::Caller
                } else {
                    Occupant::Another(address)
                }
            }
            _ => Occupant::Silent(address),
        }
    }

    async fn is_at(&self, address: &str, hello: &Hello) -> bool {
        self.who_is_at(address).await == Some((hello.node, hello.process))
    }

    /// The ids of the node and the process at an address.
    async fn who_is_at(&self, address: &str) -> Option<(NodeId, u64)> {
        match self.cluster.peers.ask(address, &Ask::Process, PROBE_WAIT_MAX).await {
            Ok(Told::Process { node, process }) => Some((node, process)),
            _ => None,
        }
    }

    /// Whether this node runs at its registered address. Also true if it is not a member yet.
    fn is_at_registered_address(&self) -> bool {
        let members = self.cluster.values.members().members;
        members
            .iter()
            .find(|member| member.id.node == self.cluster.node)
            .is_none_or(|own| own.peer.address == self.cluster.address)
    }

    async fn accept(&self, hello: Hello) -> Verdict {
        let fence = &self.cluster.fence;
        let one_at_a_time = self.accepting.clone().lock_owned().await;
        if fence.accepted(hello.node).is_some_and(|known| !hello.starts.include(known.start)) {
            return Verdict::Condemned(Condemned::StayedBehind);
        }
        let process = AcceptedProcess { id: hello.process, start: hello.starts.newest(), address: hello.address };
        let (fence, dir) = (fence.clone(), self.data_dir.clone());
        // This closure runs to completion even if the request is cancelled.
        let accept = move || {
            let _until_done = one_at_a_time;
            let mut accepted = fence.all_accepted();
            accepted.insert(hello.node, process.clone());
            if let Err(error) = starts::write_accepted(&dir, &accepted) {
                // A full disk must not stop the cluster. If this node forgets the process, the others still know it.
                tracing::warn!(error = format!("{error:#}"), "the accepted process of a peer cannot be noted");
            }
            fence.accept(hello.node, process);
        };
        env::blocking(&*self.cluster.env, accept).await;
        Verdict::Accepted
    }
}

#[cfg(test)]
mod tests {
    use peer::starts::Starts;

    use super::*;

    fn judged(occupant: &Occupant, is_reached: bool, has_moved: bool) -> &'static str {
        match judge(Findings { occupant: occupant.clone(), is_reached, has_moved }) {
            Verdict::Accepted => "accepted",
            Verdict::NotYet(_) => "not yet",
            Verdict::Condemned(_) => "condemned",
        }
    }

    #[test]
    fn an_original_is_told_from_its_copy() {
        let at = || "db1:8082".to_owned();
        for (occupant, is_reached, has_moved, expected) in [
            (Occupant::None, false, false, "accepted"),
            (Occupant::Caller, true, false, "accepted"),
            (Occupant::Another(at()), true, true, "condemned"),
            (Occupant::Silent(at()), true, false, "not yet"),
            (Occupant::Silent(at()), false, true, "not yet"),
            (Occupant::Silent(at()), true, true, "accepted"),
        ] {
            assert_eq!(judged(&occupant, is_reached, has_moved), expected, "{occupant:?} {is_reached} {has_moved}");
        }
    }

    #[test]
    fn the_silence_of_a_former_address_begins_anew_with_each_answer() {
        let timers = SilenceTimers::default();
        let hello = |process| Hello {
            node: NodeId(2),
            process,
            starts: Starts::default(),
            address: "db4:8082".to_owned(),
            last_index: 1,
        };
        let second = Duration::from_secs(1);
        let silence = |process, is_silent, at| timers.observe(&hello(process), is_silent, second * at);
        assert_eq!(silence(7, true, 1), Duration::ZERO);
        assert_eq!(silence(7, true, 7), second * 6);
        assert_eq!(silence(8, true, 8), Duration::ZERO, "another process begins anew");
        assert_eq!(silence(8, true, 9), second);
        assert_eq!(silence(8, false, 10), Duration::ZERO);
        assert_eq!(silence(8, true, 11), Duration::ZERO, "it has answered meanwhile");
    }
}
