//! A node for tests: both stores as state machines in memory, without a log.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use state::{
    api_keys::Caller,
    apply::{Payload, StateMachine},
    command::{Batch, Command, Expire, Mode, RaiseLevel, Write, Writes},
    feature::FEATURE_LEVEL,
    ids::{Position, ScopeId, Slot, Store},
    kv::Key,
    outcome::{Outcome, WritesOutcome},
};
use storage::memory::MemoryEngine;

use crate::{
    error::{Abort, Error},
    host::{Caches, Figures, Host, QueueName, Ticket, Waiter},
    libraries::Libraries,
    views::Views,
    work::Work,
};

/// The Unix time at which a node starts, in milliseconds: 2026-01-01.
const START_MS: u64 = 1_767_225_600_000;

/// The stores of one caller, the root key.
pub struct Node {
    /// The caller.
    pub caller: Caller,
    /// Whether every key has a blocked client, for [`Host::has_waiters`].
    pub has_waiters: bool,
    stores: [Mutex<StateMachine<MemoryEngine>>; 2],
    caches: Caches,
    began: Instant,
    /// The Unix time in milliseconds, from the first [tick](Node::tick) on.
    stopped_ms: OnceLock<AtomicU64>,
}

impl Node {
    /// A node with empty stores, whose random numbers follow from `seed`. Only the Cache is told the feature level, so that
    /// tests meet sorted sets with and without trees.
    pub fn new(seed: u64) -> Self {
        let open = |store| StateMachine::open(Arc::new(MemoryEngine::new()), store).expect("an empty store opens");
        let stores = [Store::Values, Store::Cache].map(|store| Mutex::new(open(store)));
        let node = Self {
            caller: Caller::root(),
            has_waiters: false,
            stores,
            caches: Caches::new(1 << 28, seed),
            began: Instant::now(),
            stopped_ms: OnceLock::new(),
        };
        node.append(Store::Cache, Payload::Membership(&[]));
        let raise = RaiseLevel { level: FEATURE_LEVEL, membership: Position { term: 1, index: 1 } };
        node.apply(Store::Cache, vec![Command::RaiseLevel(raise)]);
        node
    }

    /// The bounds of a transaction that has all the time it needs.
    pub fn work() -> Work<'static> {
        Work::new(Instant::now, Instant::now() + Duration::from_secs(3_600), Some(Duration::ZERO), &|_| Ok(()))
    }

    /// Moves the clock a millisecond forward, and keeps it there.
    pub fn tick(&self) {
        let now_ms = self.unix_ms();
        self.stopped_ms.get_or_init(|| now_ms.into()).fetch_add(1, Ordering::Relaxed);
    }

    /// Takes the views that an aborted command needs.
    pub fn provide(&self, views: &mut Views, need: &Abort) {
        let reader = |store| crate::Snapshot::Memory(self.store(store).reader());
        match *need {
            Abort::NeedsView(store) => views.insert(store, reader(store), self.unix_ms()),
            Abort::NeedsAlignment(store) => {
                [Views::other(store), store]
                    .into_iter()
                    .for_each(|store| self.provide(views, &Abort::NeedsView(store)));
                views.align(reader(store));
            }
            Abort::HasExpired(store, _) => {
                self.apply(store, Vec::new());
                self.provide(views, &Abort::NeedsView(store));
            }
            _ => panic!("no view helps after {need:?}"),
        }
    }

    /// Removes the keys that have expired, as a leader does in the background.
    pub fn remove_expired(&self, store: Store) {
        let due = self.store(store).reader().expiries_due(Slot::FIRST, self.unix_ms()).expect("memory is sound");
        for (scope, slot) in due.scopes {
            self.apply(store, vec![Command::Expire(Expire { scope, slot, keys_max: 1_000 })]);
        }
    }

    /// Applies writes to a store.
    pub fn write(&self, store: Store, writes: Arc<[Write]>, mode: Mode) -> WritesOutcome {
        match self.apply(store, vec![Command::Writes(Writes::of_root(writes, mode))]).pop() {
            Some(Outcome::Writes(outcome)) => outcome,
            other => panic!("writes were answered with {other:?}"),
        }
    }

    fn apply(&self, store: Store, commands: Vec<Command>) -> Vec<Outcome> {
        self.append(store, Payload::Batch(&Batch { time_unix_ms: self.unix_ms(), commands }))
    }

    fn append(&self, store: Store, payload: Payload<'_>) -> Vec<Outcome> {
        let mut machine = self.store(store);
        let index = machine.applied().position.map_or(0, |last| last.index) + 1;
        let mut applying = machine.begin();
        let outcomes = applying.apply(Position { term: 1, index }, payload).expect("memory is sound");
        applying.commit().expect("memory is sound");
        outcomes
    }

    fn store(&self, store: Store) -> MutexGuard<'_, StateMachine<MemoryEngine>> {
        self.stores[store as usize].lock().expect("no test has panicked")
    }
}

impl Host for Node {
    fn value_bytes_max(&self) -> usize {
        state::bounds::VALUE_BYTES_MAX_DEFAULT
    }

    fn feature_level(&self) -> u32 {
        FEATURE_LEVEL
    }

    fn unix_ms(&self) -> u64 {
        match self.stopped_ms.get() {
            Some(stopped_ms) => stopped_ms.load(Ordering::Relaxed),
            None => START_MS + self.began.elapsed().as_millis() as u64,
        }
    }

    fn unix_offset_ms(&self, _: Store) -> Option<i64> {
        Some(0)
    }

    fn caches(&self) -> &Caches {
        &self.caches
    }

    fn libraries(&self, scope: ScopeId) -> Result<Libraries, Error> {
        self.caches.libraries(scope, &self.store(Store::Values).reader())
    }

    fn record_access(&self, _: ScopeId, _: &Key) {}

    fn has_watcher(&self, _: Store, _: ScopeId, key: &Key) -> bool {
        key.as_bytes().starts_with(b"watched")
    }

    fn receivers(&self, _: &state::api_keys::Entity, _: bool, _: &[u8]) -> usize {
        0
    }

    fn connections_max(&self, _: &state::api_keys::Entity) -> u64 {
        1
    }

    fn cache_bytes_max(&self) -> u64 {
        u64::MAX
    }

    fn quorum(&self, _: Store) -> usize {
        1
    }

    fn figures(&self, _: &state::api_keys::Entity, _: bool) -> Result<Figures, Error> {
        Ok(Figures::default())
    }

    fn is_next(&self, _: QueueName<'_>, _: Waiter, length: u64) -> bool {
        length > 0
    }

    fn has_waiters(&self, _: QueueName<'_>, _: u64) -> bool {
        self.has_waiters
    }

    fn leave(&self, _: QueueName<'_>, _: Ticket) {}
}
