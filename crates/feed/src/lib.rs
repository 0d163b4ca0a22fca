//! The feed of one replica: passes the changes and messages that it has committed on to the readers on its node.
//!
//! 1. The state machine records the changes of [watched](Feed::watch) scopes, and all published messages.
//! 2. After each commit it [publishes](Applying::publish) that record here. So no reader sees a change before its
//!    commit, and every replica can serve readers.
//! 3. Changes go into their scope's [`History`], which is bounded in bytes. A watcher is only a [`Cursor`] into it, so a
//!    slow one holds no memory and slows no writer. Once the history has dropped its next change, it must start again.
//! 4. Messages go into the [`Inbox`] of their scope, if it has one on this node. They have no history.
//! 5. An [`AbsentKey`] has its scope recorded too, and keeps only whether the key has appeared.
//! 6. A history also keeps a few [ranks](Rank) of its scope's keys exact.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use parking_lot::{Mutex, RwLock};
use state::{
    Fault,
    changes::{IsWatched, Recorded},
    ids::ScopeId,
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use self::absent::AbsentKeys;
pub use self::{
    absent::AbsentKey,
    cursor::{Cursor, Event, Reset, Selection},
    history::History,
    inbox::Inbox,
    prefixes::Prefixes,
    ranks::{Rank, Ranks},
    waiters::Filter,
};

mod absent;
mod cursor;
mod history;
mod inbox;
mod prefixes;
mod ranks;
#[cfg(test)]
mod tests;
mod waiters;

/// The most bytes of one scope's history in one store. The changes of the newest transaction may exceed it.
pub const SCOPE_BYTES_MAX: usize = 16 << 20;
/// A larger change or message gets room of its own, so that the next one does not push it out before anybody has read it.
const LARGE_BYTES: usize = SCOPE_BYTES_MAX / 2;
/// The most bytes of all histories of one store on a node.
pub const FEED_BYTES_MAX: usize = 64 << 20;
/// How long a scope's changes are still recorded after its last watcher has left.
pub const WATCHED_TIME: Duration = Duration::from_secs(120);

/// The changes and messages of one replica of one store.
#[derive(Default)]
pub struct Feed {
    histories: RwLock<BTreeMap<ScopeId, Arc<History>>>,
    /// Whether `histories` has an entry.
    is_any_watched: AtomicBool,
    absent: AbsentKeys,
    /// The bytes of all histories.
    bytes: AtomicUsize,
    bytes_max: AtomicUsize,
    inboxes: Mutex<BTreeMap<ScopeId, Vec<Weak<Inbox>>>>,
    /// Grows by one when a transaction begins and when it ends, so it is odd while one is being applied.
    transactions: AtomicU64,
    position: AtomicU64,
    /// The revision of a scope before its first write.
    first_revision: u64,
}

/// Announces a transaction of the state machine, until it is published or dropped.
pub struct Applying<'a>(&'a Arc<Feed>);

impl Feed {
    /// The feed of a state at `position`, whose scopes begin at `first_revision`.
    pub fn new(first_revision: u64, position: u64) -> Arc<Self> {
        Arc::new(Self {
            position: position.into(),
            first_revision,
            bytes_max: FEED_BYTES_MAX.into(),
            ..Self::default()
        })
    }

    /// Bounds all histories together, in place of [`FEED_BYTES_MAX`].
    pub fn set_bytes_max(&self, bytes: usize) {
        self.bytes_max.store(bytes, SeqCst);
    }

