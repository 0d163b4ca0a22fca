//! Checks a request's API key, and takes a token from the rate limit of its scope.
//!
//! 1. All of this happens only under the node's lease. Without it, what this node knows of API keys may be out of date.
//! 2. The key's text is hashed once and then forgotten.
//! 3. The hash is compared with the root key's in constant time. Then it is looked up in a map of callers seen before.
//! 4. An entry of the map counts only for the control version at which it was made. A change of keys or limits raises
//!    that version before it is acknowledged, so the next request reads the state again.
//! 5. Unknown keys are never remembered, so that trying keys costs no memory.
//! 6. A body may take long to arrive. After that the caller is checked again: see [`Callers::renew`].
//!
//! The rate buckets ([`Buckets`]) are kept beside the map, one per scope. So a key shares its bucket with its aliases,
//! and keeps it when its limits change. The same holds for what a scope has in flight ([`ScopeInFlight`]).

use std::{
    collections,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use consensus::{
    Group,
    env::{Env, boottime_ns},
};
use node::{
    Node,
    lease::held::HeldLease,
    rate_limit::{Bucket, Buckets, Refused},
};
use papaya::HashMap;
use rustc_hash::FxBuildHasher;
use sha2::{Digest, Sha256};
use state::{
    api_keys::{Caller, Entity, Limits, Operator, Role, WhenFull},
    ids::{ApiKeyHash, ApiKeyId, ScopeId},
    rights::Rights,
};
use storage::disk::DiskEngine;
use subtle::{Choice, ConstantTimeEq};
use tokio::time::sleep;

use crate::{Error, admission::in_flight::ScopeInFlight};

/// No API key is longer than this, in bytes; what is longer is not even hashed.
pub const KEY_BYTES_MAX: usize = 256;
/// How often a request that waits for a larger share of its rate limit tries to take a token.
const TOKEN_POLL: Duration = Duration::from_millis(5);

/// Whose key it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A tenant's API key or alias.
    Tenant,
    /// An operator's API key.
    Operator(Role),
    /// The root key.
    Root,
}

impl Kind {
    /// As the audit log says it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Tenant => "tenant",
            Self::Operator(Role::Observer) => "observer",
            Self::Operator(Role::Admin) => "admin",
            Self::Root => "root",
        }
    }
}

/// A caller with a valid key.
#[derive(Debug)]
pub struct KnownCaller {
    /// Who it is.
    pub caller: Caller,
    /// The kind of its API key.
    pub kind: Kind,
    /// Of the secret that it presents.
    pub hash: ApiKeyHash,
    /// Its scope's tokens; only tenants have a rate limit.
    bucket: Option<Arc<Bucket>>,
    /// The resources that its scope holds on this node; none for the root key and operators.
    scope_in_flight: Option<Arc<ScopeInFlight>>,
    control_version: u64,
}

impl KnownCaller {
    /// Whether this is the root key.
    pub fn is_root(&self) -> bool {
        self.kind == Kind::Root
    }

    /// Whose data the caller reads and writes.
    pub fn scope(&self) -> ScopeId {
        self.caller.entity.scope
    }

    /// What the caller's scope holds of what all share; none for the root key.
    pub fn scope_in_flight(&self) -> Option<&Arc<ScopeInFlight>> {
        self.scope_in_flight.as_ref()
    }

    /// Takes one token for a data operation.
    ///
    /// # Errors
    /// [`Error::RateLimited`] when there is none; [`Error::NoLeader`] when the node has no share of the limits.
    pub fn take_token(&self, now_ns: u64) -> Result<(), Error> {
        let Some(bucket) = &self.bucket else { return Ok(()) };
        bucket.take(now_ns, self.caller.entity.limits.rate_per_second_data_limit).map_err(refusal)
    }

    /// Takes a token after [`KnownCaller::take_token`] has failed. Waits for a larger share of the limit where that may help.
    ///
    /// # Errors
    /// As [`KnownCaller::take_token`].
    pub async fn await_token(&self, env: &dyn Env) -> Result<(), Error> {
        let Some(bucket) = &self.bucket else { return Ok(()) };
        let per_second = self.caller.entity.limits.rate_per_second_data_limit;
        loop {
            let now_ns = boottime_ns(env);
            match bucket.take_again(now_ns, per_second) {
                Err(Refused::Limited(_)) if per_second > 0 && bucket.awaits_exchange(now_ns) => sleep(TOKEN_POLL).await,
                taken => return taken.map_err(refusal),
            }
        }
    }
}

