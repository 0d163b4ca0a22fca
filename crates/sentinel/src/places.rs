//! Shares the Sentinel's connections among client addresses, because nobody authenticates here.
//!
//! One address may have an eighth of them. When all are taken, a new connection replaces the oldest one of the address that has
//! the most. So no number of machines that leak connections locks another one out. Like Redis Sentinel, this closes no other idle
//! connection.

use std::collections::{BTreeMap, HashMap};

use parking_lot::Mutex;
use service::admission::addresses::Client;
use tokio::sync::oneshot;

const ADDRESS_DIVISOR: usize = 8;

pub(crate) struct Places {
    count_max: usize,
    taken: Mutex<Taken>,
}

#[derive(Default)]
struct Taken {
    /// The connections of each address, by their age. Dropping a sender takes the place away.
    addresses: HashMap<Client, BTreeMap<u64, oneshot::Sender<()>>>,
    count: usize,
    last_id: u64,
}

/// One connection's place, until it is dropped.
pub(crate) struct Place<'a> {
    places: &'a Places,
    address: Client,
    id: u64,
    loss: oneshot::Receiver<()>,
}

impl Places {
    pub(crate) fn new(count_max: usize) -> Self {
        Self { count_max, taken: Mutex::default() }
    }

    /// `None` if the client's address may have no further connection.
    pub(crate) fn take(&self, client: Client) -> Option<Place<'_>> {
        let (address, mut taken) = (client.subscriber(), self.taken.lock());
        if taken.addresses.get(&address).map_or(0, BTreeMap::len) >= self.count_max.div_ceil(ADDRESS_DIVISOR) {
            return None;
        }
        if taken.count == self.count_max {
            let oldest =
                |(address, held): (&Client, &BTreeMap<u64, _>)| Some((held.len(), *held.keys().next()?, *address));
            let all = taken.addresses.iter().filter_map(oldest);
            let (_, id, largest) = all.min_by_key(|(count, id, _)| (usize::MAX - count, *id))?;
            taken.remove(largest, id);
        }
        let ((sender, loss), id) = (oneshot::channel(), taken.last_id + 1);
        taken.addresses.entry(address).or_default().insert(id, sender);
        (taken.count, taken.last_id) = (taken.count + 1, id);
        Some(Place { places: self, address, id, loss })
    }
}

impl Taken {
    fn remove(&mut self, address: Client, id: u64) {
        let Some(held) = self.addresses.get_mut(&address) else { return };
        self.count -= usize::from(held.remove(&id).is_some());
        if held.is_empty() {
            self.addresses.remove(&address);
        }
    }
}

impl Place<'_> {
    /// Returns when another connection has got the place.
    pub(crate) async fn await_loss(&mut self) {
        (&mut self.loss).await.unwrap_or_default();
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.places.taken.lock().remove(self.address, self.id);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use service::admission::addresses::Networks;

    use super::*;

    #[test]
    fn many_leaking_machines_lose_their_oldest_connections_to_a_modest_one() {
        let (places, networks) = (Places::new(80), Networks { permitted: Vec::new(), trusted_proxies: Vec::new() });
        let take = |machine: u8| places.take(networks.client([10, 0, 0, machine].into(), std::iter::empty));
        let mut modest = take(0).unwrap();
        let mut leaked: Vec<_> = (1..20).flat_map(|machine| (0..20).filter_map(move |_| take(machine))).collect();
        assert!(take(99).is_some());
        leaked.retain_mut(|place| place.await_loss().now_or_never().is_none());
        assert_eq!(leaked.len(), 78);
        assert!(modest.await_loss().now_or_never().is_none());
    }
}