    /// Announces a transaction. Call it before asking which scopes to record.
    pub fn applying(self: &Arc<Self>) -> Applying<'_> {
        self.transactions.fetch_add(1, SeqCst);
        Applying(self)
    }

    /// The position of the last log entry whose messages are in their inboxes.
    pub fn position(&self) -> u64 {
        self.position.load(SeqCst)
    }

    /// A scope's revision as watchers count it. Even a scope that was never written has a revision of its generation.
    pub fn revision(&self, stored: u64) -> u64 {
        stored.max(self.first_revision)
    }

    /// Records the scope's changes from now on, and for [`WATCHED_TIME`]. `revision` reads the scope's revision from the
    /// newest state. When this returns, the history has every change after any view that is taken later.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub async fn watch(
        &self,
        scope: ScopeId,
        revision: impl FnOnce() -> Result<u64, Fault>,
    ) -> Result<Arc<History>, Fault> {
        let history = {
            let mut histories = self.histories.write();
            self.is_any_watched.store(true, SeqCst);
            histories.entry(scope).or_default().clone()
        };
        if !history.renew() {
            // A transaction that began earlier may not record this scope. Its changes must be in the first revision.
            let running = self.transactions.load(SeqCst);
            while running % 2 == 1 && self.transactions.load(SeqCst) == running {
                sleep(Duration::from_millis(1)).await;
            }
            history.begin(self.revision(revision()?));
        }
        Ok(history)
    }

    /// Returns the scopes that have watchers on this node, and drops the histories that nobody has needed lately.
    pub fn sweep(&self) -> Vec<ScopeId> {
        if !self.is_any_watched.load(SeqCst) {
            return Vec::new();
        }
        let (now, mut watched) = (Instant::now(), Vec::new());
        let mut histories = self.histories.write();
        let is_unused = |scope: &ScopeId, history: &mut Arc<History>| {
            if history.has_cursors() {
                history.renew();
                watched.push(*scope);
            }
            Arc::strong_count(history) == 1 && now > history.renewed_at() + WATCHED_TIME
        };
        let unused: Vec<_> = histories.extract_if(.., is_unused).collect();
        self.is_any_watched.store(!histories.is_empty(), SeqCst);
        drop(histories);
        self.bytes.fetch_sub(unused.iter().map(|(_, history)| history.bytes()).sum(), SeqCst);
        watched
    }

    /// As [`Feed::sweep`], for the scopes' [`Prefixes`].
    pub fn sweep_prefixes(&self) -> Vec<(ScopeId, Vec<u8>)> {
        let histories = self.histories.read();
        histories
            .iter()
            .flat_map(|(scope, history)| history.prefixes.sweep().into_iter().map(|prefix| (*scope, prefix)))
            .collect()
    }

    /// Whether a key is under one of its scope's [`Prefixes`].
    pub fn needs_value(&self, scope: ScopeId, key: &[u8]) -> bool {
        self.histories.read().get(&scope).is_some_and(|history| history.prefixes.cover(key))
    }

    /// Collects the scope's messages from now on, until the inbox is dropped. Each delivery notifies `arrivals`.
    pub fn listen(&self, scope: ScopeId, arrivals: Arc<Notify>) -> Arc<Inbox> {
        let (inbox, mut inboxes) = (Arc::new(Inbox::new(arrivals)), self.inboxes.lock());
        inboxes.retain(|_, of_scope| {
            of_scope.retain(|inbox| inbox.strong_count() > 0);
            !of_scope.is_empty()
        });
        inboxes.entry(scope).or_default().push(Arc::downgrade(&inbox));
        inbox
    }

    /// The bytes of all histories.
    pub fn history_bytes(&self) -> usize {
        self.bytes.load(SeqCst)
    }

    /// Runs `change` on a history, and counts the bytes that it adds or frees.
    fn resize(&self, history: &History, change: impl FnOnce(&History)) {
        // Only the state machine's thread changes a history's size.
        let before = history.bytes();
        change(history);
        self.bytes.fetch_add(history.bytes().wrapping_sub(before), SeqCst);
    }

    /// Shortens the longest histories until all fit, so that a busy tenant does not cost a quiet one its history.
    fn trim(&self, histories: &BTreeMap<ScopeId, Arc<History>>) {
        while self.history_bytes() > self.bytes_max.load(SeqCst)
            && let Some(longest) = histories.values().max_by_key(|history| history.bytes())
            && longest.bytes() > 0
        {
            self.resize(longest, |history| history.trim(history.bytes() / 8 * 7));
        }
    }
}

impl Applying<'_> {
    /// Tells which scopes the transaction must record; `None` if there is none.
    pub fn is_watched(&self) -> Option<IsWatched> {
        (self.0.is_any_watched.load(SeqCst) || self.0.absent.is_any()).then(|| {
            let feed = self.0.clone();
            Arc::new(move |scope| feed.histories.read().contains_key(&scope) || feed.absent.has_scope(scope))
                as IsWatched
        })
    }

    /// Passes on the record of the transaction, which has committed the entries up to `position`.
    pub fn publish(self, Recorded { mut changes, messages, resets }: Recorded, position: u64) {
        let feed = self.0;
        if !changes.is_empty() {
            feed.absent.note(&changes);
            let histories = feed.histories.read();
            // The sort is stable, and costs one pass if there is one scope.
            changes.sort_by_key(|(scope, _)| *scope);
            let mut changes = changes.into_iter().peekable();
            while let Some(scope) = changes.peek().map(|(scope, _)| *scope) {
                let of_scope = std::iter::from_fn(|| Some(changes.next_if(|(next, _)| *next == scope)?.1));
                match histories.get(&scope) {
                    Some(history) => feed.resize(history, |history| history.append(of_scope)),
                    None => of_scope.for_each(drop),
                }
            }
            feed.trim(&histories);
        }
        for (scope, revision) in resets {
            // A later change in the same transaction has restarted the history already.
            if let Some(history) = feed.histories.read().get(&scope).filter(|it| it.ring().last() < Some(revision)) {
                feed.resize(history, |history| history.skip_to(revision));
            }
        }
        if !messages.is_empty() {
            let inboxes = feed.inboxes.lock();
            for (scope, message) in messages {
                let of_scope = inboxes.get(&scope).into_iter().flatten().filter_map(Weak::upgrade);
                of_scope.for_each(|inbox| inbox.deliver(&message));
            }
        }
        feed.position.store(position, SeqCst);
    }

    /// Tells the readers that a snapshot has replaced the state, which skips all entries up to `position`. `revision`
    /// reads a scope's revision from the new state.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn skip_to(self, position: u64, revision: impl Fn(ScopeId) -> Result<u64, Fault>) -> Result<(), Fault> {
        let feed = self.0;
        for (scope, history) in &*feed.histories.read() {
            let revision = feed.revision(revision(*scope)?);
            feed.resize(history, |history| history.skip_to(revision));
        }
        feed.absent.miss();
        feed.inboxes.lock().values().flatten().filter_map(Weak::upgrade).for_each(|inbox| inbox.miss());
        feed.position.store(position, SeqCst);
        Ok(())
    }
}

impl Drop for Applying<'_> {
    fn drop(&mut self) {
        self.0.transactions.fetch_add(1, SeqCst);
    }
}
