//! Passwords, each of which stands for one tenant's API key.
//!
//! 1. A slow hash [derives](derive()) that key. Its salt is the same in all clusters. So a wrong guess costs one slow hash however many tenants
//!    have a password, a password works after a move or a restore, and two tenants cannot have the same one.
//! 2. The state has only the key's hash, as for any tenant.
//! 3. Each protocol exchanges the password for the key before all else. The node remembers the result, so that takes one fast hash from the
//!    second time on. No client may present such a key itself, which would let it guess without a limit.
//! 4. An address may make a few wrong guesses between two sweeps. After that the right one fails too, or it would stand out. A repeated
//!    guess counts once, so a client with the former password locks nobody out.

use std::{
    collections::HashMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use consensus::env;
use parking_lot::Mutex;
use state::ids::ApiKeyHash;
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};

use super::addresses::Client;
use crate::{Service, ledger::Reservation, redaction::HIDDEN};

/// The start of each derived key.
pub(super) const DERIVED: &str = "insi.password.9c3eb157.";
/// OWASP lists these parameters of scrypt as equal to N = 2^17 with p = 1. Their memory fits the smallest budget.
const COST: (u8, u32, u32) = (13, 8, 10);
const HASH_BYTES: usize = 8 << 20;
/// How long a login waits for its turn at the slow hash, and for that memory.
const WAIT_MAX: Duration = Duration::from_secs(10);
const GUESSES_MAX: usize = 20;
/// Beyond this many guessing addresses, all are refused.
const ADDRESSES_MAX: usize = 10_000;

/// The API key of a password. It takes about a quarter of a second.
pub fn derive(password: &str) -> String {
    let (mut stretched, params) = ([0; 32], scrypt::Params::new(COST.0, COST.1, COST.2).expect("they are valid"));
    scrypt::scrypt(password.as_bytes(), DERIVED.as_bytes(), &params, &mut stretched).expect("the length is valid");
    stretched.iter().fold(DERIVED.to_owned(), |key, byte| format!("{key}{byte:02x}"))
}

/// What a client has presented.
#[derive(Debug, PartialEq, Eq)]
pub enum Presented {
    /// No tenant's password. It may be an API key.
    Other,
    /// The password of this API key.
    Password(Arc<str>),
    /// Something that must not be tried as an API key.
    Refused,
    /// The node had no time for the slow hash, and the client should try again.
    Unverified,
    /// This node's own password, which it can give to the tenant only once it has a leader.
    Pending,
}

/// The password in this node's environment.
pub struct Own {
    /// Whether it could be guessed.
    pub is_weak: bool,
    /// Whether its tenant may be about to get it.
    pub is_pending: AtomicBool,
    text_hash: ApiKeyHash,
}

/// The results of the slow hash, and the wrong guesses.
pub struct Passwords {
    /// It is set before the listeners serve, or never.
    pub own: OnceLock<Own>,
    /// By the fast hash of their passwords.
    keys: Arc<Mutex<HashMap<ApiKeyHash, Arc<str>>>>,
    guesses: Mutex<HashMap<Client, Vec<ApiKeyHash>>>,
    turn: Arc<Semaphore>,
}

impl Default for Passwords {
    fn default() -> Self {
        Self { own: OnceLock::new(), keys: Arc::default(), guesses: Mutex::default(), turn: Semaphore::new(1).into() }
    }
}

fn text_hash(text: &str) -> ApiKeyHash {
    ApiKeyHash(<sha2::Sha256 as sha2::Digest>::digest(text.as_bytes()).into())
}

impl Passwords {
    /// Lets the password of the node's environment stand for this key, without ever waiting behind guesses. From now on it is hidden in logs.
    pub fn set_own(&self, text: &str, key: &str) -> &Own {
        HIDDEN.get_or_init(|| text.to_owned());
        self.keys.lock().insert(text_hash(text), key.into());
        let is_weak = text.len() < 16 || (0..=u8::MAX).filter(|byte| text.as_bytes().contains(byte)).count() < 8;
        self.own.get_or_init(|| Own { is_weak, is_pending: true.into(), text_hash: text_hash(text) })
    }

    /// Whether this address has used up its guesses.
    pub(super) fn is_closed_to(&self, client: Client) -> bool {
        let guesses = self.guesses.lock();
        guesses.len() >= ADDRESSES_MAX || guesses.get(&client.subscriber()).is_some_and(|own| own.len() >= GUESSES_MAX)
    }

