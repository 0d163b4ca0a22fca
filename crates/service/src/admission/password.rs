//! The password of `INSIDB_PASSWORD`, which stands for one tenant's API key.
//!
//! 1. The node derives that key at its start, with a salted, slow hash. The state has only the key's hash, as for any tenant.
//! 2. Each protocol exchanges the password for the key before all else, which takes one fast hash.
//! 3. An address may make a few wrong guesses between two sweeps. After that the right one fails too, or it would stand out. A repeated
//!    guess counts once, so a client with the former password locks nobody out.

use std::collections::HashMap;

use parking_lot::Mutex;
use state::ids::ApiKeyHash;

use super::{
    addresses::Client,
    callers::{hash_api_key, is_equal},
};
use crate::redaction::HIDDEN;

const GUESSES_MAX: usize = 20;
/// Beyond this many guessing addresses, all are refused.
const ADDRESSES_MAX: usize = 10_000;

/// A password, its API key, and the wrong guesses.
pub struct Password {
    /// Whether it could be guessed.
    pub is_weak: bool,
    hash: ApiKeyHash,
    key: String,
    guesses: Mutex<HashMap<Client, Vec<ApiKeyHash>>>,
}

impl Password {
    /// From now on, this password is hidden in logs.
    pub fn new(text: &str, key: String) -> Self {
        HIDDEN.get_or_init(|| text.to_owned());
        let is_weak = text.len() < 16 || (0..=u8::MAX).filter(|byte| text.as_bytes().contains(byte)).count() < 8;
        Self { is_weak, hash: hash_api_key(text), key, guesses: Mutex::default() }
    }

    /// The API key, if `presented` is the password. `is_key` tells other API keys from wrong guesses.
    pub(super) fn exchange(&self, presented: &str, client: Client, is_key: impl FnOnce() -> bool) -> Option<&str> {
        let hash = hash_api_key(presented);
        if self.is_closed_to(client) {
            return None;
        } else if is_equal(&hash, &self.hash).into() {
            return Some(&self.key);
        } else if !is_key() {
            let mut guesses = self.guesses.lock();
            let own = guesses.entry(client.subscriber()).or_default();
            own.extend(Some(hash).filter(|hash| !own.contains(hash)));
            if own.len() == GUESSES_MAX {
                tracing::warn!(from = %client, "too many wrong passwords: the address must wait");
            }
        }
        None
    }

    /// Whether this address has used up its guesses.
    pub fn is_closed_to(&self, client: Client) -> bool {
        let guesses = self.guesses.lock();
        guesses.len() >= ADDRESSES_MAX || guesses.get(&client.subscriber()).is_some_and(|own| own.len() >= GUESSES_MAX)
    }

    pub(super) fn sweep(&self) {
        *self.guesses.lock() = HashMap::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_different_wrong_guesses_close_the_password_to_their_address_until_the_sweep() {
        let (password, other) = (Password::new("the-right-one", "key".to_owned()), Client::At([10, 0, 0, 1].into()));
        let present = |text: &str| password.exchange(text, Client::Unnamed, || text.starts_with("insi_"));
        for number in 0..100 {
            assert_eq!(["former", &format!("insi_{number}"), "the-right-one"].map(present), [None, None, Some("key")]);
        }
        assert!((1..GUESSES_MAX).all(|guess| present(&guess.to_string()).is_none()));
        assert_eq!(
            [present("the-right-one"), password.exchange("the-right-one", other, || false)],
            [None, Some("key")]
        );
        password.sweep();
        assert_eq!(present("the-right-one"), Some("key"));
    }
}
