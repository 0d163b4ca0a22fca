//! Passwords, each of which stands for one tenant's API key.
//!
//! 1. Two slow hashes derive that key: [one](derive()) that is the same in all clusters, and [one](salted()) with the cluster's random salt.
//!    So a wrong guess costs the same however many tenants have a password, and two tenants cannot have the same one.
//! 2. The state has only the key's hash, as for any tenant. Release 0.7 has stored that of the first key, which `salting.rs` replaces.
//! 3. Each protocol exchanges the password for the key before all else. The node remembers the result, so that takes one fast hash from the
//!    second time on. No client may present such a key itself, which would let it guess without a limit.
//! 4. An address may make a few wrong guesses between two sweeps. After that the right one fails too, or it would stand out. A text that
//!    looks like an API key is too random to be guessed. Those are counted apart, only to bound their slow hashes.

mod guesses;
mod salting;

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
use state::{
    ids::{ApiKeyHash, ApiKeyId},
    salts::Salt,
};
use tokio::{
    sync::{Notify, Semaphore},
    time::{sleep, timeout},
};

use self::guesses::Guesses;
use super::{addresses::Client, callers::KnownCaller};
use crate::{Service, ledger::Reservation, redaction::HIDDEN};

/// The start of each derived key.
pub(super) const DERIVED: &str = "insi.password.9c3eb157.";
/// OWASP lists these parameters of scrypt as equal to N = 2^17 with p = 1. Their memory fits the smallest budget.
const COST: (u8, u32, u32) = (13, 8, 10);
const HASH_BYTES: usize = 8 << 20;
/// How long a login waits for its turn at the slow hash, and for that memory.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// An API key is `insi_` and 32 bytes in base64.
const API_KEY_BYTES: usize = 48;

/// The unsalted key of a password. It takes about a quarter of a second.
pub fn derive(password: &str) -> String {
    stretch(password, DERIVED.as_bytes())
}

/// The key of a password under a salt, from its unsalted key. It takes as long again.
pub fn salted(unsalted: &str, Salt(salt): Salt) -> String {
    stretch(unsalted, &salt)
}

fn stretch(text: &str, salt: &[u8]) -> String {
    let (mut stretched, params) = ([0; 32], scrypt::Params::new(COST.0, COST.1, COST.2).expect("they are valid"));
    scrypt::scrypt(text.as_bytes(), salt, &params, &mut stretched).expect("the length is valid");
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
    /// The node can tell only once it has a leader, and has acted on its own password.
    Pending,
}

/// The password in this node's environment.
pub struct Own {
    /// Whether it could be guessed.
    pub is_weak: bool,
    /// Whether its tenant may be about to get it.
    pub is_pending: AtomicBool,
    /// Whether it is about to replace the password of a backup, which must not work until then.
    is_restored: bool,
    text_hash: ApiKeyHash,
}

/// The results of the slow hashes for one password.
#[derive(Clone)]
struct Keys {
    unsalted: Arc<str>,
    salted: Vec<(Salt, Arc<str>)>,
    /// The key that was last found to be a tenant's, and the control version at that time.
    valid: Option<(Arc<str>, u64)>,
}

impl Keys {
    fn new(unsalted: Arc<str>) -> Self {
        Self { unsalted, salted: Vec::new(), valid: None }
    }

    fn iter(&self) -> impl Iterator<Item = &Arc<str>> {
        self.salted.iter().map(|(_, key)| key).chain([&self.unsalted])
    }

    fn under(&self, salt: Salt) -> Option<&Arc<str>> {
        self.salted.iter().find(|(known, _)| *known == salt).map(|(_, key)| key)
    }

    fn add(&mut self, salt: Salt, key: Arc<str>) {
        self.salted.push((salt, key));
        self.valid = None;
    }
}

