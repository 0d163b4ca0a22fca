//! Delays specific kinds of messages, to produce orderings that random delays and partitions almost never hit.

use insidb_oracle::Store;

use super::{Net, Packet, Place};

/// Holds back the vote requests that leadership transfers cause.
#[derive(Default)]
pub(super) struct DelayedVotes {
    /// The store whose group is affected. `None` if vote requests are not being delayed.
    store: Option<Store>,
    held: Vec<(Place, Place, Packet)>,
}

impl DelayedVotes {
    /// Keeps the packet if it is to be delayed, and returns it otherwise.
    pub(super) fn intercept(&mut self, from: Place, to: Place, packet: Packet) -> Option<Packet> {
        if self.store.is_none() || packet.transfer_vote_in() != self.store {
            return Some(packet);
        }
        self.held.push((from, to, packet));
        None
    }
}

impl Net {
    /// Starts delaying the vote requests of all leadership transfers in this store's group.
    pub(crate) fn delay_transfer_votes(&self, store: Store) {
        self.state().delayed_votes.store = Some(store);
    }

    /// Stops the delay, sends the vote requests that were held back, and returns their number.
    pub(crate) fn release_transfer_votes(&self) -> usize {
        let mut state = self.state();
        let DelayedVotes { held, .. } = std::mem::take(&mut state.delayed_votes);
        let count = held.len();
        for (from, to, packet) in held {
            state.send(from, to, packet);
        }
        count
    }

    /// Delivers the stream responses that a cut link has held back so far. The link stays cut for all other messages.
    pub(crate) fn release_acks(&self, from: Place, to: Place) {
        let mut state = self.state();
        let held = &mut state.links.entry((from, to)).or_default().held;
        let is_ack = |packet: &mut Packet| packet.lane().is_some_and(|(_, to_opener)| to_opener);
        let acks: Vec<Packet> = held.extract_if(.., is_ack).collect();
        for ack in acks {
            state.deliver(from, to, ack);
        }
    }
}
