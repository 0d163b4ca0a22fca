//! The keys that connections have read under `CLIENT TRACKING`, and that their clients may have cached.
//!
//! 1. A key is tracked before it is read, so the relay sees every change that the read does not.
//! 2. The relay turns the key's next change into an invalidation, and the key is forgotten. A *flush* does that for all keys.
//! 3. A connection sends its invalidations only when no reply is outstanding, so none overtakes the reply that it outdates.
//!
//! What a script reads, and which changes are a connection's own, is known only afterwards. So the connection *holds* all changes
//! while such a step runs, and then judges them by the step's [`Footprint`].

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    ops::RangeInclusive,
    sync::Arc,
};

use commands::tracking::{Mode, Reads, Tracking};
use serde::{Deserialize, Serialize};
use service::{admission::callers::KnownCaller, ledger::Reservation};
use state::{ids::Store, kv::Key};

use crate::{
    Name,
    hub::route::Route,
    hub::{Hub, Index},
    mailbox::{Cause, Delivery, Encoded, Mailbox},
};

/// A connection that has held more bytes of changes gets a flush.
const HELD_BYTES_MAX: usize = 4 << 20;

/// What one step has read and written. The order of the fields is the peers' format.
#[derive(Serialize, Deserialize)]
pub struct Footprint {
    /// The keys that it has read.
    pub reads: Reads,
    /// The store that it has changed, and revisions that are certainly its own. The last is that of its commit.
    pub commit: Option<(Store, RangeInclusive<u64>)>,
}

/// A change of a key, with its invalidation.
#[derive(Clone)]
pub(crate) struct Changed {
    pub(crate) store: Store,
    pub(crate) revision: u64,
    pub(crate) message: Arc<Encoded>,
}

/// The connections of one hub that track keys, by their ids.
#[derive(Default)]
pub(crate) struct Trackers {
    all: BTreeMap<u64, Tracker>,
    by_key: BTreeMap<Name, BTreeSet<u64>>,
    /// Those that look at every change, because they have prefixes or hold.
    broad: BTreeSet<u64>,
    /// The revision of each store before which the relay has passed on every change.
    reached: [u64; 2],
}

struct Tracker {
    options: Arc<Tracking>,
    caller: Arc<KnownCaller>,
    mailbox: Arc<Mailbox>,
    /// Set if the target of its `REDIRECT` is on another node.
    route: Option<Arc<Route>>,
    keys: BTreeMap<Name, Read>,
    /// With `NOLOOP`, its commits that the relay may not have passed yet.
    commits: Vec<(Store, RangeInclusive<u64>)>,
    /// The changes that it holds, and their bytes.
    held: Option<(Vec<Changed>, usize)>,
    /// Whether the target of its `REDIRECT` has missed the last invalidation.
    is_broken: bool,
}

struct Read {
    /// A revision whose changes the read has seen.
    seen: Option<(Store, u64)>,
    _memory: Reservation,
}

impl Tracker {
    /// Tells the client once that the target of its `REDIRECT` has missed an invalidation.
    fn set_broken(&mut self, is_broken: bool) {
        if let (false, true, Some(target)) =
            (mem::replace(&mut self.is_broken, is_broken), is_broken, self.options.redirect)
        {
            self.mailbox.push(Delivery { message: Arc::new(Encoded::id(target)), cause: Cause::Broken });
        }
    }
}

impl Trackers {
    pub(crate) fn note_route(&mut self, route: &Arc<Route>, is_broken: bool) {
        let users = self.all.values_mut().filter(|it| it.route.as_ref().is_some_and(|own| Arc::ptr_eq(own, route)));
        users.for_each(|tracker| tracker.set_broken(is_broken));
    }

    /// The trackers that must [hear](Index::hear) of the relay's next change.
    pub(crate) fn concerned(&mut self, store: Store, revision: u64, key: &[u8]) -> Vec<u64> {
        self.reached[store as usize] = revision;
        let is_concerned = |id: &&u64| self.all[*id].held.is_some() || self.all[*id].options.prefix_of(key).is_some();
        let readers = self.by_key.get(key).into_iter().flatten().filter(|id| !self.broad.contains(id));
        readers.chain(self.broad.iter().filter(is_concerned)).copied().collect()
    }

