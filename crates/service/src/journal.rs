//! What one API key or alias has done on this node: its commands, slow requests, refusals, busy keys and connections.
//!
//! A journal belongs to the rights with which its requests were made, so a reader's rights decide about a whole journal
//! (`activity.rs`). Journals are only in memory, and nothing of them is logged.

use std::{
    collections::{BTreeMap, VecDeque},
    ptr,
    sync::Arc,
};

use api::activity::{RefusedRequest, Sender, SlowRequest};
use fair::{Lap, Wait};
use parking_lot::{Mutex, MutexGuard};
use state::{
    api_keys::Caller,
    bounds::ALIASES_MAX,
    ids::{ApiKeyId, Store},
    rights::Rights,
};
use tokio::sync::Semaphore;

use self::busy_keys::BusyKeys;
pub(crate) use self::connection::Listed;
pub use self::{
    busy_keys::is_sampled,
    connection::{Connection, Status, WaitsFor},
    excerpt::{Excerpt, shorten, shorten_all},
};

use crate::redaction;

mod busy_keys;
mod connection;
mod excerpt;
#[cfg(test)]
mod tests;

/// The slow logs of a node share this many entries equally, and so do its lists of refusals.
const NODE_ENTRIES: usize = 8_192;
/// The least part of them that one journal has.
const ENTRIES_MIN: usize = 4;
/// The largest part.
pub const ENTRIES_MAX: usize = 128;
/// Scripts can invent error codes. Those beyond this number count as `OTHER`.
const ERROR_CODES_MAX: usize = 32;
const ERROR_CODE_BYTES_MAX: usize = 32;
/// A scope with this many journals drops the oldest that is not in use, such as that of a deleted alias.
const JOURNALS_MAX: usize = 2 * ALIASES_MAX;

/// The journals of one scope.
#[derive(Debug, Default)]
pub(crate) struct Journals(Mutex<Vec<Arc<Journal>>>);

/// Bounds the threads and the memory that one scope uses to read journals.
#[derive(Debug)]
pub(crate) struct Readers {
    /// Its requests that wait for the reports of all nodes, whose size they do not know yet.
    pub(crate) asking: Semaphore,
    /// Its threads that read this node's journals.
    pub(crate) reading: Semaphore,
}

impl Default for Readers {
    fn default() -> Self {
        Self { asking: Semaphore::new(4), reading: Semaphore::new(1) }
    }
}

/// Counts the journals of a node, each of which has a clone.
pub(crate) type Census = Arc<()>;

impl Journals {
    pub(crate) fn of(&self, caller: &Caller, census: &Census) -> Arc<Journal> {
        let mut journals = self.0.lock();
        if let Some(journal) = journals.iter().find(|it| it.api_key == caller.id && it.rights == caller.rights) {
            return journal.clone();
        }
        while journals.len() >= JOURNALS_MAX
            && let Some(unused) = journals.iter().position(|journal| Arc::strong_count(journal) == 1)
        {
            journals.remove(unused);
        }
        let mut owner = Sender::default();
        (owner.key_name, owner.key_uuid) = (caller.entity.name.clone(), caller.entity.id.to_string());
        owner.alias_uuid = (caller.id != caller.entity.id).then(|| caller.id.to_string());
        let (rights, census, (entries, connections)) = (caller.rights.clone(), census.clone(), Default::default());
        journals.push_mut(Arc::new(Journal { api_key: caller.id, rights, owner, census, entries, connections })).clone()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Journal>> {
        self.0.lock().clone()
    }

    pub(crate) fn end_minute(&self) {
        for journal in &*self.0.lock() {
            let mut entries = journal.entries();
            entries.keys.end_minute();
            entries.trim(journal.entries_max());
        }
    }
}

/// The record of one API key or alias, while it had the same rights.
pub struct Journal {
    pub(crate) api_key: ApiKeyId,
    pub(crate) rights: Rights,
    /// The tenant and the alias, without a node or a client.
    pub(crate) owner: Sender,
    census: Census,
    entries: Mutex<Entries>,
    connections: Mutex<BTreeMap<u64, Arc<Connection>>>,
}

#[derive(Default)]
pub(crate) struct Entries {
    /// Names are compared by their address, so one may occur twice.
    pub(crate) commands: Vec<(&'static str, Calls)>,
    pub(crate) errors: BTreeMap<String, u64>,
    /// Newest first, as are the refusals.
    pub(crate) slow: VecDeque<SlowRequest>,
    pub(crate) refusals: VecDeque<RefusedRequest>,
    pub(crate) keys: BusyKeys,
}

/// Calls of one command.
#[derive(Clone, Copy, Debug, Default)]
pub struct Calls {
    /// Their number.
    pub count: u64,
    /// How many have failed.
    pub errors: u64,
    /// Their running time.
    pub running_ns: u64,
    /// Their whole time.
    pub total_ns: u64,
}

impl Calls {
    /// So many calls, which together took a lap.
    #[inline]
    pub fn of(count: u64, lap: Lap) -> Self {
        Self { count, errors: 0, running_ns: lap.running_ns, total_ns: lap.total_ns() }
    }

