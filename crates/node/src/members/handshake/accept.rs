//! The side that is asked: decides whether to accept a process that introduces itself.

use std::time::Duration;

use consensus::env;
use peer::{
    fence::AcceptedProcess,
    message::{Ask, Condemned, Greeting, Hello, Told, Verdict},
};
use state::ids::NodeId;
use tokio::time::sleep;

use super::{Handshakes, is_of_earlier_release};
use crate::{
    data_dir::starts,
    peer_service::PeerService,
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

impl PeerService {
    /// Answers a process that introduces itself.
    pub(crate) async fn greet(&self, hello: Hello) -> Told {
        let (node, address) = (hello.node, hello.address.clone());
        let verdict = if node == self.node { self.judge_namesake(&hello) } else { self.judge_peer(hello).await };
        if verdict == Verdict::Accepted && node != self.node {
            // It has to know this process too.
            self.handshakes.fence.hear_of(node, address);
        }
        let accepted = self.handshakes.fence.all_accepted();
        let addresses = accepted.into_iter().map(|(node, process)| (node, process.address)).collect();
        Told::Handshake(Greeting { node: self.node, verdict, addresses })
    }

    /// A process of this very node: this one's own words by another way, or a copy.
    fn judge_namesake(&self, hello: &Hello) -> Verdict {
        if hello.process == self.process {
            Verdict::Accepted
        } else if self.is_at_home() {
            Verdict::Condemned(Condemned::Copied { address: self.address().to_owned() })
        } else {
            Verdict::NotYet("another process of this node runs, and it is open which of the two is the copy".to_owned())
        }
    }

    async fn judge_peer(&self, hello: Hello) -> Verdict {
        match self.handshakes.fence.accepted(hello.node) {
            Some(known) if known.id == hello.process && known.address == hello.address => return Verdict::Accepted,
            Some(known) if !hello.starts.include(known.start) => return Verdict::Condemned(Condemned::StayedBehind),
            _ => {}
        }
        let (home, is_reached) = tokio::join!(self.look_at_home(&hello), self.is_at(&hello.address, &hello));
        let is_silent = matches!(home, Home::Silent(_));
        let silence = self.handshakes.silence(&hello, is_silent, self.now());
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
        if self.heard_leader().is_some_and(|leader| leader.node != self.node && leader.node != hello.node) {
            None
        } else if self.values.status().is_leader && self.leadership.confirm(RENEWAL_WAIT_MAX).await.is_some() {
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
        let members = self.values.members().members;
        let matched = members.iter().find(|member| member.id.node == hello.node)?.matched_index?;
        if !self.values.status().is_leader || hello.last_index >= matched {
            return None;
        }
        // What the caller said may be old by now: its log must stay short.
        for _ in 0..LOG_LOOKS {
            sleep(LOOK).await;
            match self.peers.ask(&hello.address, &Ask::Status, LOOK_WAIT_MAX).await {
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
        let members = self.values.members().members;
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
        match self.peers.ask(address, &Ask::Process, LOOK_WAIT_MAX).await {
            Ok(Told::Process { node, process }) => Some((node, Some(process))),
            Err(error) if is_of_earlier_release(&error) => {
                match self.peers.ask(address, &Ask::Identify, LOOK_WAIT_MAX).await {
                    Ok(Told::Identity(identity)) => Some((identity.node, None)),
                    _ => None,
                }
            }
            _ => None,
        }
    }

    /// Whether this node is where the membership has it, or is no member yet.
    fn is_at_home(&self) -> bool {
        let members = self.values.members().members;
        members.iter().find(|member| member.id.node == self.node).is_none_or(|own| own.peer.address == self.address())
    }

    async fn accept(&self, hello: Hello) -> Verdict {
        let Handshakes { fence, data_dir, accepting, .. } = &self.handshakes;
        let one_at_a_time = accepting.clone().lock_owned().await;
        if fence.accepted(hello.node).is_some_and(|known| !hello.starts.include(known.start)) {
            return Verdict::Condemned(Condemned::StayedBehind);
        }
        let process = AcceptedProcess { id: hello.process, start: hello.starts.newest(), address: hello.address };
        let (fence, dir) = (fence.clone(), data_dir.clone());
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
        env::blocking(self.leadership.env(), accept).await;
        Verdict::Accepted
    }
}

#[cfg(test)]
mod tests {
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
}
