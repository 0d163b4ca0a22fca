//! What all long-lived readers share: their access to the feeds, and the signal to check whether they may go on.

use std::{collections::BTreeMap, mem, sync::Arc, time::Duration};

use feed::{Cursor, Feed, Filter, History};
use parking_lot::Mutex;
use state::{
    api_keys::Caller,
    ids::{ApiKeyHash, ApiKeyId, ScopeId, Store},
    moves::{Absence, Relay},
};
use tokio::{sync::watch, time::Instant};

use super::{AnyReader, Error, Service, admission::callers::KnownCaller, touch::Outages};

/// How often the node looks for a reason to end streams.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Changes whenever a stream may have to end: after a change of the node's lease or of the Cache's generation, and when the
/// node loses touch with a store. Its value is whether the node is stopping.
pub type StreamSignal = watch::Receiver<bool>;

/// The signal of the node, and one for each API key that has streams. So a change of one tenant wakes no client of another.
#[derive(Default)]
pub(crate) struct Signals {
    node: watch::Sender<bool>,
    /// Ordered, so that the simulator wakes clients in the same order in each run.
    keys: Mutex<BTreeMap<ApiKeyHash, KeySignal>>,
}

struct KeySignal {
    sender: watch::Sender<bool>,
    tenant: (ApiKeyId, ScopeId),
    standing: Standing,
}

/// All that decides whether an API key's streams may go on.
type Standing = (Option<Caller>, Option<(Relay, Absence)>);

/// A cursor that begins where a linearizable view ends.
pub struct Following {
    /// The feed that the cursor reads. It ends with its generation of the Cache: see [`Service::has_feed`].
    pub feed: Arc<Feed>,
    /// The cursor.
    pub cursor: Cursor,
    /// The view.
    pub reader: AnyReader,
    /// The scope's revision in the view.
    pub revision: u64,
}

impl Service {
    /// Subscribes to the node's signal.
    pub fn stream_signal(&self) -> StreamSignal {
        self.signals.node.subscribe()
    }

    /// As [`Service::stream_signal`], but it also changes with the caller's API key, rights and relay.
    pub fn signal_for(&self, known: &KnownCaller) -> StreamSignal {
        let (tenant, mut keys) = ((known.caller.entity.id, known.scope()), self.signals.keys.lock());
        let signal = keys.entry(known.hash).or_insert_with(|| {
            let sender = watch::Sender::new(*self.signals.node.borrow());
            KeySignal { sender, tenant, standing: self.standing(known.hash, tenant) }
        });
        signal.sender.subscribe()
    }

    /// Ends all streams, because the node is stopping.
    pub fn end_streams(&self) {
        self.signal_all(|is_stopping| *is_stopping = true);
    }

    /// Raises the signals whenever there is a reason, and checks the views that wait for clients. Never returns.
    pub async fn signal_streams(&self) {
        let (mut last, mut last_version, mut outages) = (None, None, Outages::default());
        let mut timer = self.timer(CHECK_INTERVAL);
        loop {
            let generation = self.cache().map(|cache| cache.generation);
            let lost_touch = self.poll_touch(&mut outages);
            let now = Some((self.callers.check_lease().is_ok(), generation, lost_touch));
            if mem::replace(&mut last, now) != now {
                self.signal_all(|_| ());
            }
            let version = Some(self.values.control_version());
            if mem::replace(&mut last_version, version) != version {
                self.signal_changed_keys();
            }
            self.check_kept_views();
            timer.wait(self.rest_from_peers()).await;
        }
    }

    fn signal_all(&self, change: fn(&mut bool)) {
        self.signals.node.send_modify(change);
        self.signals.keys.lock().values().for_each(|signal| signal.sender.send_modify(change));
    }

    fn signal_changed_keys(&self) {
        // New streams do not wait while the state is read.
        let keys: Vec<_> = {
            let mut keys = self.signals.keys.lock();
            keys.retain(|_, signal| signal.sender.receiver_count() > 0);
            keys.iter().map(|(hash, signal)| (*hash, signal.tenant)).collect()
        };
        for (hash, tenant) in keys {
            let standing = self.standing(hash, tenant);
            if let Some(signal) = self.signals.keys.lock().get_mut(&hash).filter(|signal| signal.standing != standing) {
                signal.standing = standing;
                signal.sender.send_modify(|_| ());
            }
        }
    }

    fn standing(&self, hash: ApiKeyHash, tenant: (ApiKeyId, ScopeId)) -> Standing {
        (self.values.local().caller(&hash).ok().flatten(), self.relay_of(tenant))
    }

    /// The store's feed on this node. `None` while no generation of the Cache is running here.
    pub fn feed(&self, store: Store) -> Option<Arc<Feed>> {
        match store {
            Store::Values => Some(self.values.feed().clone()),
            Store::Cache => self.cache().map(|cache| cache.group.feed().clone()),
        }
    }

    /// Whether `feed` is still the feed of its store.
    pub fn has_feed(&self, store: Store, feed: &Arc<Feed>) -> bool {
        self.feed(store).is_some_and(|now| Arc::ptr_eq(&now, feed))
    }

    /// Cursors for the changes that this node applies from now on, and the feed that they read. Unlike
    /// [`Service::follow`], this asks no other node. The caller checks the rights.
    pub async fn follow_locally(
        &self,
        (store, scope): (Store, ScopeId),
        filters: impl Iterator<Item = Filter>,
    ) -> Result<(Arc<Feed>, Vec<Cursor>), Error> {
        let (feed, history, revision) = self.local_history(store, scope).await?;
        Ok((feed, filters.map(|filter| Cursor::new(history.clone(), filter, revision)).collect()))
    }

    /// The store's feed, the scope's history in it, and the revision after which that has all changes.
    pub(crate) async fn local_history(
        &self,
        store: Store,
        scope: ScopeId,
    ) -> Result<(Arc<Feed>, Arc<History>, u64), Error> {
        let feed = self.feed(store).ok_or(Error::NoLeader)?;
        let revision = || match self.local_reader(store) {
            Some(AnyReader::Values(reader)) => Ok(reader.usage(scope)?.revision),
            Some(AnyReader::Cache(reader)) => Ok(reader.usage(scope)?.revision),
            None => Ok(0),
        };
        let history = feed.watch(scope, revision).await?;
        let revision = feed.revision(revision()?);
        Ok((feed, history, revision))
    }

    /// Begins to follow some keys of a scope, after revision `after` or else after all acknowledged writes. The caller
    /// checks the rights.
    pub async fn follow(
        &self,
        (store, scope): (Store, ScopeId),
        filter: Filter,
        after: Option<u64>,
        deadline: Instant,
    ) -> Result<Following, Error> {
        let peers = self.peer_service();
        // The view is taken last, so that it is not older than the history on any node.
        let (feed, history, reader) = match store {
            Store::Values => {
                let history = peers.watch(&self.values, scope).await?;
                (
                    self.values.feed().clone(),
                    history,
                    AnyReader::Values(self.values.read_scope(Some(scope), deadline).await?),
                )
            }
            Store::Cache => {
                let group = &self.cache().ok_or(Error::NoLeader)?.group;
                let history = peers.watch(group, scope).await?;
                (group.feed().clone(), history, AnyReader::Cache(group.read_scope(Some(scope), deadline).await?))
            }
        };
        let revision = feed.revision(reader.usage(scope)?.revision);
        Ok(Following { feed, cursor: Cursor::new(history, filter, after.unwrap_or(revision)), reader, revision })
    }
}
