//! Authenticates a request's API key, and takes a token from the rate limit of its scope.
//!
//! 1. The node must hold its lease. Without the lease, its copy of the API keys may be stale.
//! 2. The API key is hashed once, and its plain text is not kept.
//! 3. The hash is compared with the root key's hash in constant time. It is then looked up in a cache of known callers.
//! 4. A cache entry is valid only for the control version at which it was created. A change to API keys or limits
//!    raises that version before it is acknowledged, so the next request reads the state again.
//! 5. Unknown API keys are never cached, so that guessing keys costs the node no memory.
//! 6. A request body may take long to arrive, so the caller is checked again afterwards: see [`Callers::renew`].
//!
//! The token buckets ([`Buckets`]) are kept outside the cache, one per scope. So an API key shares its bucket with its
//! aliases, and keeps the bucket when its limits change. The same holds for the scope's in-flight usage
//! ([`ScopeInFlight`]) and its statistics ([`Meter`]).

use std::{
    sync::{
        Arc,
        atomic::{
            AtomicU64,
            Ordering::{Acquire, Relaxed, Release},
        },
    },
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
    api_keys::{Caller, Entity, Operator, Role},
    databases::Layout,
    ids::{ApiKeyHash, ScopeId},
    limits::Limit,
    moves::Absence,
    rights::Rights,
};
use storage::disk::DiskEngine;
use subtle::{Choice, ConstantTimeEq};
use tokio::time::{Instant, sleep};

use super::{
    addresses::Client,
    password::{DERIVED, Passwords},
    token_clock::TokenClock,
};
use crate::{
    Error,
    journal::{Excerpt, Journal},
    ledger::ScopeInFlight,
    stats::{Meter, Refusal, Stats},
};

/// The maximum length of an API key, in bytes. A longer key is rejected without being hashed.
pub const KEY_BYTES_MAX: usize = 256;
/// How often a request retries to take a token while it waits for this node to get a larger share of the rate limit.
const TOKEN_POLL: Duration = Duration::from_millis(5);
/// How often, and how many times, a refused request checks whether its tenant has moved.
const MOVE_POLL: Duration = Duration::from_millis(10);
const MOVE_POLLS_MAX: u32 = 70;

/// The kind of API key that a caller has presented.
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
    /// The name of this kind in the audit log.
    pub fn name(self) -> &'static str {
        match self {
            Self::Tenant => "tenant",
            Self::Operator(Role::Observer) => "observer",
            Self::Operator(Role::Admin) => "admin",
            Self::Root => "root",
        }
    }
}

/// Whether the expiry of a request's API key has been checked. Only the wall clock of the node that received the request
/// decides that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyExpiry {
    /// This node has received the request, and checks the expiry now.
    Unchecked,
    /// The request was checked before it was submitted for execution, possibly on another node.
    Checked,
}

/// An authenticated caller.
#[derive(Debug)]
pub struct KnownCaller {
    /// The caller's identity, rights and limits.
    pub caller: Caller,
    /// The kind of the caller's API key.
    pub kind: Kind,
    /// The hash of the API key that the caller presented.
    pub hash: ApiKeyHash,
    /// The statistics of the caller's scope on this node.
    pub meter: Arc<Meter>,
    /// What this API key or alias has done on this node.
    pub journal: Arc<Journal>,
    /// The token bucket of the caller's scope. Only tenants have a rate limit.
    bucket: Option<Arc<Bucket>>,
    control_version: u64,
}

impl KnownCaller {
    /// The root key, which has this hash.
    pub fn root(hash: ApiKeyHash, stats: &Stats) -> Self {
        let (caller, meter) = (Caller::root(), stats.meter(ScopeId::ROOT));
        let journal = meter.journals.of(&caller, &stats.census);
        Self { caller, kind: Kind::Root, hash, meter, journal, bucket: None, control_version: 0 }
    }

    /// Whether this is the root key.
    pub fn is_root(&self) -> bool {
        self.kind == Kind::Root
    }

    /// The scope whose data the caller reads and writes.
    pub fn scope(&self) -> ScopeId {
        self.caller.entity.scope
    }

    /// The in-flight usage of the caller's scope on this node. `None` for the root key and for operators.
    pub fn scope_in_flight(&self) -> Option<&Arc<ScopeInFlight>> {
        (self.kind == Kind::Tenant).then_some(&self.meter.in_flight)
    }

    /// Counts a refused request, and logs the scope's first refusal of this kind in a minute.
    pub fn count_refusal(&self, refusal: Refusal) {
        if self.meter.count_refusal(refusal) {
            let Entity { id, name, .. } = &self.caller.entity;
            tracing::warn!(key_uuid = %id, key_name = ?name, reason = refusal.name(), "a tenant's request was refused");
        }
    }