    fn unlist(&mut self, key: &[u8], id: u64) {
        if self.by_key.get_mut(key).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
            self.by_key.remove(key);
        }
    }

    fn of(&mut self, id: u64) -> &mut Tracker {
        self.all.get_mut(&id).expect("a tracker is listed for as long as its connection has it")
    }
}

impl Index {
    /// Tells a tracker of a change.
    pub(crate) fn hear(&mut self, id: u64, changed: &Changed) {
        let (Some(tracker), key) = (self.trackers.all.get_mut(&id), changed.message.subject()) else { return };
        if let Some((held, bytes)) = &mut tracker.held {
            *bytes += changed.message.bytes();
            return held.extend((*bytes <= HELD_BYTES_MAX).then(|| changed.clone()));
        }
        let Changed { store, revision, .. } = *changed;
        let is_outdated = |read: &Read| read.seen.is_none_or(|(of, seen)| of != store || seen < revision);
        let is_own = tracker.commits.iter().any(|(of, revisions)| *of == store && revisions.contains(&revision));
        let is_broadcast = tracker.options.prefix_of(key).is_some() && tracker.caller.caller.rights.may_read(key);
        if !is_own && (is_broadcast || tracker.keys.get(key).is_some_and(is_outdated)) {
            self.invalidate(id, changed.message.clone());
        }
    }

    /// Tells all clients to drop all keys. Returns those keys, which the caller frees without the lock.
    pub(crate) fn flush_all(&mut self) -> impl Sized + use<> {
        let message = Arc::new(Encoded::invalidation(None));
        Vec::from_iter(self.trackers.all.keys().copied())
            .into_iter()
            .for_each(|id| self.invalidate(id, message.clone()));
        (
            mem::take(&mut self.trackers.by_key),
            Vec::from_iter(self.trackers.all.values_mut().map(|it| mem::take(&mut it.keys))),
        )
    }

    /// Tells the clients that redirect to drop all keys. Their own connections may be busy.
    pub(crate) fn flush_redirected(&mut self) {
        let redirecting = self.trackers.all.iter().filter(|(_, it)| it.options.redirect.is_some());
        for id in Vec::from_iter(redirecting.map(|(id, _)| *id)) {
            self.invalidate(id, Arc::new(Encoded::invalidation(None)));
        }
    }

    /// Posts an invalidation to a tracker or its target, and forgets the key that it names.
    fn invalidate(&mut self, id: u64, message: Arc<Encoded>) {
        if let Some(key) = &message.key {
            self.trackers.of(id).keys.remove(key.as_bytes());
            self.trackers.unlist(key.as_bytes(), id);
        }
        let tracker = self.trackers.of(id);
        let Some(target) = tracker.options.redirect else {
            return tracker.mailbox.push(Delivery { message, cause: Cause::Tracking });
        };
        let delivery = Delivery { message, cause: Cause::Redirect };
        match (&tracker.route, self.members.get(&target)) {
            (Some(route), _) => route.mailbox.push(delivery),
            (None, mailbox) => {
                tracker.set_broken(mailbox.is_none());
                if let Some(mailbox) = mailbox {
                    mailbox.push(delivery);
                }
            }
        }
    }
}

/// A connection's tracked keys. Dropping it forgets them.
pub struct Tracked {
    /// The id of the connection.
    id: u64,
    hub: Arc<Hub>,
    /// The memory of its prefixes.
    prefixes: Vec<Reservation>,
    is_holding: bool,
}

impl Tracked {
    pub(crate) fn new(id: u64, hub: Arc<Hub>, mailbox: Arc<Mailbox>, caller: Arc<KnownCaller>) -> Self {
        let (options, keys, commits) = Default::default();
        let tracker = Tracker { options, caller, mailbox, route: None, keys, commits, held: None, is_broken: false };
        hub.index().trackers.all.insert(id, tracker);
        Self { id, hub, prefixes: Vec::new(), is_holding: false }
    }

    /// Sets the options.
    ///
    /// # Errors
    /// If there is no memory for the prefixes.
    pub fn configure(&mut self, options: &Arc<Tracking>, route: Option<Arc<Route>>) -> Result<(), commands::Error> {
        self.prefixes = fair::paced(&options.prefixes).map(|it| self.hub.reserve(it)).collect::<Result<_, _>>()?;
        let trackers = &mut self.hub.index().trackers;
        let tracker = trackers.of(self.id);
        (tracker.options, tracker.route, tracker.is_broken) = (options.clone(), route, false);
        if options.mode == Mode::Broadcast {
            trackers.broad.insert(self.id);
        }
        Ok(())
    }