fn refusal(refused: Refused) -> Error {
    match refused {
        Refused::Limited(limited) => Error::RateLimited(limited),
        Refused::NoShare => Error::NoLeader,
    }
}

/// The callers of this node.
pub struct Callers {
    env: Arc<dyn Env>,
    values: Group<DiskEngine>,
    lease: Arc<HeldLease>,
    root_hashes: Vec<ApiKeyHash>,
    root: Arc<KnownCaller>,
    /// Only valid keys get in, and nobody chooses their hashes, so a quick hasher is safe.
    known: HashMap<ApiKeyHash, Arc<KnownCaller>, FxBuildHasher>,
    /// Looked into only when an entry of `known` is made.
    rates: Arc<Buckets>,
    /// As above.
    in_flight: Mutex<collections::HashMap<ScopeId, Arc<ScopeInFlight>>>,
}

impl Callers {
    /// No callers yet but the holder of the root key; all of `root_keys` are good.
    pub fn new(env: Arc<dyn Env>, root_keys: &[String], node: &Node) -> Self {
        let root_hashes: Vec<_> = root_keys.iter().map(|key| hash_api_key(key)).collect();
        let hash = root_hashes[0];
        let root = KnownCaller {
            caller: root_caller(),
            kind: Kind::Root,
            hash,
            bucket: None,
            scope_in_flight: None,
            control_version: 0,
        };
        Self {
            env,
            root_hashes,
            root: Arc::new(root),
            known: HashMap::default(),
            values: node.values().clone(),
            lease: node.lease(),
            rates: node.rates(),
            in_flight: Mutex::default(),
        }
    }

    /// Fails unless the node holds its lease. Without it, the API keys and limits known here may be out of date.
    ///
    /// # Errors
    /// [`Error::NoLeader`].
    pub fn check_lease(&self) -> Result<(), Error> {
        if self.lease.is_valid(self.env.boottime()) { Ok(()) } else { Err(Error::NoLeader) }
    }

    /// Finds the owner of an API key.
    ///
    /// # Errors
    /// [`Error::Unauthorized`] for a key that is not valid now; [`Error::NoLeader`] without a lease.
    pub fn authenticate(&self, key: &str) -> Result<Arc<KnownCaller>, Error> {
        self.check_lease()?;
        self.authenticate_without_lease(key)
    }

    /// Finds the owner of an API key in this node's state, which may be stale: a deleted operator may still be accepted.
    ///
    /// # Errors
    /// [`Error::Unauthorized`] for a key that is not valid as far as this node knows.
    pub fn authenticate_without_lease(&self, key: &str) -> Result<Arc<KnownCaller>, Error> {
        if key.len() > KEY_BYTES_MAX {
            return Err(Error::Unauthorized);
        }
        let hash = hash_api_key(key);
        if self.is_root_hash(&hash) {
            return Ok(self.root.clone());
        }
        let known = self.find(hash)?;
        self.refuse_expired(&known)?;
        Ok(known)
    }

    /// Checks the caller again, some time after [`Callers::authenticate`]. It is still valid then, and has its present
    /// limits. Costs one atomic load if nothing has changed.
    ///
    /// # Errors
    /// [`Error::Unauthorized`] when the API key is not valid any more; [`Error::NoLeader`] without a lease.
    pub fn renew(&self, known: &mut Arc<KnownCaller>) -> Result<(), Error> {
        self.check_lease()?;
        if known.is_root() {
            return Ok(());
        }
        if known.control_version != self.values.control_version() {
            *known = self.find(known.hash)?;
        }
        self.refuse_expired(known)
    }

    fn find(&self, hash: ApiKeyHash) -> Result<Arc<KnownCaller>, Error> {
        // Read before the state, so that an entry is never taken for newer than it is.
        let control_version = self.values.control_version();
        let remembered = self.known.pin().get(&hash).filter(|known| known.control_version == control_version).cloned();
        match remembered {
            Some(known) => Ok(known),
            None => self.look_up(hash, control_version),
        }
    }

    fn refuse_expired(&self, known: &KnownCaller) -> Result<(), Error> {
        if known.caller.has_expired(|| self.env.unix_ms()) { Err(Error::Unauthorized) } else { Ok(()) }
    }

