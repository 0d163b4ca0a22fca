//! Keeps `--follow` from overwriting what another client has written to the target.
//!
//! Each database is watched, and a change that the import has not announced ends it. A write takes three steps:
//!
//! 1. It reads the revision of each key. Only a script can write a collection, and scripts cannot compare revisions. So for a group
//!    with a collection, a script reads a *fingerprint* of each key.
//! 2. A *barrier* sets and deletes a staging key in one batch. Once the watch has reported that, it has reported all before it.
//! 3. The write does nothing unless the revisions or the fingerprints still hold.

use std::{collections::BTreeMap, future::ready, mem, time::Duration};

use api::write::Op;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use insidb_client::{Batch, BatchWrite, Change, ChangeKind, Keyspace, Store, Value, Watch, WatchEvent, WatchOptions};
use terminal::failure::{Exit, Failure};
use tokio::time::timeout;

use crate::command::{STAGED_SUFFIX, bytes, staging};
use crate::listing::{Listing, key_of};
use crate::records::key_name;
use crate::routes::{Route, Selection};

/// How long a barrier waits for the next event.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// A key with less time to live gets no condition. Among many such keys, one would always expire between the steps.
pub(super) const ENDING_MS: u64 = 2_000;

/// Begins the next two scripts. A script's time is limited, so the size stands for the content of a large key.
pub(super) const FINGERPRINT: &str = "
local reads = {hash = {'HGETALL'}, set = {'SMEMBERS'}, zset = {'ZRANGE', 0, -1, 'WITHSCORES'}, list = {'LRANGE', 0, -1}}
local function fingerprint(key)
  local bytes = redis.call('MEMORY', 'USAGE', key)
  local kind = bytes and bytes * #KEYS <= 65536 and redis.call('TYPE', key).ok
  local read = reads[kind]
  local content = kind == 'string' and redis.call('GET', key) or read and table.concat(redis.call(read[1], key, unpack(read, 2)), ' ')
  return content and redis.sha1hex(content):sub(1, 12) or tostring(bytes or 0)
end";

/// Takes [`ENDING_MS`]. Returns the fingerprints as one text, with `*` for a key that is about to expire.
pub(super) const READ_FINGERPRINTS: &str = "
local all = {}
for number, key in ipairs(KEYS) do
  local ttl = redis.call('PTTL', key)
  all[number] = ttl == -2 and '0' or ttl >= 0 and ttl < tonumber(ARGV[1]) and '*' or fingerprint(key)
end
return table.concat(all, ' ')";

/// Precedes a write. Takes that text as the last argument, and returns null if a key has changed.
pub(super) const CHECK_FINGERPRINTS: &str = "
local fingerprints = table.remove(ARGV):gmatch('%S+')
for _, key in ipairs(KEYS) do
  local expected = fingerprints()
  if expected ~= '*' and expected ~= fingerprint(key) then return false end
end
";

/// The watched databases. Without `--follow` there are none.
pub(super) struct Guard<S>(pub(super) Vec<Watched<S>>);

pub(super) struct Watched<S> {
    store: Store<S>,
    selection: Selection,
    watch: Watch,
    /// The watch has reported the changes up to this revision.
    revision: u64,
    /// The kind of the import's last write, and the changes of each of its keys that are not reported yet.
    own: (ChangeKind, BTreeMap<Vec<u8>, u32>),
    /// Whether the watch was reset, and whether the keys must still be listed for that.
    was_reset: bool,
    must_list: bool,
}

impl<S: Keyspace> Guard<S> {
    pub(super) async fn open(routes: &[Route<S>], selection: &Selection) -> Result<Self, Failure> {
        let mut all = Vec::new();
        for Route { store, .. } in routes {
            let watch = store.watch(&selection.start(), WatchOptions::new().all_types().without_values()).await?;
            let (store, selection, own) = (store.clone(), selection.clone(), (ChangeKind::Set, BTreeMap::new()));
            all.push(Watched { store, selection, watch, revision: 0, own, was_reset: false, must_list: false });
        }
        Ok(Self(all))
    }

    /// Judges the changes that have arrived.
    pub(super) async fn poll(&mut self) -> Result<(), Failure> {
        for watched in &mut self.0 {
            while let Some(event) = watched.next(false).await? {
                watched.accept(event)?;
            }
        }
        Ok(())
    }

    /// Judges all changes so far. Returns whether deletes may have been missed since the last call.
    pub(super) async fn settle(&mut self) -> Result<bool, Failure> {
        for watched in &mut self.0 {
            watched.barrier().await?;
        }
        Ok(self.0.iter_mut().fold(false, |any, watched| any | mem::take(&mut watched.was_reset)))
    }