    /// Adds further calls.
    #[inline]
    pub fn add(&mut self, more: Self) {
        self.count += more.count;
        self.errors += more.errors;
        self.running_ns += more.running_ns;
        // The waits of thousands of connections can add up to centuries.
        self.total_ns = self.total_ns.saturating_add(more.total_ns);
    }
}

impl Entries {
    #[inline]
    fn count(&mut self, command: &'static str, calls: Calls) {
        for (name, sum) in &mut self.commands {
            if ptr::eq(*name, command) {
                return sum.add(calls);
            }
        }
        self.commands.push((command, calls));
    }

    fn trim(&mut self, length_max: usize) {
        self.slow.truncate(length_max);
        self.slow.shrink_to(length_max + 1);
        self.refusals.truncate(length_max);
        self.refusals.shrink_to(length_max + 1);
    }
}

impl Journal {
    /// Counts calls of a command or a route.
    #[inline]
    pub fn count(&self, command: &'static str, calls: Calls) {
        self.entries().count(command, calls);
    }

    /// Counts a key of a request that [`is_sampled`].
    pub fn count_key(&self, store: Store, key: &[u8]) {
        let name = busy_keys::Name::of(store, key);
        self.entries().keys.count(name, key);
    }

    /// Counts an error of a command.
    pub fn count_error(&self, command: &'static str, code: &str) {
        let mut entries = self.entries();
        entries.count(command, Calls { errors: 1, ..Calls::default() });
        let is_word = (1..=ERROR_CODE_BYTES_MAX).contains(&code.len())
            && code.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_');
        let fits = entries.errors.len() < ERROR_CODES_MAX || entries.errors.contains_key(code);
        *entries.errors.entry(if is_word && fits { code } else { "OTHER" }.to_owned()).or_default() += 1;
    }

    /// Adds a request to the slow log. Its idle time counts as the commit.
    pub(crate) fn add_slow(&self, at_unix_ms: u64, command: &str, (lap, batch_size): (Lap, usize), excerpt: Excerpt) {
        let mut slow = SlowRequest::default();
        (slow.sender, slow.arguments) = excerpt.into_parts();
        self.hide_password(slow.arguments.iter_mut().flatten().chain([&mut slow.sender.name]));
        (slow.at_unix_ms, slow.command, slow.batch_size) = (at_unix_ms, command.to_owned(), batch_size as u64);
        [slow.waiting_us, slow.running_us, slow.commit_us] =
            [lap.waiting_ns, lap.running_ns, lap.idle_ns].map(|ns| ns / 1_000);
        slow.waits_us = named_waits(lap.waits_us.map(u64::from));
        slow.total_us = slow.waiting_us + slow.running_us + slow.commit_us;
        let mut entries = self.entries();
        // The last digits keep the ids of different nodes apart, mostly.
        slow.id = (1_000 * at_unix_ms + lap.total_ns() % 500).max(entries.slow.front().map_or(0, |last| last.id + 1));
        entries.slow.push_front(slow);
        entries.trim(self.entries_max());
    }

    /// Adds a refused request. It replaces an earlier one with the same command and message, so that a flood pushes no other
    /// cause out.
    pub fn add_refusal(&self, at_unix_ms: u64, command: &str, (reason, message): (&str, &str), excerpt: Excerpt) {
        let mut refused = RefusedRequest::default();
        (refused.sender, refused.arguments) = excerpt.into_parts();
        (refused.at_unix_ms, refused.command) = (at_unix_ms, command.to_owned());
        (refused.reason, refused.message) = (reason.to_owned(), Some(excerpt::message(message)));
        self.hide_password(
            refused.arguments.iter_mut().flatten().chain(&mut refused.message).chain([&mut refused.sender.name]),
        );
        let mut entries = self.entries();
        let earlier = entries.refusals.iter().position(|it| it.command == command && it.message == refused.message);
        refused.count = 1 + earlier.and_then(|at| entries.refusals.remove(at)).map_or(0, |earlier| earlier.count);
        entries.refusals.push_front(refused);
        entries.trim(self.entries_max());
    }

    #[inline]
    pub(crate) fn entries(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock()
    }

    /// One of the API key's connections to this node.
    pub fn connection(&self, id: u64) -> Option<Arc<Connection>> {
        self.connections.lock().get(&id).cloned()
    }

    pub(crate) fn connections(&self) -> Vec<Arc<Connection>> {
        self.connections.lock().values().cloned().collect()
    }

    pub(crate) fn describe(&self, connection: &Connection) -> api::activity::Connection {
        let mut described = connection.describe();
        self.hide_password([&mut described.sender.name, &mut described.library, &mut described.library_version]);
        described
    }

    fn hide_password<'a>(&self, texts: impl IntoIterator<Item = &'a mut String>) {
        if self.owner.key_name == redaction::TENANT {
            redaction::redact_all(texts);
        }
    }

    fn entries_max(&self) -> usize {
        (NODE_ENTRIES / Arc::strong_count(&self.census)).clamp(ENTRIES_MIN, ENTRIES_MAX)
    }
}

impl std::fmt::Debug for Journal {
    /// Prints no entry, because tenants' data must not reach a log.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_tuple("Journal").field(&self.api_key).finish()
    }
}

/// The waits that have occurred, by name. `None` if there are none.
pub(crate) fn named_waits(waits_us: impl IntoIterator<Item = u64>) -> Option<BTreeMap<String, u64>> {
    let waits = Wait::ALL.into_iter().zip(waits_us).filter(|(_, us)| *us > 0);
    Some(BTreeMap::from_iter(waits.map(|(wait, us)| (wait.name().to_owned(), us)))).filter(|it| !it.is_empty())
}
