//! Delays of single kinds of messages. Random delays and cuts almost never produce these orders.

use insidb_oracle::Store;

use super::{Net, Parcel, Place};

/// The requests for votes that transfers of leadership have caused, while they are delayed.
#[derive(Default)]
pub(super) struct DelayedVotes {
    /// The store whose group is affected; none while no vote is delayed.
    store: Option<Store>,
    held: Vec<(Place, Place, Parcel)>,
}

impl DelayedVotes {
    /// Keeps the parcel if it is to be delayed, and returns it otherwise.
    pub(super) fn intercept(&mut self, from: Place, to: Place, parcel: Parcel) -> Option<Parcel> {
        if self.store.is_none() || parcel.transfer_vote_in() != self.store {
            return Some(parcel);
        }
        self.held.push((from, to, parcel));
        None
    }
}

impl Net {
    /// Delays the requests for votes of all transfers in this store's group.
    pub(crate) fn delay_transfer_votes(&self, store: Store) {
        self.state().delayed_votes.store = Some(store);
    }

    /// Sends the delayed requests for votes, and returns their number.
    pub(crate) fn release_transfer_votes(&self) -> usize {
        let mut state = self.state();
        let DelayedVotes { held, .. } = std::mem::take(&mut state.delayed_votes);
        let count = held.len();
        for (from, to, parcel) in held {
            state.send(from, to, parcel);
        }
        count
    }

    /// Delivers the answers to streams that a cut has held so far. The link stays cut for everything else.
    pub(crate) fn release_acks(&self, from: Place, to: Place) {
        let mut state = self.state();
        let held = &mut state.links.entry((from, to)).or_default().held;
        let is_ack = |parcel: &mut Parcel| parcel.lane().is_some_and(|(_, to_opener)| to_opener);
        let acks: Vec<Parcel> = held.extract_if(.., is_ack).collect();
        for ack in acks {
            state.deliver(from, to, ack);
        }
    }
}