/// The results of the slow hashes, and the wrong guesses.
pub struct Passwords {
    /// It is set before the listeners serve, or never.
    pub own: OnceLock<Own>,
    /// By the fast hash of their passwords.
    keys: Arc<Mutex<HashMap<ApiKeyHash, Keys>>>,
    /// The tenant of each hash of a password that this node has admitted.
    holders: Mutex<HashMap<ApiKeyHash, ApiKeyId>>,
    guesses: Guesses,
    /// The unknown texts that look like API keys.
    unknown_keys: Guesses,
    turn: Arc<Semaphore>,
    met_unsalted: Notify,
}

impl Default for Passwords {
    fn default() -> Self {
        let (own, keys, holders, guesses, unknown_keys, met_unsalted) = Default::default();
        Self { own, keys, holders, guesses, unknown_keys, turn: Semaphore::new(1).into(), met_unsalted }
    }
}

fn text_hash(text: &str) -> ApiKeyHash {
    ApiKeyHash(<sha2::Sha256 as sha2::Digest>::digest(text.as_bytes()).into())
}

impl Passwords {
    /// Lets the password of the node's environment stand for this key, without ever waiting behind guesses. From now on it is hidden in logs.
    pub fn set_own(&self, text: &str, key: &str, is_restored: bool) -> &Own {
        HIDDEN.get_or_init(|| text.to_owned());
        self.keys.lock().insert(text_hash(text), Keys::new(key.into()));
        let is_weak = text.len() < 16 || (0..=u8::MAX).filter(|byte| text.as_bytes().contains(byte)).count() < 8;
        self.own.get_or_init(|| Own { is_weak, is_pending: true.into(), is_restored, text_hash: text_hash(text) })
    }

    /// Whether this address has used up its guesses.
    pub(super) fn is_closed_to(&self, client: Client) -> bool {
        self.guesses.are_used_by(client)
    }

    /// Forgets the guesses, and the passwords that have no `valid` key.
    pub(super) fn sweep(&self, is_valid: impl Fn(&str) -> bool) {
        self.guesses.clear();
        self.unknown_keys.clear();
        let own = self.own.get().map(|own| own.text_hash);
        self.keys.lock().retain(|hash, keys| Some(*hash) == own || keys.iter().any(|key| is_valid(key)));
    }

    fn pending(&self) -> Option<&Own> {
        self.own.get().filter(|own| own.is_pending.load(Relaxed))
    }

    fn own_keys(&self) -> Option<(ApiKeyHash, Keys)> {
        let hash = self.own.get()?.text_hash;
        Some((hash, self.keys.lock().get(&hash)?.clone()))
    }
}

impl Service {
    /// Finds out whether a client has presented a password. API keys and passwords that this node has seen never wait.
    pub async fn exchange(&self, presented: &str, client: Client) -> Presented {
        let (callers, passwords, hash) = (&self.callers, &self.callers.passwords, text_hash(presented));
        if presented.starts_with(DERIVED) {
            return Presented::Refused;
        }
        let is_like_key = presented.len() == API_KEY_BYTES && presented.starts_with("insi_");
        let seen = passwords.keys.lock().get(&hash).map(|keys| keys.valid.clone());
        if !callers.takes_passwords()
            || presented.len() > super::callers::KEY_BYTES_MAX
            || (!is_like_key && passwords.is_closed_to(client))
            || (seen.is_none() && (callers.is_root(presented) || callers.identify(presented).is_some()))
        {
            return Presented::Other;
        }
        let current = seen.flatten().filter(|(_, version)| *version == callers.control_version());
        let mut key = current.map(|(key, _)| key).or_else(|| self.valid_key(hash));
        if key.is_none() {
            if passwords.pending().is_some_and(|own| own.text_hash == hash) {
                return Presented::Pending;
            }
            let guesses = if is_like_key { &passwords.unknown_keys } else { &passwords.guesses };
            if guesses.are_used_by(client) {
                return Presented::Other;
            }
            // It counts before it is known to be wrong. Otherwise one address could queue any number.
            let was_last = guesses.count(client, hash);
            if Box::pin(timeout(WAIT_MAX, self.derive_in_turn(presented, hash))).await.is_err() {
                return Presented::Unverified;
            }
            key = self.valid_key(hash);
            // It may have become an API key since its first try.
            if key.is_some() || callers.identify(presented).is_some() {
                guesses.uncount(client, hash);
            } else if was_last && !is_like_key {
                tracing::warn!(from = %client, "too many wrong passwords: the address must wait");
            }
        }
        match key {
            Some(_) if passwords.pending().is_some_and(|own| own.is_restored && own.text_hash != hash) => {
                Presented::Pending
            }
            Some(key) => Presented::Password(key),
            None => Presented::Other,
        }
    }

