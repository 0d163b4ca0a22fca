//! The subscribers of each scope on this node, by channel and by pattern.

use std::{
    collections::{BTreeMap, HashMap},
    ops::Bound,
    sync::{Arc, Weak},
};

use parking_lot::{Mutex, MutexGuard};
use service::{
    Error, Service,
    admission::callers::KnownCaller,
    ledger::{Pool, Reservation, Resource, ScopeInFlight},
};
use state::ids::ScopeId;
use tokio::sync::mpsc;

pub(crate) use self::relay::CatchUp;
use self::{relay::Relay, tracked::Trackers};
use crate::{Changes, Closed, KINDS, Kind, Name, Remote, STEPS_PER_YIELD, mailbox::Mailbox, matches};

mod relay;
pub(crate) mod route;
pub(crate) mod tracked;

/// The memory of a subscription beside its name.
const SUBSCRIPTION_OVERHEAD_BYTES: usize = 512;
/// The most steps that `PUBLISH` takes to count the patterns that match.
const COUNT_STEPS_MAX: usize = 1 << 18;

/// Mailboxes, by the id of their connection.
pub(crate) type Mailboxes = BTreeMap<u64, Arc<Mailbox>>;

/// The hubs of all scopes that have subscribers on this node.
#[derive(Default)]
pub struct Hubs {
    by_scope: Mutex<HashMap<ScopeId, Weak<Hub>>>,
    /// What this node has yet to announce.
    pub changes: Arc<Changes>,
    /// The subscriptions of the other nodes.
    pub remote: Remote,
}

/// The subscribers of one scope. They own it, so the hub and its relay end when the last of them leaves.
pub(crate) struct Hub {
    pub(crate) scope: ScopeId,
    index: Mutex<Index>,
    pub(crate) relay: mpsc::UnboundedSender<CatchUp>,
    changes: Arc<Changes>,
    memory: Arc<Pool>,
    /// The scope's share of `memory`.
    memory_used: Arc<ScopeInFlight>,
}

/// Finds the receivers of a message.
#[derive(Default)]
pub(crate) struct Index {
    pub(crate) members: Mailboxes,
    /// The members that need keyspace notifications or invalidations.
    pub(crate) notified: Mailboxes,
    pub(crate) channels: BTreeMap<Name, Mailboxes>,
    pub(crate) patterns: BTreeMap<Name, Mailboxes>,
    shards: BTreeMap<Name, Mailboxes>,
    pub(crate) trackers: Trackers,
    /// Whether the relay has ended. The hub then takes no new member.
    has_ended: bool,
}

impl Hubs {
    pub(crate) fn find(&self, scope: ScopeId) -> Option<Arc<Hub>> {
        self.by_scope.lock().get(&scope)?.upgrade()
    }

    /// Adds a connection to the hub of its caller's scope, and starts that hub if there is none.
    pub(crate) fn join(
        &self,
        service: &Arc<Service>,
        caller: &KnownCaller,
        (id, mailbox): (u64, &Arc<Mailbox>),
    ) -> Result<Arc<Hub>, Error> {
        let (scope, mut by_scope) = (caller.scope(), self.by_scope.lock());
        if let Some(hub) = by_scope.get(&scope).and_then(Weak::upgrade)
            && hub.admit(id, mailbox)
        {
            return Ok(hub);
        }
        let (messages, (relay, requests)) = (service.messages(scope)?, mpsc::unbounded_channel());
        let hub = Hub {
            scope,
            index: Mutex::default(),
            relay,
            changes: self.changes.clone(),
            memory: service.in_flight.subscription_bytes.clone(),
            memory_used: caller.meter.in_flight.clone(),
        };
        let hub = Arc::new(hub);
        hub.admit(id, mailbox);
        // Prune only when the map would have to grow, so that the cost is amortized.
        if by_scope.len() == by_scope.capacity() {
            by_scope.retain(|_, hub| hub.strong_count() > 0);
        }
        by_scope.insert(scope, Arc::downgrade(&hub));
        let relay = Relay::new(service.clone(), &hub, caller.scope_in_flight().cloned(), messages);
        tokio::spawn(fair::task(relay.run(caller.meter.share.clone(), requests)));
        Ok(hub)
    }

    /// Whether the node has no subscriber.
    pub fn is_empty(&self) -> bool {
        self.by_scope.lock().values().all(|hub| hub.strong_count() == 0)
    }