    /// Judges all changes of a database so far, and then expects one change of each key.
    pub(super) async fn announce(&mut self, store: &Store<S>, kind: ChangeKind, keys: &[Value]) -> Result<(), Failure> {
        self.poll().await?;
        if let Some(watched) = self.of(store) {
            watched.barrier().await?;
            watched.own.0 = kind;
            keys.iter().for_each(|key| *watched.own.1.entry(bytes(key).to_vec()).or_default() += 1);
        }
        Ok(())
    }

    /// Notes that the announced write has done nothing.
    pub(super) fn withdraw(&mut self, store: &Store<S>) {
        self.of(store).into_iter().for_each(|watched| watched.own.1.clear());
    }

    fn of(&mut self, store: &Store<S>) -> Option<&mut Watched<S>> {
        self.0.iter_mut().find(|watched| watched.store.number() == store.number())
    }
}

impl<S: Keyspace> Watched<S> {
    async fn barrier(&mut self) -> Result<(), Failure> {
        // The suffix comes twice, so that this is no collection's staging key.
        let key = STANDARD.encode(bytes(&staging(&staging(&self.selection.start().into()))));
        let writes = [(Op::Set, Some(String::new())), (Op::Delete, None)].map(|(op, value)| {
            let mut write = BatchWrite::default();
            (write.op, write.key_base64, write.value) = (Some(op), Some(key.clone()), value);
            write
        });
        let revision = self.store.batch(&Batch::from_iter(writes)).await?.revision;
        while let Some(event) = self.next(Some(self.revision) < revision).await? {
            self.accept(event)?;
        }
        self.own.1.clear();
        Ok(())
    }

    /// The next event. After a reset, the revisions of the keys first show which were written meanwhile.
    async fn next(&mut self, waits: bool) -> Result<Option<WatchEvent>, Failure> {
        let mut listing = Listing::of_keys(&self.selection.start());
        while self.must_list
            && let Some(entries) = listing.next(&self.store).await?
        {
            let mut keys = entries.into_iter().filter(|entry| entry.revision > self.revision).map(key_of);
            if let Some(key) = keys.find(|key| self.covers(bytes(key)) && self.own.1.get(bytes(key)) < Some(&1)) {
                return Err(self.foreign(bytes(&key)));
            }
        }
        self.must_list = false;
        let event = tokio::select! {
            biased;
            event = timeout(SILENCE_MAX, self.watch.next()) => event,
            () = ready(()), if !waits => return Ok(None),
        };
        let hint = "check the nodes, and import again with --follow --replace";
        match event.map_err(|_| Failure::new("the watch of the target is silent", hint, Exit::Unknown))?? {
            WatchEvent::Disconnected(cause) if waits => {
                Err(Failure::new(format!("the watch of the target has ended: {cause}"), hint, Exit::Unknown))
            }
            event => Ok(Some(event)),
        }
    }

    fn accept(&mut self, event: WatchEvent) -> Result<(), Failure> {
        match event {
            WatchEvent::Changes { changes, revision, .. } => {
                changes.iter().try_for_each(|change| self.judge(change, &changes))?;
                self.revision = revision;
            }
            WatchEvent::Alive { revision, .. } => self.revision = revision,
            WatchEvent::Reset => (self.was_reset, self.must_list) = (true, true),
            _ => {}
        }
        Ok(())
    }

    fn judge(&mut self, Change { kind, key, reason, .. }: &Change, batch: &[Change]) -> Result<(), Failure> {
        // A staged collection gets its name and its expiry with two changes.
        let is_set = || batch.iter().any(|other| other.kind == ChangeKind::Set && other.key == *key);
        if reason.is_some() || !self.covers(key) || (*kind == ChangeKind::Touch && is_set()) {
            return Ok(());
        }
        match self.own.1.get_mut(key) {
            Some(count @ 1..) if *kind == self.own.0 => *count -= 1,
            _ => return Err(self.foreign(key)),
        }
        Ok(())
    }

    fn covers(&self, key: &[u8]) -> bool {
        !key.ends_with(STAGED_SUFFIX) && self.selection.source_name(key).is_some()
    }

    fn foreign(&self, key: &[u8]) -> Failure {
        let database = self.store.number().map(|number| format!("database {number} of ")).unwrap_or_default();
        let clash =
            if self.own.1.contains_key(key) { ". If both wrote it at the same instant, check its value" } else { "" };
        let message = format!(
            "another client has changed the {} in {database}the target, so the import stops{clash}",
            key_name(key)
        );
        let hint = "the source's latest changes may be missing. If the application now uses the target, do not import again, \
            because that takes its writes back. Otherwise stop that client, and import with --follow --replace";
        Failure::new(message, hint, Exit::Negative)
    }
}