    /// Whether the target of its `REDIRECT` has missed the last invalidation.
    pub fn is_broken(&self) -> bool {
        self.hub.index().trackers.of(self.id).is_broken
    }

    /// Tells the client that its route is lost.
    pub fn lose_route(&self) {
        self.hub.index().trackers.of(self.id).set_broken(true);
    }

    /// Tracks a key that is about to be read. Without memory for that, the client gets a flush.
    pub fn add(&self, key: &[u8]) {
        self.add_seen(key, None);
    }

    fn add_seen(&self, key: &[u8], seen: Option<(Store, u64)>) {
        if self.hub.index().trackers.of(self.id).keys.contains_key(key) {
            return;
        }
        let memory = self.hub.reserve_tracked(key).or_else(|| {
            self.flush();
            self.hub.reserve_tracked(key)
        });
        let Some(_memory) = memory else { return };
        let (key, trackers) = (Name::from(key), &mut self.hub.index().trackers);
        trackers.by_key.entry(key.clone()).or_default().insert(self.id);
        trackers.of(self.id).keys.insert(key, Read { seen, _memory });
    }

    /// Invalidates a key that this connection is about to write, so that its client need not wait for the relay.
    pub fn invalidate(&self, key: &[u8]) {
        let mut index = self.hub.index();
        if index.trackers.of(self.id).keys.contains_key(key)
            && let Ok(key) = Key::new(key, usize::MAX)
        {
            index.invalidate(self.id, Arc::new(Encoded::invalidation(Some(&key))));
        }
    }

    /// Tells the client to drop all keys.
    pub fn flush(&self) {
        self.hub.index().invalidate(self.id, Arc::new(Encoded::invalidation(None)));
        self.forget_keys();
    }

    fn forget_keys(&self) {
        let keys = mem::take(&mut self.hub.index().trackers.of(self.id).keys);
        fair::paced(keys).for_each(|(key, _)| self.hub.index().trackers.unlist(&key, self.id));
    }

    /// Holds all changes until [`Tracked::release`].
    pub fn hold(&mut self) {
        let Trackers { all, broad, reached, .. } = &mut self.hub.index().trackers;
        if let Some(tracker) = all.get_mut(&self.id) {
            tracker.commits.retain(|(store, revisions)| *revisions.end() >= reached[*store as usize]);
            tracker.held = Some(Default::default());
        }
        broad.insert(self.id);
        self.is_holding = true;
    }

    /// Whether it holds changes.
    pub fn is_holding(&self) -> bool {
        self.is_holding
    }

    /// Tracks what a step has read, and hears of the changes that were held meanwhile.
    pub fn release(&mut self, Footprint { reads, commit }: Footprint) {
        let committed = commit.as_ref().map(|(store, revisions)| (*store, *revisions.end()));
        fair::paced(reads.0).for_each(|(key, is_outdated)| self.add_seen(&key, committed.filter(|_| !is_outdated)));
        self.is_holding = false;
        let (held, bytes) = {
            let trackers = &mut self.hub.index().trackers;
            let tracker = trackers.of(self.id);
            tracker.commits.extend(commit.filter(|_| tracker.options.no_loop));
            let held = tracker.held.take().unwrap_or_default();
            if tracker.options.mode != Mode::Broadcast {
                trackers.broad.remove(&self.id);
            }
            held
        };
        if bytes > HELD_BYTES_MAX {
            return self.flush();
        }
        fair::paced(held).for_each(|changed| self.hub.index().hear(self.id, &changed));
    }
}

impl Drop for Tracked {
    /// The client of a `REDIRECT` keeps its cache when this connection ends, so it gets a flush.
    fn drop(&mut self) {
        let is_cached = |it: &Tracker| it.options.redirect.is_some() && it.keys.len() + it.options.prefixes.len() > 0;
        let needs_flush = is_cached(self.hub.index().trackers.of(self.id));
        if needs_flush {
            self.flush()
        } else {
            self.forget_keys()
        }
        let trackers = &mut self.hub.index().trackers;
        trackers.broad.remove(&self.id);
        trackers.all.remove(&self.id);
    }
}
