//! The subscriptions of the other nodes, so that `PUBLISH` counts all its receivers without asking for them.
//!
//! 1. A node [announces](Changes::next) the new number of subscribers of each channel and pattern that has changed. `SUBSCRIBE` and
//!    `UNSUBSCRIBE` wait briefly until the others have heard that.
//! 2. It announces at intervals even if nothing has changed. The subscriptions of a silent node no longer count.
//! 3. Announcements are numbered. If any node has missed one, or too many changes have piled up, the announcer starts again with all its
//!    subscriptions.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use state::ids::ScopeId;
use timing::DOWN_AFTER;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};

use crate::{Kind, Name, matches};

/// An announcement takes no further change beyond this size.
const ANNOUNCEMENT_BYTES_MAX: usize = 256 << 10;
/// The memory for the names of one other node. A scope may take as much as remains free, and its further names are not counted.
const NODE_BYTES_MAX: usize = 16 << 20;
const NAME_OVERHEAD_BYTES: usize = 64;
/// The memory for the names that have lost their last subscriber and are not announced yet. No subscription pays for it.
const ENDED_BYTES_MAX: usize = 4 << 20;
/// How long a change of subscriptions waits for the other nodes.
const WAIT_MAX: Duration = Duration::from_millis(50);
/// The most steps that counting the other nodes' patterns takes.
const COUNT_STEPS_MAX: usize = 1 << 16;

/// One message of a node about its subscriptions. The order of the fields is the peers' format.
#[derive(Serialize, Deserialize)]
pub struct Announcement {
    process: u64,
    /// Number 0 replaces all earlier ones.
    number: u64,
    /// Each has the index of its [`Kind`], and the number of its subscribers.
    counts: Vec<(ScopeId, u8, ByteBuf, usize)>,
}

/// The changes of this node's subscriptions that are not announced yet.
#[derive(Default)]
pub struct Changes {
    pending: Mutex<Pending>,
    added: Notify,
    /// The last version that the other nodes were told.
    announced: watch::Sender<u64>,
}

#[derive(Default)]
struct Pending {
    counts: BTreeMap<(ScopeId, u8, Name), usize>,
    /// Counts the changes.
    version: u64,
    ended_bytes: usize,
    /// Whether changes were dropped.
    has_gap: bool,
}

/// What a pending change adds to [`ENDED_BYTES_MAX`].
fn ended_bytes(name: &[u8], subscribers: usize) -> usize {
    if subscribers == 0 { NAME_OVERHEAD_BYTES + name.len() } else { 0 }
}

impl Changes {
    pub(crate) fn note(&self, (scope, kind): (ScopeId, Kind), name: Name, subscribers: usize) {
        let mut pending = self.pending.lock();
        if pending.ended_bytes > ENDED_BYTES_MAX {
            *pending = Pending { version: pending.version, has_gap: true, ..Pending::default() };
        }
        let earlier = pending.counts.insert((scope, kind as u8, name.clone()), subscribers);
        pending.ended_bytes += ended_bytes(&name, subscribers);
        pending.ended_bytes -= earlier.map_or(0, |subscribers| ended_bytes(&name, subscribers));
        pending.version += 1;
        self.added.notify_one();
    }

    /// Whether changes were dropped since the last call, so that the announcer must start again.
    pub fn take_gap(&self) -> bool {
        std::mem::take(&mut self.pending.lock().has_gap)
    }

    /// Waits for a change.
    pub async fn await_any(&self) {
        while self.pending.lock().counts.is_empty() {
            self.added.notified().await;
        }
    }

    /// Takes the next changes. Returns the version for [`Changes::confirm`] too, unless further ones are left.
    pub fn next(&self, process: u64, number: u64) -> (Announcement, Option<u64>) {
        let (mut pending, mut counts, mut bytes) = (self.pending.lock(), Vec::new(), 0);
        while bytes < ANNOUNCEMENT_BYTES_MAX
            && let Some(((scope, kind, name), subscribers)) = pending.counts.pop_first()
        {
            bytes += NAME_OVERHEAD_BYTES + name.len();
            pending.ended_bytes -= ended_bytes(&name, subscribers);
            counts.push((scope, kind, ByteBuf::from(&*name), subscribers));
        }
        (Announcement { process, number, counts }, pending.counts.is_empty().then_some(pending.version))
    }

    /// Notes that the other nodes were told of all changes up to a version.
    pub fn confirm(&self, version: u64) {
        self.announced.send_replace(version);
    }

    /// Waits briefly until the other nodes know the changes so far.
    pub async fn await_announced(&self) {
        let (version, mut announced) = (self.pending.lock().version, self.announced.subscribe());
        // The counts of a slow node are late.
        drop(timeout(WAIT_MAX, announced.wait_for(|announced| *announced >= version)).await);
    }
}

/// What the other nodes have announced, by the ids of their processes.
#[derive(Default)]
pub struct Remote(RwLock<BTreeMap<u64, Node>>);

struct Node {
    number: u64,
    heard_at: Instant,
    scopes: HashMap<ScopeId, Scope>,
    bytes: usize,
}