    /// The key of the node's own password under a salt.
    pub async fn own_key_under(&self, salt: Salt) -> Option<Arc<str>> {
        let (hash, keys) = self.callers.passwords.own_keys()?;
        Some(self.key_under((hash, &keys), salt).await)
    }

    /// The tenant of the node's own password, as [`Callers::identify`](super::callers::Callers::identify) finds it.
    pub fn own_caller(&self) -> Option<Arc<KnownCaller>> {
        self.callers.identify(&self.valid_key(self.callers.passwords.own.get()?.text_hash)?)
    }

    /// The key of a password that is a tenant's, among those that are derived so far.
    fn valid_key(&self, hash: ApiKeyHash) -> Option<Arc<str>> {
        let (passwords, version) = (&self.callers.passwords, self.callers.control_version());
        let keys = passwords.keys.lock().get(&hash)?.clone();
        let salted = self.values().local().salts().ok()?.own.and_then(|salt| keys.under(salt));
        let holder = |key: &Arc<str>| Some((key.clone(), self.callers.identify(key)?));
        let key = match (salted.and_then(holder), holder(&keys.unsalted)) {
            // A tenant of release 0.7 has moved here with another tenant's password.
            (Some((_, one)), Some((_, other)))
                if one.caller.id != other.caller.id && other.caller.absence.is_none() =>
            {
                let (one, other) = (one.caller.id, other.caller.id);
                tracing::error!(%one, %other, "two tenants have the same password, which is refused until one is rotated");
                return None;
            }
            (Some((key, _)), _) => key,
            (None, unsalted) => unsalted.inspect(|_| passwords.met_unsalted.notify_one())?.0,
        };
        passwords.keys.lock().entry(hash).and_modify(|keys| keys.valid = Some((key.clone(), version)));
        Some(key)
    }

    /// Derives the keys that a password lacks.
    async fn derive_in_turn(&self, password: &str, hash: ApiKeyHash) {
        let Passwords { keys: all, turn, .. } = &self.callers.passwords;
        // A state that cannot be read stops the node when it next applies an entry.
        let salt = self.values().local().salts().unwrap_or_default().own;
        let is_done = || all.lock().get(&hash).is_some_and(|keys| salt.is_none_or(|salt| keys.under(salt).is_some()));
        if is_done() {
            return;
        }
        let turn = turn.clone().acquire_owned().await.expect("it is never closed");
        if is_done() {
            return;
        }
        let mut memory = Reservation::new(&self.in_flight.work_bytes, None);
        while memory.add(HASH_BYTES).is_err() {
            sleep(timing::OUTAGE_PAUSE).await;
        }
        let (known, all, password) = (all.lock().get(&hash).cloned(), all.clone(), password.to_owned());
        // The thread keeps the turn and the memory, also if the client has gone.
        env::background(&*self.env, move || {
            let (_held, mut keys) = ((turn, memory), known.unwrap_or_else(|| Keys::new(derive(&password).into())));
            if let Some(salt) = salt {
                keys.add(salt, salted(&keys.unsalted, salt).into());
            }
            all.lock().insert(hash, keys);
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored hashes depend on them. Python's `hashlib.scrypt` gives the same.
    #[test]
    fn the_keys_of_a_password_never_change() {
        let unsalted = derive("correct-horse");
        assert_eq!(unsalted, format!("{DERIVED}9e179aa6c3ff1db83eced0c3a4f8012da03ec54f7a5169e0c026fa318e5dba7b"));
        assert_eq!(
            salted(&unsalted, Salt([7; 16])),
            format!("{DERIVED}8fc879bb71f13c9d3683326f50063217339dce423f9f1068dea035185837795e")
        );
    }
}
