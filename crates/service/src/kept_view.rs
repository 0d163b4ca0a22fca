//! Views that wait for a client. Such a view keeps the old versions of all tenants' rows alive, so it is checked now and then:
//!
//! 1. While its scope is unchanged, it is replaced by the newest view, and so keeps nothing.
//! 2. Otherwise its tenant is charged for what was replaced since, from `work_bytes_in_flight_max`. Views of one tenant share
//!    their versions, so each is charged only up to the next newer one.
//! 3. It is dropped if that memory is refused, or after [`AGE_MAX`]. A view of the Value Store also keeps files that compaction has
//!    replaced, and is dropped when the disk is full.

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
    held: Held,
}

impl KeptView {
    /// A reader for one step, or `None` if the view was dropped.
    pub fn reader(&self) -> Option<AnyReader> {
        self.0.lock().as_ref().map(|kept| kept.reader.clone())
    }
}

impl Service {
    /// Keeps a view of the caller's scope that was just taken.
    pub fn keep_view(&self, reader: AnyReader, caller: &Arc<KnownCaller>) -> Result<KeptView, Error> {
        let (store, usage, caller) = (reader.store(), reader.usage(caller.scope())?, caller.clone());
        let (feed, footprint) = self.feed(store).zip(self.footprint(store)).ok_or(Error::NoLeader)?;
        let kept = Kept { reader, caller, usage, feed, footprint, taken_at: Instant::now(), held: Held::default() };
        let kept = Arc::new(Mutex::new(Some(kept)));
        self.kept_views.0.lock().push(Arc::downgrade(&kept));
        Ok(KeptView(kept))
    }

    /// Renews, charges or drops each view.
    pub(crate) fn check_kept_views(&self) {
        let mut views = Vec::new();
        self.kept_views.0.lock().retain(|view| view.upgrade().map(|view| views.push(view)).is_some());
        // The newest views get their memory first.
        views.iter().for_each(|view| view.lock().iter_mut().for_each(|kept| kept.held = Held::default()));
        let mut newer = HashMap::new();
        for view in views.iter().rev() {
            let _freed_without_the_lock = view.lock().take_if(|kept| self.check_view(kept, &mut newer).is_none());
        }
    }

    /// Returns `None` if the view must go. `newer` has the replaced bytes at each scope's next newer view.
    fn check_view(&self, kept: &mut Kept, newer: &mut HashMap<(ScopeId, Store), u64>) -> Option<()> {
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
        let until_bytes = newer.get(&(scope, store)).unwrap_or(&now.replaced_bytes);
        let bytes = memory_bytes.min(until_bytes.saturating_sub(replaced_bytes)) as usize;
        kept.held.resize(&self.in_flight.work_bytes, kept.caller.scope_in_flight(), bytes).ok()?;
        newer.insert((scope, store), replaced_bytes);
        Some(())
    }

    fn footprint(&self, store: Store) -> Option<Footprint> {
        match store {
            Store::Values => Some(self.values.footprint()),
            Store::Cache => self.cache().map(|cache| cache.group.footprint()),
        }
    }
}
