//! Views that wait for a client. Such a view keeps the old versions of all tenants' rows alive, so it is checked now and then:
//!
//! 1. While its scope is unchanged, it is replaced by the newest view, and so keeps nothing.
//! 2. Otherwise its tenant is charged for what was replaced since, from `work_bytes_in_flight_max`. Views of one tenant share
//!    their versions, so each is charged only up to the next newer one.
//! 3. It is dropped if that memory is refused or exceeds half of the tenant's share, unless it is young and its client keeps
//!    reading. The charge is an estimate, which is far too high if few keys change often.
//! 4. It is dropped after [`AGE_MAX`]. A view of the Value Store also keeps files that compaction has replaced, and is dropped
//!    when the disk is full.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use feed::Feed;
use parking_lot::Mutex;
use state::{
    apply::Footprint,
    ids::{ScopeId, Store},
    query::Usage,
};
use tokio::time::Instant;

use crate::{AnyReader, Error, Service, admission::callers::KnownCaller, ledger::Held};

const AGE_MAX: Duration = Duration::from_secs(300);
/// A view outlives a refusal up to this age, while its client pauses no longer than this.
const YOUTH: Duration = Duration::from_secs(30);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// One scope's data at one moment, for as long as the node can afford it.
pub struct KeptView(Arc<Mutex<Option<Kept>>>);

/// The views of a node, the oldest first.
#[derive(Default)]
pub(crate) struct KeptViews(Mutex<Vec<Weak<Mutex<Option<Kept>>>>>);

struct Kept {
    reader: AnyReader,
    caller: Arc<KnownCaller>,
    usage: Usage,
    /// Tells one generation of the Cache from the next.
    feed: Arc<Feed>,
    footprint: Footprint,
    taken_at: Instant,
    read_at: Instant,
    held: Held,
}

struct Newer {
    /// [`Footprint::replaced_bytes`] at the oldest of them.
    replaced_bytes: u64,
    /// What further views may hold.
    free_bytes: u64,
}

impl KeptView {
    /// A reader for one step, or `None` if the view was dropped.
    pub fn reader(&self) -> Option<AnyReader> {
        let mut kept = self.0.lock();
        let Kept { reader, read_at, .. } = kept.as_mut()?;
        *read_at = Instant::now();
        Some(reader.clone())
    }
}

impl Service {
    /// Keeps a view of the caller's scope that was just taken.
    pub fn keep_view(&self, reader: AnyReader, caller: &Arc<KnownCaller>) -> Result<KeptView, Error> {
        let (store, usage, caller) = (reader.store(), reader.usage(caller.scope())?, caller.clone());
        let (feed, footprint) = self.feed(store).zip(self.footprint(store)).ok_or(Error::NoLeader)?;
        let now = Instant::now();
        let kept = Kept { reader, caller, usage, feed, footprint, taken_at: now, read_at: now, held: Held::default() };
        let kept = Arc::new(Mutex::new(Some(kept)));
        self.kept_views.0.lock().push(Arc::downgrade(&kept));
        Ok(KeptView(kept))
    }

    /// Renews, charges or drops each view.
    pub(crate) fn check_kept_views(&self) {
        let mut views = Vec::new();
        self.kept_views.0.lock().retain(|view| view.upgrade().map(|view| views.push(view)).is_some());
        let mut newer = HashMap::new();
        for view in views.iter().rev() {
            let _freed_without_the_lock = view.lock().take_if(|kept| self.check_view(kept, &mut newer).is_none());
        }
    }

    /// Returns `None` if the view must go. `newer` tells of each scope's newer views.
    fn check_view(&self, kept: &mut Kept, newer: &mut HashMap<(ScopeId, Store), Newer>) -> Option<()> {
        let (scope, store) = (kept.caller.scope(), kept.reader.store());
        let (now, newest) = (self.footprint(store)?, self.local_reader(store)?);
        self.has_feed(store, &kept.feed).then_some(())?;
        if newest.usage(scope).ok()? == kept.usage {
            (kept.reader, kept.footprint, kept.taken_at) = (newest, now, Instant::now());
            return Some(());
        }
        if kept.taken_at.elapsed() > AGE_MAX || (store == Store::Values && self.values.is_disk_full()) {
            return None;
        }
        let Footprint { memory_bytes, replaced_bytes, .. } = kept.footprint;
        let pool = &self.in_flight.work_bytes;
        let none = Newer { replaced_bytes: now.replaced_bytes, free_bytes: pool.share_max() as u64 / 2 };
        let newer = newer.entry((scope, store)).or_insert(none);
        let bytes = memory_bytes.min(newer.replaced_bytes.saturating_sub(replaced_bytes));
        let charged_bytes = bytes.min(newer.free_bytes);
        let is_held = kept.held.resize(pool, kept.caller.scope_in_flight(), charged_bytes as usize).is_ok();
        let is_excused = kept.taken_at.elapsed() < YOUTH && kept.read_at.elapsed() < PAUSE_MAX;
        ((is_held && charged_bytes == bytes) || is_excused).then_some(())?;
        *newer = Newer { replaced_bytes, free_bytes: newer.free_bytes - charged_bytes };
        Some(())
    }

    fn footprint(&self, store: Store) -> Option<Footprint> {
        match store {
            Store::Values => Some(self.values.footprint()),
            Store::Cache => self.cache().map(|cache| cache.group.footprint()),
        }
    }
}