    /// Adds all subscriptions to the next announcements.
    pub fn note_all(&self) {
        let hubs: Vec<_> = self.by_scope.lock().values().filter_map(Weak::upgrade).collect();
        for (hub, kind) in hubs.iter().flat_map(|hub| KINDS.map(|kind| (hub, kind))) {
            for (name, mailboxes) in hub.index().of(kind) {
                self.changes.note((hub.scope, kind), name.clone(), mailboxes.len());
            }
        }
    }

    /// The numbers of channels, patterns and sharded channels that have subscribers on this node.
    pub fn counts(&self, scope: ScopeId) -> [usize; 3] {
        let hub = self.find(scope);
        KINDS.map(|kind| hub.as_ref().map_or(0, |hub| hub.index().of(kind).len()))
    }

    /// The number of subscriptions on this node that match a channel. It leaves out the patterns that are not reached
    /// within `COUNT_STEPS_MAX`.
    pub fn receivers(&self, scope: ScopeId, kind: Kind, channel: &[u8]) -> usize {
        let Some(hub) = self.find(scope) else { return 0 };
        let (mut count, mut steps, mut last) = (hub.index().of(kind).get(channel).map_or(0, Mailboxes::len), 0, None);
        if kind == Kind::Shard {
            return count;
        }
        loop {
            let pause_at = steps + STEPS_PER_YIELD;
            last = hub.index().after(Kind::Pattern, last).find_map(|(pattern, mailboxes)| {
                let steps_left = COUNT_STEPS_MAX.saturating_sub(steps);
                if matches(pattern, channel, &mut steps, steps_left) == Some(true) {
                    count += mailboxes.len();
                }
                (steps >= pause_at).then(|| pattern.clone())
            });
            if last.is_none() || steps > COUNT_STEPS_MAX {
                return count;
            }
            fair::checkpoint();
        }
    }
}

impl Hub {
    pub(crate) fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock()
    }

    fn admit(&self, id: u64, mailbox: &Arc<Mailbox>) -> bool {
        let mut index = self.index();
        if !index.has_ended {
            index.members.insert(id, mailbox.clone());
        }
        !index.has_ended
    }

    pub(crate) fn subscribe(&self, kind: Kind, name: Name, (id, mailbox): (u64, &Arc<Mailbox>)) {
        let mut index = self.index();
        let mailboxes = index.of(kind).entry(name.clone()).or_default();
        mailboxes.insert(id, mailbox.clone());
        self.changes.note((self.scope, kind), name, mailboxes.len());
    }

    pub(crate) fn unsubscribe(&self, kind: Kind, name: &Name, id: u64) {
        let mut index = self.index();
        let Some(mailboxes) = index.of(kind).get_mut(name) else { return };
        mailboxes.remove(&id);
        self.changes.note((self.scope, kind), name.clone(), mailboxes.len());
        if mailboxes.is_empty() {
            index.of(kind).remove(name);
        }
    }

    /// Reserves the memory of one subscription.
    pub(crate) fn reserve(&self, name: &[u8]) -> Result<Reservation, commands::Error> {
        let mut reserved = Reservation::new(&self.memory, Some(self.memory_used.clone()));
        let full = |_| {
            commands::Error::invalid("too many subscriptions on this node: unsubscribe, or use a pattern".to_owned())
        };
        reserved.add(SUBSCRIPTION_OVERHEAD_BYTES + name.len()).map_err(full)?;
        Ok(reserved)
    }

    /// Reserves the memory of a tracked key, and leaves half of the tenant's share to its subscriptions.
    pub(crate) fn reserve_tracked(&self, key: &[u8]) -> Option<Reservation> {
        self.reserve(key)
            .ok()
            .filter(|_| self.memory_used.held(Resource::SubscriptionBytes) <= self.memory.share_max() / 2)
    }

    /// Disconnects all members, because no relay serves them any more.
    pub(crate) fn end(&self) {
        let mut index = self.index();
        index.has_ended = true;
        index.flush_redirected();
        index.members.values().for_each(|mailbox| mailbox.close(Closed::Missed));
    }
}

impl Index {
    pub(crate) fn of(&mut self, kind: Kind) -> &mut BTreeMap<Name, Mailboxes> {
        match kind {
            Kind::Channel => &mut self.channels,
            Kind::Pattern => &mut self.patterns,
            Kind::Shard => &mut self.shards,
        }
    }

    /// The channels or patterns after `last`, in order. A task that has yielded resumes its scan with this.
    pub(crate) fn after(&mut self, kind: Kind, last: Option<Name>) -> impl Iterator<Item = (&Name, &Mailboxes)> {
        self.of(kind).range((last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
    }
}
