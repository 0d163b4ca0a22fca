//! Knows which keys of the Cache are in use on any node, and chooses the keys to evict.
//!
//! 1. A read or a write leaves its key's fingerprint in a list. A task moves the lists into each scope's table (`table.rs`).
//! 2. Another task reports them to the other nodes. Nothing of this is in the log, and a lost report only makes some keys look older.
//! 3. So every node has about the same tables, and a new leader knows what the last one knew. A process that starts copies the tables of another node.
//! 4. To evict, a node ranks a random sample of the scope's keys. Its command names the victims, so all replicas remove the same keys.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use consensus::{
    Rest,
    env::{self, Env},
};
use parking_lot::Mutex;
use peer::message::{Access, Ask};
use state::{
    Fault,
    bounds::EVICT_KEYS_MAX,
    command::Victim,
    feature::Feature,
    ids::ScopeId,
    kv::{Fingerprint, Key},
    query::Reader,
};
use storage::memory::MemoryView;
use tokio::{
    sync::{Mutex as AsyncMutex, Notify, OwnedMutexGuard, SetOnce},
    time::{Instant, sleep},
};

use self::table::UseTable;
use crate::{cluster::Cluster, feature_level};

mod copy;
mod table;

/// How long uses are collected.
const PAUSE: Duration = Duration::from_millis(20);
const REPORT_WAIT_MAX: Duration = Duration::from_millis(200);
/// How often the tables of scopes without uses are fitted to their keys.
const FIT_INTERVAL: Duration = Duration::from_secs(5);
/// The most uses of one scope that wait, and of all together. Further ones are dropped.
const SCOPE_USES_MAX: usize = 1 << 17;
const USES_MAX: usize = 1 << 20;
/// The tables may take this part of the Cache's limit, beside it.
const MEMORY_DIVISOR: u64 = 24;
/// A larger table is resized on a thread that may block.
const SMALL_BUCKETS: usize = 256;
/// A sample has so many keys for each victim, and at least so many in all.
const SAMPLE_FACTOR: usize = 8;
const SAMPLE_KEYS_MIN: usize = 256;
/// A sample is larger by the number of spared keys, up to this.
const SAMPLE_SPARED_MAX: usize = 4_096;
/// One step takes no further victim once their names have so many bytes.
const VICTIM_NAMES_BYTES_MAX: usize = 64 << 10;

type Uses = BTreeMap<ScopeId, Vec<(Fingerprint, Access)>>;

/// The uses that a task has yet to take.
#[derive(Default)]
struct Pending {
    uses: Mutex<Uses>,
    added: Notify,
}

impl Pending {
    fn add(&self, scope: ScopeId, keys: impl IntoIterator<Item = (Fingerprint, Access)>) {
        let mut uses = self.uses.lock();
        if uses.is_empty() {
            self.added.notify_one();
        }
        let uses_max = SCOPE_USES_MAX.min(USES_MAX / (uses.len() + 1));
        let of_scope = uses.entry(scope).or_default();
        of_scope.extend(keys.into_iter().take(uses_max.saturating_sub(of_scope.len())));
    }

    fn take(&self, scope: ScopeId) -> Vec<(Fingerprint, Access)> {
        self.uses.lock().remove(&scope).unwrap_or_default()
    }

    fn scopes(&self) -> Vec<ScopeId> {
        self.uses.lock().keys().copied().collect()
    }
}

/// What a node knows about the use of the keys of all scopes that allow eviction.
#[derive(Default)]
pub struct KeyUse {
    /// The uses on this node and on others that are in no table yet.
    own: Pending,
    reported: Pending,
    /// The uses on this node that the others have not been told.
    unreported: Pending,
    tables: Mutex<BTreeMap<ScopeId, Arc<AsyncMutex<UseTable>>>>,
    memory_bytes: AtomicUsize,
    bytes_max: u64,
    /// Set once this process has copied another node's tables, or has found none.
    has_started: SetOnce<()>,
}

impl KeyUse {
    /// Empty tables, for a Cache of this size.
    pub(crate) fn new(cache_bytes: u64) -> Self {
        Self { bytes_max: cache_bytes / MEMORY_DIVISOR, ..Self::default() }
    }