    /// Counts a guess, before it is known to be wrong. Otherwise one address could queue any number.
    fn count(&self, client: Client, hash: ApiKeyHash) {
        let mut guesses = self.guesses.lock();
        let own = guesses.entry(client.subscriber()).or_default();
        if !own.contains(&hash) {
            own.push(hash);
            if own.len() == GUESSES_MAX {
                tracing::warn!(from = %client, "too many wrong passwords: the address must wait");
            }
        }
    }

    fn uncount(&self, client: Client, hash: ApiKeyHash) {
        self.guesses.lock().entry(client.subscriber()).and_modify(|own| own.retain(|it| *it != hash));
    }

    /// Forgets the guesses, and the keys that are not `valid`.
    pub(super) fn sweep(&self, is_valid: impl Fn(&str) -> bool) {
        *self.guesses.lock() = HashMap::new();
        let own = self.own.get().map(|own| own.text_hash);
        self.keys.lock().retain(|hash, key| Some(*hash) == own || is_valid(key));
    }
}

impl Service {
    /// Finds out whether a client has presented a password. API keys and passwords that this node has seen never wait.
    pub async fn exchange(&self, presented: &str, client: Client) -> Presented {
        let (callers, passwords, hash) = (&self.callers, &self.callers.passwords, text_hash(presented));
        if presented.starts_with(DERIVED) {
            return Presented::Refused;
        }
        let known = passwords.keys.lock().get(&hash).cloned();
        if !callers.takes_passwords()
            || presented.len() > super::callers::KEY_BYTES_MAX
            || passwords.is_closed_to(client)
            || (known.is_none() && (callers.is_root(presented) || callers.identify(presented).is_some()))
        {
            return Presented::Other;
        }
        let key = match known {
            Some(key) => key,
            None => {
                passwords.count(client, hash);
                let Ok(key) = timeout(WAIT_MAX, self.derive_in_turn(presented, hash)).await else {
                    return Presented::Unverified;
                };
                passwords.uncount(client, hash);
                key
            }
        };
        if callers.identify(&key).is_some() {
            return Presented::Password(key);
        } else if passwords.own.get().is_some_and(|own| own.text_hash == hash && own.is_pending.load(Relaxed)) {
            return Presented::Pending;
        }
        // It may have become an API key since its first try.
        if callers.identify(presented).is_none() {
            passwords.count(client, hash);
        }
        Presented::Other
    }

    async fn derive_in_turn(&self, password: &str, hash: ApiKeyHash) -> Arc<str> {
        let Passwords { keys, turn, .. } = &self.callers.passwords;
        let turn = turn.clone().acquire_owned().await.expect("it is never closed");
        if let Some(key) = keys.lock().get(&hash) {
            return key.clone();
        }
        let mut memory = Reservation::new(&self.in_flight.work_bytes, None);
        while memory.add(HASH_BYTES).is_err() {
            sleep(timing::OUTAGE_PAUSE).await;
        }
        let (keys, password) = (keys.clone(), password.to_owned());
        // The thread keeps the turn and the memory, also if the client has gone.
        env::background(&*self.env, move || {
            let (_held, key) = ((turn, memory), Arc::<str>::from(derive(&password)));
            keys.lock().insert(hash, key.clone());
            key
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored hashes depend on it. Python's `hashlib.scrypt` gives the same.
    #[test]
    fn the_key_of_a_password_never_changes() {
        assert_eq!(
            derive("correct-horse"),
            format!("{DERIVED}9e179aa6c3ff1db83eced0c3a4f8012da03ec54f7a5169e0c026fa318e5dba7b")
        );
    }

    #[test]
    fn only_different_wrong_guesses_close_the_passwords_to_their_address_until_the_sweep() {
        let (passwords, other) = (Passwords::default(), Client::At([10, 0, 0, 1].into()));
        (0..100).for_each(|_| passwords.count(Client::Unnamed, text_hash("former")));
        assert!(!passwords.is_closed_to(Client::Unnamed));
        (1..GUESSES_MAX).for_each(|guess| passwords.count(Client::Unnamed, text_hash(&guess.to_string())));
        assert!(passwords.is_closed_to(Client::Unnamed) && !passwords.is_closed_to(other));
        passwords.sweep(|_| false);
        assert!(!passwords.is_closed_to(Client::Unnamed));
    }
}
