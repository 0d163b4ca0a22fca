//! Counts the wrong passwords of each address until the next sweep. A repeated guess counts once, so a client with the former password
//! locks nobody out.

use std::collections::HashMap;

use parking_lot::Mutex;
use state::ids::ApiKeyHash;

use crate::admission::addresses::Client;

const GUESSES_MAX: usize = 20;
/// Beyond this many guessing addresses, all are refused.
const ADDRESSES_MAX: usize = 10_000;

#[derive(Default)]
pub(super) struct Guesses(Mutex<HashMap<Client, Vec<ApiKeyHash>>>);

impl Guesses {
    /// Whether this address has used up its guesses.
    pub(super) fn are_used_by(&self, client: Client) -> bool {
        let guesses = self.0.lock();
        guesses.len() >= ADDRESSES_MAX || guesses.get(&client.subscriber()).is_some_and(|own| own.len() >= GUESSES_MAX)
    }

    /// Returns whether this guess was the address's last.
    pub(super) fn count(&self, client: Client, hash: ApiKeyHash) -> bool {
        let mut guesses = self.0.lock();
        let own = guesses.entry(client.subscriber()).or_default();
        let is_new = !own.contains(&hash);
        own.extend(is_new.then_some(hash));
        is_new && own.len() == GUESSES_MAX
    }

    pub(super) fn uncount(&self, client: Client, hash: ApiKeyHash) {
        self.0.lock().entry(client.subscriber()).and_modify(|own| own.retain(|it| *it != hash));
    }

    pub(super) fn clear(&self) {
        *self.0.lock() = HashMap::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_different_wrong_guesses_close_the_passwords_to_their_address_until_the_sweep() {
        let (guesses, other) = (Guesses::default(), Client::At([10, 0, 0, 1].into()));
        assert!((0..100).all(|_| !guesses.count(Client::Unnamed, ApiKeyHash([0; 32]))));
        assert!(!guesses.are_used_by(Client::Unnamed));
        assert!((1..GUESSES_MAX).any(|guess| guesses.count(Client::Unnamed, ApiKeyHash([guess as u8; 32]))));
        assert!(guesses.are_used_by(Client::Unnamed) && !guesses.are_used_by(other));
        guesses.clear();
        assert!(!guesses.are_used_by(Client::Unnamed));
    }
}
