//! A local copy of the keys with a prefix, which a background task keeps current from a watch.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use tokio::sync::watch::{Receiver, Sender, channel};

use crate::error::Error;
use crate::store::{Keyspace, Store};
use crate::watch::{Change, ChangeKind, Watch, WatchEvent, WatchOptions};

/// A local map of the keys with a prefix. It always equals the store at one revision: a batch arrives whole, and so does
/// the new snapshot after a reset. While the cluster is unreachable, the mirror keeps its last state.
///
/// Reads send no request. Clones share the map and one stream, which ends when the last clone is dropped.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Mirror {
    state: Receiver<State>,
}

#[derive(Debug)]
struct State {
    view: MirrorView,
    is_connected: bool,
    /// The error that has ended the stream.
    end: Option<Error>,
}

/// The keys of a [`Mirror`] at one revision. Later changes do not affect a view.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct MirrorView {
    entries: Arc<BTreeMap<Arc<[u8]>, MirrorEntry>>,
    revision: u64,
}

/// A value in a [`Mirror`]. A key that expires stays until the cluster has deleted it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MirrorEntry {
    /// The value.
    pub value: Arc<[u8]>,
    /// The revision at which the key was last written.
    pub revision: u64,
}

impl<S: Keyspace> Store<S> {
    /// Mirrors the keys that begin with `prefix`. Returns once the mirror has its first snapshot.
    ///
    /// # Errors
    /// As [`Store::watch`].
    pub async fn mirror(&self, prefix: &str) -> Result<Mirror, Error> {
        let mut watch = self.watch(prefix, WatchOptions::new().snapshot()).await?;
        let (sender, mut state) = channel(State { view: MirrorView::default(), is_connected: true, end: None });
        update(&sender, watch.next().await?);
        state.mark_unchanged();
        tokio::spawn(follow(watch, sender));
        Ok(Mirror { state })
    }
}

impl Mirror {
    /// The value of `key`, which includes the prefix. To read several keys at the same revision, use [`Mirror::view`].
    #[must_use]
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<MirrorEntry> {
        self.state.borrow().view.get(key).cloned()
    }

    /// The current state. Taking a view copies nothing. If the view is still held at the next change, the mirror copies
    /// its index once.
    #[must_use]
    pub fn view(&self) -> MirrorView {
        self.state.borrow().view.clone()
    }

    /// Whether the stream is connected. Otherwise the mirror may be out of date.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.state.borrow().is_connected
    }

    /// Waits until the mirror has changed since the last call on this clone, and returns the current state. Changes in
    /// between are merged. It is safe to cancel.
    ///
    /// # Errors
    /// As [`Watch::next`]. The mirror then keeps its last state for good.
    pub async fn changed(&mut self) -> Result<MirrorView, Error> {
        let is_running = self.state.changed().await.is_ok();
        let state = self.state.borrow_and_update();
        match &state.end {
            Some(error) => Err(error.clone()),
            None if is_running => Ok(state.view.clone()),
            None => Err(Error::Interrupted {
                node: "the mirror's task".to_owned(),
                reason: "its runtime has shut down".to_owned(),
            }),
        }
    }
}

impl MirrorView {
    /// The revision of the last change or snapshot. The view equals the store at this revision.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The value of `key`, which includes the prefix.
    #[must_use]
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<&MirrorEntry> {
        self.entries.get(key.as_ref())
    }

    /// The keys and their values, in byte order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], &MirrorEntry)> {
        self.entries.iter().map(|(key, entry)| (&**key, entry))
    }

    fn apply(&mut self, changes: Vec<Change>, revision: u64) {
        let entries = Arc::make_mut(&mut self.entries);
        for Change { kind, key, value, revision, .. } in changes {
            match kind {
                ChangeKind::Set => {
                    entries.insert(key.into(), MirrorEntry { value: value.unwrap_or_default().into(), revision });
                }
                ChangeKind::Delete => drop(entries.remove(&*key)),
                ChangeKind::Touch => {}
            }
        }
        self.revision = revision;
    }
}

impl fmt::Debug for MirrorView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MirrorView").field("revision", &self.revision).finish_non_exhaustive()
    }
}

impl MirrorEntry {
    /// The value, if it is text.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        std::str::from_utf8(&self.value).ok()
    }
}

/// Applies the stream's events until it fails for good, or the last mirror is dropped.
async fn follow(mut watch: Watch, state: Sender<State>) {
    let error = loop {
        tokio::select! {
            () = state.closed() => return,
            event = watch.next() => match event {
                Ok(event) => update(&state, event),
                Err(error) => break error,
            },
        }
    };
    state.send_modify(|state| (state.is_connected, state.end) = (false, Some(error)));
}

fn update(state: &Sender<State>, event: WatchEvent) {
    match event {
        WatchEvent::Snapshot { entries, revision } => replace(state, MirrorView::default(), entries, revision),
        WatchEvent::Changes { changes, revision } if Arc::strong_count(&state.borrow().view.entries) > 1 => {
            let held_by_reader = state.borrow().view.clone();
            replace(state, held_by_reader, changes, revision);
        }
        WatchEvent::Changes { changes, revision } => state.send_modify(|state| state.view.apply(changes, revision)),
        WatchEvent::Alive { .. } => set_connected(state, true),
        // A reset is followed by its snapshot.
        WatchEvent::Reset | WatchEvent::Disconnected(_) => set_connected(state, false),
    }
}

/// Swaps in a new map. Readers wait neither for it to be built or copied, nor for the old one to be freed.
fn replace(state: &Sender<State>, mut view: MirrorView, changes: Vec<Change>, revision: u64) {
    view.apply(changes, revision);
    drop(state.send_replace(State { view, is_connected: true, end: None }));
}

/// Wakes nobody, because no key has changed.
fn set_connected(state: &Sender<State>, is_connected: bool) {
    state.send_if_modified(|state| {
        state.is_connected = is_connected;
        false
    });
}