    /// Records reads or writes of keys in the Cache.
    pub fn record<'a>(&self, scope: ScopeId, access: Access, keys: impl IntoIterator<Item = &'a Key>) {
        self.own.add(scope, keys.into_iter().map(|key| (key.fingerprint(), access)));
    }

    /// Takes another node's report.
    pub(crate) fn receive(&self, uses: Vec<(ScopeId, Vec<(Fingerprint, Access)>)>) {
        uses.into_iter().for_each(|(scope, keys)| self.reported.add(scope, keys));
    }

    /// The memory of the tables, as of a few seconds ago.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes.load(Relaxed)
    }

    /// Waits until this process knows what the other nodes know.
    pub async fn await_start(&self) {
        self.has_started.wait().await;
    }

    /// Chooses the keys for one step of eviction, which frees up to `bytes`. None of them is `spared`.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub async fn choose(
        &self,
        env: &dyn Env,
        state: &Reader<MemoryView>,
        (scope, bytes): (ScopeId, u64),
        spared: &BTreeSet<Fingerprint>,
    ) -> Result<Vec<Victim>, Fault> {
        let usage = state.usage(scope)?;
        let expected = bytes.div_ceil((usage.bytes / usage.keys.max(1)).max(1)).min(EVICT_KEYS_MAX.into()) as usize;
        let count = SAMPLE_KEYS_MIN.max(SAMPLE_FACTOR * expected + spared.len().min(SAMPLE_SPARED_MAX));
        let (seed, mut draws) = (env.random_u64(), 0_u64..);
        // Multiples of the golden ratio spread evenly, however many are taken.
        let random = || {
            seed.wrapping_add(draws.next().unwrap_or(0).wrapping_mul(0x9e37_79b9_7f4a_7c15)) as f64 / u64::MAX as f64
        };
        let sample = state.sample(scope, count, random)?;
        let victims_max =
            if sample.len() as u64 == usage.keys { sample.len() } else { sample.len().div_ceil(SAMPLE_FACTOR) };

        let mut table = self.updated_table(env, scope, (usage.keys, state.totals()?.keys)).await;
        let ranked = table.rank(sample.iter().map(|candidate| candidate.fingerprint)).into_iter().map(|at| &sample[at]);
        let (mut victims, mut freed_bytes, mut name_bytes) = (Vec::new(), 0, 0);
        for candidate in
            ranked.filter(|it| !spared.contains(&it.fingerprint)).take(victims_max.min(EVICT_KEYS_MAX as usize))
        {
            let victim = candidate.to_victim()?;
            (freed_bytes, name_bytes) = (freed_bytes + candidate.size_bytes, name_bytes + victim.key.stored().len());
            victims.push(victim);
            if freed_bytes >= bytes || name_bytes >= VICTIM_NAMES_BYTES_MAX {
                break;
            }
        }
        table.evict(victims.iter().map(|victim| victim.key.fingerprint()));
        Ok(victims)
    }

    /// The scope's table, of the right size and with all uses so far.
    async fn updated_table(
        &self,
        env: &dyn Env,
        scope: ScopeId,
        (keys, all_keys): (u64, u64),
    ) -> OwnedMutexGuard<UseTable> {
        let wanted = UseTable::buckets_for(keys, all_keys, self.bytes_max);
        let table = self.tables.lock().entry(scope).or_insert_with(|| Arc::new(UseTable::new(1, 0).into())).clone();
        let mut table = table.lock_owned().await;
        if wanted > table.buckets() + table.buckets() / 4 || wanted + wanted / 4 + 1 < table.buckets() {
            let is_small = wanted.max(table.buckets()) <= SMALL_BUCKETS;
            let resize = move || {
                table.resize(wanted);
                table
            };
            table = if is_small { resize() } else { env::blocking(env, resize).await };
        }
        table.set_keys(keys);
        let own = self.own.take(scope);
        self.reported.take(scope).iter().chain(&own).for_each(|(key, access)| table.record(*key, *access));
        if !own.is_empty() {
            self.unreported.add(scope, own);
        }
        table
    }

    /// Updates a scope's table, or drops it if the scope has no keys. Returns its memory.
    async fn update(&self, cluster: &Cluster, scope: ScopeId) -> usize {
        // A state that cannot be read stops the node when it next applies an entry.
        let state = cluster.cache.load().as_ref().map(|cache| cache.group.local());
        let keys = state.and_then(|it| Some((it.usage(scope).ok()?.keys, it.totals().ok()?.keys))).unwrap_or_default();
        let bytes = self.updated_table(&*cluster.env, scope, keys).await.memory_bytes();
        if keys.0 == 0 {
            self.tables.lock().remove(&scope);
        }
        tokio::task::coop::consume_budget().await;
        bytes
    }
}

/// Keeps the tables of this node and of the others up to date. Never returns.
pub(crate) async fn run(cluster: Arc<Cluster>, key_use: Arc<KeyUse>) {
    copy::copy_tables(&cluster, &key_use).await;
    _ = key_use.has_started.set(());
    tokio::join!(absorb(&cluster, &key_use), report(&cluster, &key_use), fit_tables(&cluster, &key_use));
}

async fn absorb(cluster: &Cluster, key_use: &KeyUse) {
    loop {
        let mut scopes = [key_use.own.scopes(), key_use.reported.scopes()].concat();
        if scopes.is_empty() {
            tokio::select! {
                biased;
                () = key_use.own.added.notified() => {}
                () = key_use.reported.added.notified() => {}
            }
        }
        scopes.sort_unstable();
        scopes.dedup();
        for scope in scopes {
            key_use.update(cluster, scope).await;
        }
        sleep(PAUSE).await;
    }
}

async fn report(cluster: &Cluster, key_use: &KeyUse) {
    loop {
        key_use.unreported.added.notified().await;
        let (uses, next_at) = (mem::take(&mut *key_use.unreported.uses.lock()), Instant::now() + PAUSE);
        if !uses.is_empty() && Feature::Victims.is_in(feature_level::current(cluster)) {
            cluster.ask_others(&Ask::KeysUsed(uses.into_iter().collect()), REPORT_WAIT_MAX).await;
        }
        tokio::time::sleep_until(next_at).await;
    }
}

async fn fit_tables(cluster: &Cluster, key_use: &KeyUse) {
    let member = || cluster.cache.load().as_ref().map(|cache| cache.group.member());
    let (mut timer, mut last_member) = (cluster.timer(FIT_INTERVAL), member());
    loop {
        timer.wait(Rest::UntilEvent).await;
        if member() != last_member {
            // The node has dropped its copy of the Cache, and the tables with it.
            copy::copy_tables(cluster, key_use).await;
            last_member = member();
        }
        let (scopes, mut bytes): (Vec<_>, _) = (key_use.tables.lock().keys().copied().collect(), 0);
        for scope in scopes {
            bytes += key_use.update(cluster, scope).await;
        }
        key_use.memory_bytes.store(bytes, Relaxed);
    }
}
