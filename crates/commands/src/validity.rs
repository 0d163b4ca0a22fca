//! Until when a transaction may commit, if it has read fields that expire.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
};

use state::{collection::cursor, ids::Store};

#[derive(Default)]
pub(crate) struct Validity {
    /// In the time of each store.
    until_ms: [Cell<Option<u64>>; 2],
    /// The deadlines that the transaction has set, each with the hash of its field's name.
    own: RefCell<BTreeSet<(u64, u64)>>,
}

impl Validity {
    /// Notes that the transaction has found a field alive.
    pub(crate) fn rely_on(&self, store: Store, name: &[u8], at_ms: u64) {
        if !self.own.borrow().contains(&(at_ms, cursor(name))) {
            self.until_ms[store as usize].update(|until_ms| Some(at_ms.min(until_ms.unwrap_or(at_ms))));
        }
    }

    /// Notes a new deadline. Nobody can see it pass before the commit, and a short one must not make each commit fail.
    pub(crate) fn exempt(&self, name: &[u8], at_ms: u64) {
        self.own.borrow_mut().insert((at_ms, cursor(name)));
    }

    pub(crate) fn until_ms(&self, store: Store) -> Option<u64> {
        self.until_ms[store as usize].get()
    }
}
