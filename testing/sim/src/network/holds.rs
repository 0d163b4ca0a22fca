//! Holds back messages by their kind, so that a transcript can place a fault between two steps of a commit.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;

use super::{Net, Packet, Place};

/// A kind of message between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Kind {
    /// Commands that a follower forwards to the leader.
    Requests,
    /// Log entries on their way to the followers. Heartbeats pass.
    Entries,
    /// The followers' acknowledgements of log entries.
    Acks,
    /// The leader's replies to forwarded commands.
    Replies,
}

#[derive(Default)]
pub(super) struct Holds {
    /// The kinds that are held, and how many messages of each may pass first.
    passes: BTreeMap<Kind, u64>,
    held: Vec<(Kind, Place, Place, Packet)>,
    /// The calls with forwarded commands that have no reply yet.
    forwarded: BTreeSet<u64>,
    /// The only nodes whose vote requests arrive, apart from transfers. `None` stands for all.
    candidates: Option<Vec<Place>>,
}

impl Holds {
    /// Returns the packet, unless it is held or lost.
    pub(super) fn intercept(&mut self, from: Place, to: Place, packet: Packet) -> Option<Packet> {
        let Some(candidates) = &self.candidates else { return Some(packet) };
        let kind = match &packet {
            _ if packet.transfer_vote_in().is_some() => return Some(packet),
            _ if packet.asks_for_vote() => return candidates.contains(&from).then_some(packet),
            Packet::Call { id, asked, .. } if !asked.may_arrive_twice() => {
                self.forwarded.insert(*id);
                Kind::Requests
            }
            Packet::Reply { id, .. } if self.forwarded.remove(id) => Kind::Replies,
            Packet::Frame { to_opener: false, .. } => Kind::Entries,
            Packet::Frame { to_opener: true, .. } => Kind::Acks,
            _ => return Some(packet),
        };
        match self.passes.get_mut(&kind) {
            None => {}
            Some(passes @ 1..) => *passes -= 1,
            Some(0) => {
                self.held.push((kind, from, to, packet));
                return None;
            }
        }
        Some(packet)
    }
}

impl Net {
    /// Loses the vote requests of all other nodes from now on. Messages are held only after the first call.
    pub(crate) fn admit_candidates(&self, candidates: Vec<Place>) {
        self.state().holds.candidates = Some(candidates);
    }

    /// Holds the messages of a kind, once so many have passed.
    pub(crate) fn hold(&self, kind: Kind, passes: u64) {
        self.state().holds.passes.insert(kind, passes);
    }

    /// Ends a hold, and sends its messages.
    pub(crate) fn release(&self, kind: Kind) {
        let mut state = self.state();
        state.holds.passes.remove(&kind);
        let held: Vec<_> = state.holds.held.extract_if(.., |(of, ..)| *of == kind).collect();
        for (_, from, to, packet) in held {
            state.send(from, to, packet);
        }
    }

    /// Ends all holds, and breaks the connections of their messages.
    pub(crate) fn lose_held(&self) {
        let mut state = self.state();
        state.holds.passes.clear();
        for (kind, from, to, packet) in std::mem::take(&mut state.holds.held) {
            match kind {
                Kind::Requests => state.send(to, from, Packet::broken_reply(packet.id())),
                Kind::Replies => state.send(from, to, Packet::broken_reply(packet.id())),
                Kind::Entries | Kind::Acks => state.break_stream(packet.id()),
            }
        }
    }
}
