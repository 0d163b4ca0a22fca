//! The side that is asked: decides whether to accept a process that introduces itself.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use consensus::env;
use peer::{
    fence::AcceptedProcess,
    message::{Ask, Condemned, Greeting, Hello, Told, Verdict},
};
use state::ids::NodeId;
use tokio::time::sleep;

use crate::{
    cluster::{Cluster, is_of_earlier_release},
    data_dir::starts,
    lease::leadership::Leadership,
    timing::{LOOK, RENEWAL_WAIT_MAX},
};

/// How long a node's former address must have been silent before the node counts as moved. A restart is shorter.
const SILENCE_MIN: Duration = Duration::from_secs(5);
/// The same without a leader. The node may run well and be cut off from this one, with a majority on its side. Most
/// such cuts are shorter.
const LEADERLESS_SILENCE_MIN: Duration = Duration::from_secs(15);
/// How long to wait for the process at an address to say who it is.
const LOOK_WAIT_MAX: Duration = Duration::from_secs(1);

/// How often a log must be found to lack something.
const LOG_LOOKS: u32 = 3;

/// Who answers where the membership has a node.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Home {
    /// The node is no member.
    None,
    /// The caller.
    Caller,
    /// Another process of the node.
    Another(String),
    /// Nobody, or another node.
    Silent(String),
}

/// What is known of a caller.
#[derive(Clone, Debug)]
struct Findings {
    home: Home,
    /// The caller answers where it says that it is reached.
    is_reached: bool,
    /// Its former address has been silent for long enough.
    has_moved: bool,
}