#[derive(Default)]
struct Scope {
    /// The numbers of subscribers, for each [`Kind`].
    kinds: [BTreeMap<Name, usize>; 3],
    bytes: usize,
}

impl Node {
    fn set(&mut self, id: ScopeId, kind: u8, name: &[u8], subscribers: usize) {
        let (scope, bytes) = (self.scopes.entry(id).or_default(), NAME_OVERHEAD_BYTES + name.len());
        if let Some(names) = scope.kinds.get_mut(usize::from(kind)) {
            if names.remove(name).is_some() {
                (scope.bytes, self.bytes) = (scope.bytes - bytes, self.bytes - bytes);
            }
            if subscribers > 0 && scope.bytes + self.bytes + 2 * bytes <= NODE_BYTES_MAX {
                names.insert(name.into(), subscribers);
                (scope.bytes, self.bytes) = (scope.bytes + bytes, self.bytes + bytes);
            }
        }
        if scope.bytes == 0 {
            self.scopes.remove(&id);
        }
    }
}

impl Remote {
    /// Takes an announcement. Returns false if this node has missed an earlier one.
    pub fn receive(&self, Announcement { process, number, counts }: Announcement) -> bool {
        let (mut nodes, heard_at) = (self.0.write(), Instant::now());
        nodes.retain(|id, node| *id == process || heard_at < node.heard_at + DOWN_AFTER);
        if number == 0 {
            nodes.insert(process, Node { number, heard_at, scopes: HashMap::new(), bytes: 0 });
        }
        let Some(node) = nodes.get_mut(&process).filter(|node| number == 0 || number == node.number + 1) else {
            return false;
        };
        (node.number, node.heard_at) = (number, heard_at);
        counts.into_iter().for_each(|(scope, kind, name, subscribers)| node.set(scope, kind, &name, subscribers));
        true
    }

    /// The number of subscriptions on the other nodes that match a channel. It leaves out the patterns that are not reached within
    /// `COUNT_STEPS_MAX`.
    pub fn receivers(&self, scope: ScopeId, kind: Kind, channel: &[u8]) -> usize {
        let (nodes, mut count, mut steps) = (self.0.read(), 0, 0);
        for Scope { kinds, .. } in
            nodes.values().filter_map(|it| it.scopes.get(&scope).filter(|_| it.heard_at.elapsed() < DOWN_AFTER))
        {
            count += kinds[kind as usize].get(channel).unwrap_or(&0);
            for (pattern, subscribers) in kinds[Kind::Pattern as usize].iter().take_while(|_| kind == Kind::Channel) {
                let Some(steps_left) = COUNT_STEPS_MAX.checked_sub(steps) else { break };
                count += subscribers * usize::from(matches(pattern, channel, &mut steps, steps_left) == Some(true));
            }
        }
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ended_subscriptions_do_not_pile_up() {
        let changes = Changes::default();
        let churn = |number: u32| {
            let name: Name = number.to_be_bytes().repeat(1 << 10).as_slice().into();
            [1, 0, 1, 0].map(|count| changes.note((ScopeId::ROOT, Kind::Channel), name.clone(), count))
        };
        for number in 0..2_000 {
            churn(number);
            changes.next(7, number.into());
        }
        assert!(!changes.take_gap(), "the announcer has kept up");
        (0..2_000).for_each(|number| _ = churn(number));
        assert!(changes.pending.lock().counts.len() <= ENDED_BYTES_MAX >> 12);
        assert_eq!([changes.take_gap(), changes.take_gap()], [true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn counts_follow_the_announcements_and_end_with_silence() {
        let (changes, remote) = (Changes::default(), Remote::default());
        let note = |kind, name: &str, count| changes.note((ScopeId::ROOT, kind), name.as_bytes().into(), count);
        let counts = || [Kind::Channel, Kind::Shard].map(|kind| remote.receivers(ScopeId::ROOT, kind, b"news"));
        [(Kind::Channel, "news", 1), (Kind::Pattern, "n*", 2), (Kind::Pattern, "x*", 4), (Kind::Shard, "news", 8)]
            .into_iter()
            .for_each(|(kind, name, count)| note(kind, name, count));
        assert!(remote.receive(changes.next(7, 0).0));
        assert_eq!((counts(), remote.receivers(ScopeId::NOBODY, Kind::Channel, b"news")), ([3, 8], 0));
        note(Kind::Pattern, "n*", 0);
        assert!(remote.receive(changes.next(7, 1).0));
        assert_eq!(counts(), [1, 8]);
        (0..20).for_each(|number| note(Kind::Channel, &format!("{number:02}").repeat(1 << 19), 1));
        (2..22).for_each(|number| assert!(remote.receive(changes.next(7, number).0)));
        assert_eq!((counts(), remote.0.read()[&7].bytes >> 20), ([1, 8], 7));
        assert!(!remote.receive(changes.next(7, 23).0) && !remote.receive(changes.next(8, 1).0));
        tokio::time::advance(DOWN_AFTER).await;
        assert_eq!(counts(), [0, 0]);
    }
}