    /// Counts and records the refusal of a client at `address`, before any command of it.
    pub fn refuse_login(&self, env: &dyn Env, (refusal, message): (Refusal, &str), address: String) {
        self.count_refusal(refusal);
        let excerpt = Excerpt { address, name: String::new(), arguments: Vec::new() };
        self.journal.add_refusal(env.unix_ms(), "auth", (refusal.name(), message), excerpt);
    }

    /// Whether both stand for one API key, with the same rights and limits.
    pub fn is_same(&self, other: &Self) -> bool {
        (self.control_version, self.hash) == (other.control_version, other.hash)
    }

    /// Retries after [`Callers::take_token`] has failed. Waits if this node may soon get a larger share of the
    /// scope's cluster-wide rate limit.
    ///
    /// # Errors
    /// As [`Callers::take_token`].
    pub async fn await_token(&self, env: &dyn Env) -> Result<(), Error> {
        let Some(bucket) = &self.bucket else { return Ok(()) };
        let per_second = self.caller.entity.limits[Limit::RatePerSecond];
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

/// Authenticates API keys, and caches the callers that this node has seen.
pub struct Callers {
    /// What the node knows of passwords.
    pub passwords: Passwords,
    /// The lowest bit says whether any tenant has a password. The others have the control version of that reading, plus one.
    has_password: AtomicU64,
    env: Arc<dyn Env>,
    values: Group<DiskEngine>,
    lease: Arc<HeldLease>,
    root_hashes: Vec<ApiKeyHash>,
    root: Arc<KnownCaller>,
    /// The cache of callers. Only valid API keys are inserted, and clients cannot choose their hashes, so a fast
    /// non-cryptographic hasher is safe.
    known: HashMap<ApiKeyHash, Arc<KnownCaller>, FxBuildHasher>,
    /// The token bucket of each scope. Accessed for a request only when its entry in `known` is created.
    rates: Arc<Buckets>,
    token_clock: TokenClock,
    /// No tenant may store a value that the smallest node's memory cannot read.
    value_bytes_max: AtomicU64,
    /// How often that bound has changed.
    bound_changes: AtomicU64,
    stats: Arc<Stats>,
}

impl Callers {
    /// Starts with an empty cache. Each of `root_keys` is accepted as the root key, and there must be at least one.
    pub fn new(
        env: Arc<dyn Env>,
        root_keys: &[String],
        root_layout: Option<Layout>,
        node: &Node,
        stats: Arc<Stats>,
    ) -> Self {
        let root_hashes: Vec<_> = root_keys.iter().map(|key| hash_api_key(key)).collect();
        let hash = root_hashes[0];
        let mut root = KnownCaller::root(hash, &stats);
        root.caller.entity.databases.chosen = root_layout;
        Self {
            env,
            root_hashes,
            passwords: Passwords::default(),
            has_password: 0.into(),
            root: Arc::new(root),
            known: HashMap::default(),
            values: node.values().clone(),
            lease: node.lease(),
            rates: node.rates(),
            token_clock: TokenClock::new(Instant::now()),
            value_bytes_max: u64::MAX.into(),
            bound_changes: 0.into(),
            stats,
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
        self.refuse_unserved(&known, KeyExpiry::Unchecked)?;
        Ok(known)
    }

    /// Whether a client may present a password. Otherwise no wrong API key costs a slow hash.
    pub fn takes_passwords(&self) -> bool {
        let (version, noted) = (self.control_version() + 1, self.has_password.load(Relaxed));
        if noted >> 1 == version {
            return noted & 1 == 1 || self.passwords.own.get().is_some();
        }
        // A state that cannot be read stops the node when it next applies an entry.
        let has_password = self.values.local().has_password().unwrap_or(true);
        self.has_password.store(version << 1 | u64::from(has_password), Relaxed);
        has_password || self.passwords.own.get().is_some()
    }

    /// The reason to give for an unknown key, if the client has guessed too often.
    pub fn lockout(&self, client: Client) -> Option<&'static str> {
        self.passwords.is_closed_to(client).then_some("Too many wrong passwords from this address: wait for a minute")
    }

    /// Waits for this node's lease, for as long as the patience of the API key's tenant.
    pub async fn await_lease(&self, key: &str) {
        let patience_ms = self.identify(key).map_or(0, |known| known.caller.entity.limits[Limit::PatienceMs]);
        let until = Instant::now() + Duration::from_millis(patience_ms);
        while self.check_lease().is_err() && Instant::now() < until {
            sleep(timing::OUTAGE_PAUSE).await;
        }
    }

    /// Finds a tenant by one of its API keys, even if that has expired or is not served here. The caller must grant nothing.
    pub fn identify(&self, key: &str) -> Option<Arc<KnownCaller>> {
        self.find(hash_api_key(key)).ok()
    }

    /// Finds a tenant that another node has authenticated, by the hash of its API key.
    ///
    /// # Errors
    /// As [`Callers::authenticate`].
    pub fn forwarded(&self, hash: ApiKeyHash) -> Result<Arc<KnownCaller>, Error> {
        self.check_lease()?;
        self.find(hash)
    }

    /// Revalidates a caller some time after [`Callers::authenticate`], and updates it to its current rights and limits.
    /// Reads no state if the control version is unchanged.
    ///
    /// # Errors
    /// [`Error::Unauthorized`] when the API key is not valid any more; [`Error::NoLeader`] without a lease.
    pub fn renew(&self, known: &mut Arc<KnownCaller>) -> Result<(), Error> {
        self.renew_with(known, KeyExpiry::Unchecked)
    }

    /// As [`Callers::renew`], for a request whose API key may have been checked for its expiry already.
    ///
    /// # Errors
    /// As [`Callers::renew`].
    pub fn renew_with(&self, known: &mut Arc<KnownCaller>, expiry: KeyExpiry) -> Result<(), Error> {
        self.renew_at(known, expiry, self.env.boottime())
    }

    /// As [`Callers::renew_with`], for a caller that has just read the boot clock.
    ///
    /// # Errors
    /// As [`Callers::renew`].
    pub fn renew_at(&self, known: &mut Arc<KnownCaller>, expiry: KeyExpiry, boottime: Duration) -> Result<(), Error> {
        if !self.lease.is_valid(boottime) {
            return Err(Error::NoLeader);
        } else if known.is_root() {
            return Ok(());
        }
        if known.control_version != self.control_version() {
            *known = self.find(known.hash)?;
        }
        self.refuse_unserved(known, expiry)
    }

    /// Whether [`Callers::renew`] would change nothing, and could fail only for the lack of a lease. It reads no clock.
    pub fn is_current(&self, known: &KnownCaller) -> bool {
        (known.is_root() || known.control_version == self.control_version())
            && known.caller.absence.is_none()
            && !known.caller.has_expired(|| u64::MAX)
    }

    /// Takes one token for a data operation.
    ///
    /// # Errors
    /// [`Error::RateLimited`] if the bucket is empty; [`Error::NoLeader`] if the node has no share of the rate limits.
    pub fn take_token(&self, known: &KnownCaller) -> Result<(), Error> {
        let Some(bucket) = &known.bucket else { return Ok(()) };
        let now_ns = self.token_clock.read(|| boottime_ns(&*self.env));
        bucket.take(now_ns, known.caller.entity.limits[Limit::RatePerSecond]).map_err(refusal)
    }

    pub(super) fn control_version(&self) -> u64 {
        self.values.control_version() + self.bound_changes.load(Acquire)
    }

    fn find(&self, hash: ApiKeyHash) -> Result<Arc<KnownCaller>, Error> {
        // Read the version before the state, so that a cache entry never claims a newer version than its data has.
        let control_version = self.control_version();
        let remembered = self.known.pin().get(&hash).filter(|known| known.control_version == control_version).cloned();
        match remembered {
            Some(known) => Ok(known),
            None => self.look_up(hash, control_version),
        }
    }

    /// Refuses an API key that has expired, or whose tenant this cluster does not serve.
    fn refuse_unserved(&self, known: &KnownCaller, expiry: KeyExpiry) -> Result<(), Error> {
        if expiry == KeyExpiry::Unchecked && known.caller.has_expired(|| self.env.unix_ms()) {
            known.refuse_login(&*self.env, (Refusal::KeyExpired, "The API key has expired"), String::new());
            return Err(Error::Unauthorized);
        }
        match &known.caller.absence {
            None => Ok(()),
            Some(absence) => Err(Error::Absent(absence.clone())),
        }
    }

    /// Delays the `refusal` of a request that may have met a freeze, and replaces it once the tenant has moved. The client
    /// then goes to the target at once, instead of pausing for a second.
    pub async fn await_move(&self, key: &str, refusal: &mut Error) {
        for _ in 0..MOVE_POLLS_MAX {
            match self.authenticate(key) {
                Err(moved @ Error::Absent(Absence::Moved(_))) => return *refusal = moved,
                Err(Error::Absent(Absence::Frozen)) => {}
                // This node may not have applied the freeze that the leader has reported.
                Ok(_) if matches!(refusal, Error::Absent(_)) => {}
                Ok(_) | Err(_) => return,
            }
            sleep(MOVE_POLL).await;
        }
    }

    /// The caller that represents the root key.
    pub fn root(&self) -> Arc<KnownCaller> {
        self.root.clone()
    }

    /// Whether `key` is the root key.
    pub fn is_root(&self, key: &str) -> bool {
        self.is_root_hash(&hash_api_key(key))
    }

    fn is_root_hash(&self, hash: &ApiKeyHash) -> bool {
        self.root_hashes.iter().fold(Choice::from(0), |found, root| found | is_equal(hash, root)).into()
    }

    fn look_up(&self, hash: ApiKeyHash, control_version: u64) -> Result<Arc<KnownCaller>, Error> {
        let state = self.values.local();
        let (kind, bucket, meter, mut caller) = if let Some(caller) = state.caller(&hash)? {
            if hash.is_of_password() {
                self.passwords.note_holder(hash, caller.id);
            }
            (Kind::Tenant, Some(self.rates.bucket(caller.entity.scope)), self.stats.meter(caller.entity.scope), caller)
        } else if let Some(operator) = state.operator(&hash)? {
            (Kind::Operator(operator.role), None, Arc::default(), operator_caller(operator))
        } else {
            self.known.pin().remove(&hash);
            return self.find(self.passwords.salted_since(&hash, &state)?.ok_or(Error::Unauthorized)?);
        };
        let (limits, value_bytes_max) = (&mut caller.entity.limits, self.value_bytes_max.load(Relaxed));
        if limits[Limit::MaxValueSize] > value_bytes_max {
            *limits = limits.with(Limit::MaxValueSize, value_bytes_max);
        }
        let journal = meter.journals.of(&caller, &self.stats.census);
        let known = Arc::new(KnownCaller { caller, kind, hash, meter, journal, bucket, control_version });
        self.known.pin().insert(hash, known.clone());
        Ok(known)
    }

    /// Bounds the tenants' limits on values, on open connections too.
    pub(crate) fn bound_values(&self, bytes_max: u64) {
        if self.value_bytes_max.swap(bytes_max, Relaxed) != bytes_max {
            self.bound_changes.fetch_add(1, Release);
        }
    }

    /// Checks that this node holds a valid share of the cluster-wide rate limits. Without one, it refuses tenants' data
    /// operations. The root key is not affected.
    ///
    /// # Errors
    /// [`Error::NoLeader`] while the node has no share of the limits.
    pub fn check_shares(&self) -> Result<(), Error> {
        let is_valid = self.rates.is_valid(boottime_ns(&*self.env));
        if is_valid { Ok(()) } else { Err(Error::NoLeader) }
    }

    /// Drops state that the next request can rebuild: cache entries of an older control version, and full token buckets
    /// that no entry refers to. Called periodically, so that deleted API keys leak no memory.
    pub fn sweep(&self) {
        self.passwords.sweep(|key| self.identify(key).is_some());
        let control_version = self.control_version();
        self.known.pin().retain(|_, known| known.control_version == control_version);
        self.rates.sweep(boottime_ns(&*self.env));
    }
}

/// Compares two hashes in constant time, as two 128-bit words. A bytewise comparison would cost about a thirtieth of a
/// whole `get` request.
pub(crate) fn is_equal(one: &ApiKeyHash, other: &ApiKeyHash) -> Choice {
    let halves = |hash: &ApiKeyHash| {
        let (high, low) = hash.0.split_at(16);
        [high, low].map(|half| u128::from_ne_bytes(half.try_into().expect("a half has 16 bytes")))
    };
    let ([one_high, one_low], [other_high, other_low]) = (halves(one), halves(other));
    one_high.ct_eq(&other_high) & one_low.ct_eq(&other_low)
}

/// Hashes an API key with SHA-256. The cluster stores only this hash. That of a password's key is [marked](ApiKeyHash::OF_PASSWORD).
pub fn hash_api_key(key: &str) -> ApiKeyHash {
    let mut hash = ApiKeyHash(Sha256::digest(key.as_bytes()).into());
    if key.starts_with(DERIVED) {
        hash.0[..ApiKeyHash::OF_PASSWORD.len()].copy_from_slice(&ApiKeyHash::OF_PASSWORD);
    }
    hash
}

/// Builds the [`Caller`] for an operator. Operators own no data, so its rights cover no key.
fn operator_caller(operator: Operator) -> Caller {
    let Operator { id, name, expires_at_unix_ms, role: _ } = operator;
    let (root, rights) = (Caller::root(), Rights::new(Vec::new(), Vec::new()));
    let entity = Entity { id, scope: ScopeId(id.0), name, expires_at_unix_ms, rights: rights.clone(), ..root.entity };
    Caller { id, entity, rights, ..root }
}