fn judge(findings: Findings) -> Verdict {
    match findings.home {
        Home::Another(address) => Verdict::Condemned(Condemned::Copied { address }),
        Home::None | Home::Caller => Verdict::Accepted,
        Home::Silent(_) if !findings.is_reached => {
            Verdict::NotYet("it is not reached at the address that it names".to_owned())
        }
        Home::Silent(former) if !findings.has_moved => {
            Verdict::NotYet(format!("its address was {former}; it waits until nobody has answered there for a while"))
        }
        Home::Silent(_) => Verdict::Accepted,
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
        let mut started = self.started.lock().unwrap_or_else(PoisonError::into_inner);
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
        let verdict =
            if node == self.cluster.node { self.judge_namesake(&hello) } else { self.judge_peer(hello).await };
        if verdict == Verdict::Accepted && node != self.cluster.node {
            // It has to know this process too.
            self.cluster.fence.hear_of(node, address);
        }
        let accepted = self.cluster.fence.all_accepted();
        let addresses = accepted.into_iter().map(|(node, process)| (node, process.address)).collect();
        Told::Handshake(Greeting { node: self.cluster.node, verdict, addresses })
    }

    /// A process of this very node: this one's own words by another way, or a copy.
    fn judge_namesake(&self, hello: &Hello) -> Verdict {
        if hello.process == self.cluster.process {
            Verdict::Accepted
        } else if self.is_at_home() {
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
        let (home, is_reached) = tokio::join!(self.look_at_home(&hello), self.is_at(&hello.address, &hello));
        let is_silent = matches!(home, Home::Silent(_));
        let silence = self.silence.observe(&hello, is_silent, self.cluster.now());
        let has_moved = is_silent && is_reached && self.silence_min(&hello).await.is_some_and(|least| silence >= least);
        let verdict = judge(Findings { home, is_reached, has_moved });
        if verdict != Verdict::Accepted {
            return verdict;
        }
        match self.judge_log(&hello).await {
            Some(verdict) => verdict,
            None => self.accept(hello).await,
        }
    }

    /// How long a node's former address must have been silent before this peer accepts the node elsewhere. None when
    /// another peer decides that.
    async fn silence_min(&self, hello: &Hello) -> Option<Duration> {
        if self
            .cluster
            .heard_leader()
            .is_some_and(|leader| leader.node != self.cluster.node && leader.node != hello.node)
        {
            None
        } else if self.cluster.values.status().is_leader && self.leadership.confirm(RENEWAL_WAIT_MAX).await.is_some() {
            Some(SILENCE_MIN)
        } else if self.is_at_home() {
            Some(LEADERLESS_SILENCE_MIN)
        } else {
            Some(Duration::ZERO)
        }
    }

    /// The verdict on the node's log, when there is one. A leader knows what a member has acknowledged, and a log that
    /// lacks it is an old copy or has lost something.
    async fn judge_log(&self, hello: &Hello) -> Option<Verdict> {
        let members = self.cluster.values.members().members;
        let matched = members.iter().find(|member| member.id.node == hello.node)?.matched_index?;
        if !self.cluster.values.status().is_leader || hello.last_index >= matched {
            return None;
        }
        // What the caller said may be old by now: its log must stay short.
        for _ in 0..LOG_LOOKS {
            sleep(LOOK).await;
            match self.cluster.peers.ask(&hello.address, &Ask::Status, LOOK_WAIT_MAX).await {
                Ok(Told::Status(status)) if status.node == hello.node && status.values.last_index < matched => {}
                Ok(Told::Status(status)) if status.node == hello.node => return None,
                _ => return Some(Verdict::NotYet("it does not say how far its log goes".to_owned())),
            }
        }
        // Another leader may have cut off what was never committed. Then no majority confirms this one any more.
        Some(match self.leadership.confirm(RENEWAL_WAIT_MAX).await {
            Some(_) => Verdict::Condemned(Condemned::LogWentBack),
            None => Verdict::NotYet("its log lacks what it had acknowledged, and no majority answers".to_owned()),
        })
    }

    async fn look_at_home(&self, hello: &Hello) -> Home {
        let members = self.cluster.values.members().members;
        let member = members.into_iter().find(|member| member.id.node == hello.node);
        // A node that served alone had no address.
        let Some(address) = member.map(|member| member.peer.address).filter(|address| !address.is_empty()) else {
            return Home::None;
        };
        match self.who_is_at(&address).await {
            Some((node, process)) if node == hello.node => {
                if process == Some(hello.process) {
                    Home::Caller
                } else {
                    Home::Another(address)
                }
            }
            _ => Home::Silent(address),
        }
    }

    async fn is_at(&self, address: &str, hello: &Hello) -> bool {
        self.who_is_at(address).await == Some((hello.node, Some(hello.process)))
    }

    /// The node at an address, and its process. Releases that do not know the question name no process.
    async fn who_is_at(&self, address: &str) -> Option<(NodeId, Option<u64>)> {
        match self.cluster.peers.ask(address, &Ask::Process, LOOK_WAIT_MAX).await {
            Ok(Told::Process { node, process }) => Some((node, Some(process))),
            Err(error) if is_of_earlier_release(&error) => {
                match self.cluster.peers.ask(address, &Ask::Identify, LOOK_WAIT_MAX).await {
                    Ok(Told::Identity(identity)) => Some((identity.node, None)),
                    _ => None,
                }
            }
            _ => None,
        }
    }

    /// Whether this node is where the membership has it, or is no member yet.
    fn is_at_home(&self) -> bool {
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
        // It is carried out to its end also when the caller has stopped waiting.
        let accept = move || {
            let _until_done = one_at_a_time;
            let mut accepted = fence.all_accepted();
            accepted.insert(hello.node, process.clone());
            if let Err(error) = starts::write_accepted(&dir, &accepted) {
                // On a full disk the cluster goes on. If this node forgets the process, the other nodes still know it.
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

    fn judged(home: &Home, is_reached: bool, has_moved: bool) -> &'static str {
        match judge(Findings { home: home.clone(), is_reached, has_moved }) {
            Verdict::Accepted => "accepted",
            Verdict::NotYet(_) => "not yet",
            Verdict::Condemned(_) => "condemned",
        }
    }

    #[test]
    fn an_original_is_told_from_its_copy() {
        let at = || "db1:8082".to_owned();
        for (home, is_reached, has_moved, expected) in [
            (Home::None, false, false, "accepted"),
            (Home::Caller, true, false, "accepted"),
            (Home::Another(at()), true, true, "condemned"),
            (Home::Silent(at()), true, false, "not yet"),
            (Home::Silent(at()), false, true, "not yet"),
            (Home::Silent(at()), true, true, "accepted"),
        ] {
            assert_eq!(judged(&home, is_reached, has_moved), expected, "{home:?} {is_reached} {has_moved}");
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