    /// The root key's holder.
    pub fn root(&self) -> Arc<KnownCaller> {
        self.root.clone()
    }

    /// Whether this is the root key's text.
    pub fn is_root(&self, key: &str) -> bool {
        self.is_root_hash(&hash_api_key(key))
    }

    fn is_root_hash(&self, hash: &ApiKeyHash) -> bool {
        self.root_hashes.iter().fold(Choice::from(0), |found, root| found | is_equal(hash, root)).into()
    }

    fn look_up(&self, hash: ApiKeyHash, control_version: u64) -> Result<Arc<KnownCaller>, Error> {
        let state = self.values.local();
        let known = if let Some(caller) = state.caller(&hash)? {
            let bucket = Some(self.rates.bucket(caller.entity.scope));
            let scope_in_flight = Some(self.in_flight().entry(caller.entity.scope).or_default().clone());
            KnownCaller { caller, kind: Kind::Tenant, hash, bucket, scope_in_flight, control_version }
        } else if let Some(operator) = state.operator(&hash)? {
            let (kind, caller) = (Kind::Operator(operator.role), operator_caller(operator));
            KnownCaller { caller, kind, hash, bucket: None, scope_in_flight: None, control_version }
        } else {
            self.known.pin().remove(&hash);
            return Err(Error::Unauthorized);
        };
        let known = Arc::new(known);
        self.known.pin().insert(hash, known.clone());
        Ok(known)
    }

    /// Checks that this node has a share of the rate limits. Without one it refuses tenants' data operations, but not
    /// the root key's.
    ///
    /// # Errors
    /// [`Error::NoLeader`] while the node has no share of the limits.
    pub fn check_shares(&self) -> Result<(), Error> {
        let is_valid = self.rates.is_valid(boottime_ns(&*self.env));
        if is_valid { Ok(()) } else { Err(Error::NoLeader) }
    }

    /// Forgets what the next request can find again: entries of an older control version, full buckets that no entry
    /// holds, and scopes with nothing in flight. Called now and then, so that deleted keys leave nothing behind.
    pub fn sweep(&self) {
        let control_version = self.values.control_version();
        self.known.pin().retain(|_, known| known.control_version == control_version);
        self.rates.sweep(boottime_ns(&*self.env));
        // Callers and requests hold their scope's.
        self.in_flight().retain(|_, scope_in_flight| Arc::strong_count(scope_in_flight) > 1);
    }

    fn in_flight(&self) -> MutexGuard<'_, collections::HashMap<ScopeId, Arc<ScopeInFlight>>> {
        self.in_flight.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Compares in constant time, and in two steps: byte by byte it would be a thirtieth of a get.
fn is_equal(one: &ApiKeyHash, other: &ApiKeyHash) -> Choice {
    let halves = |hash: &ApiKeyHash| {
        let (high, low) = hash.0.split_at(16);
        [high, low].map(|half| u128::from_ne_bytes(half.try_into().expect("a half has 16 bytes")))
    };
    let ([one_high, one_low], [other_high, other_low]) = (halves(one), halves(other));
    one_high.ct_eq(&other_high) & one_low.ct_eq(&other_low)
}

/// What the cluster stores of a key.
pub fn hash_api_key(key: &str) -> ApiKeyHash {
    ApiKeyHash(Sha256::digest(key.as_bytes()).into())
}

fn root_caller() -> Caller {
    Caller {
        id: ApiKeyId::ROOT,
        is_alias: false,
        rights: Rights::All,
        grace_until_unix_ms: None,
        entity: Entity {
            id: ApiKeyId::ROOT,
            scope: ScopeId::ROOT,
            name: "root".to_owned(),
            limits: Limits::default(), // never looked at: the root key has none
            cache_when_full: WhenFull::default(),
            expires_at_unix_ms: None,
            created_at_unix_ms: 0,
            aliases: Vec::new(),
            rights: Rights::All,
        },
    }
}

/// An operator has no scope, so its rights cover no key.
fn operator_caller(operator: Operator) -> Caller {
    let Operator { id, name, expires_at_unix_ms, role: _ } = operator;
    let (root, rights) = (root_caller(), Rights::new(Vec::new(), Vec::new()));
    let entity = Entity { id, scope: ScopeId(id.0), name, expires_at_unix_ms, rights: rights.clone(), ..root.entity };
    Caller { id, entity, rights, ..root }
}
