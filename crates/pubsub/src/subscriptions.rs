//! The channels, patterns and tracked keys of one connection, and the checks of its caller.

use std::{collections::BTreeMap, future::pending, sync::Arc, time::Duration};

use resp::reply::Version;
use service::{
    AnyReader, Consistency, Error, Service, StreamSignal, admission::callers::KnownCaller, ledger::Reservation,
};
use state::{api_keys::Caller, ids::ScopeId};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout_at},
};

use crate::{
    Closed, KINDS, Kind, Name, STORES,
    hub::{CatchUp, Hub, Hubs, tracked::Tracked},
    mailbox::{Cause, Delivery, Mailbox},
};

/// How often a subscriber is checked while its node has no lease, or if its API key has an expiry.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A connection's membership in a hub. Dropping it ends all its subscriptions.
pub struct Subscriptions {
    /// The id of the connection.
    id: u64,
    hub: Arc<Hub>,
    /// The messages that wait to be sent.
    pub mailbox: Arc<Mailbox>,
    /// The channels and patterns, indexed by [`Kind`], each with its memory.
    names: [BTreeMap<Name, Reservation>; 3],
    /// How many of them can match keyspace notifications.
    hearing_notifications: usize,
    /// Set while the connection tracks keys.
    pub tracked: Option<Tracked>,
    /// The caller whose rights cover all of them.
    checked: Arc<KnownCaller>,
    signal: StreamSignal,
    /// Whether the node held its lease at the last check.
    has_lease: bool,
}

impl Subscriptions {
    /// Joins the hub of the caller's scope, without a subscription so far.
    pub fn new(service: &Arc<Service>, hubs: &Hubs, id: u64, caller: &Arc<KnownCaller>) -> Result<Self, Error> {
        check_may_wait(service)?;
        let mailbox = Mailbox::new();
        Ok(Self {
            id,
            hub: hubs.join(service, caller, (id, &mailbox))?,
            mailbox,
            names: Default::default(),
            hearing_notifications: 0,
            tracked: None,
            checked: caller.clone(),
            signal: service.signal_for(caller),
            has_lease: true,
        })
    }

    /// The scope of the hub.
    pub fn scope(&self) -> ScopeId {
        self.hub.scope
    }

    /// The channels, or the patterns.
    pub fn names(&self, kind: Kind) -> impl ExactSizeIterator<Item = &Name> {
        self.names[kind as usize].keys()
    }

    /// The number of channels and patterns.
    pub fn count(&self) -> usize {
        self.names.iter().map(BTreeMap::len).sum()
    }

    /// The number that a confirmation of this kind reports. Sharded channels are counted apart from the others.
    pub fn count_beside(&self, kind: Kind) -> usize {
        let shards = self.names(Kind::Shard).len();
        if kind == Kind::Shard { shards } else { self.count() - shards }
    }

    /// Waits until the mailbox has everything that was acknowledged before this call. The relay also gets ready for the
    /// subscriptions that are `planned`.
    pub async fn catch_up(
        &self,
        service: &Service,
        (kind, planned): (Kind, &[&[u8]]),
        deadline: Instant,
    ) -> Result<(), Error> {
        let view = async |store| {
            let reader = service.reader(store, self.scope(), Consistency::Linearizable, deadline).await?;
            let applied = match &reader {
                AnyReader::Values(reader) => reader.applied()?,
                AnyReader::Cache(reader) => reader.applied()?,
            };
            Ok::<_, Error>((
                applied.position.map_or(0, |position| position.index),
                reader.usage(self.scope())?.revision,
            ))
        };
        let (values, cache) = tokio::try_join!(view(STORES[0]), view(STORES[1]))?;
        let needs_changes = self.tracked.is_some() || planned.iter().any(|name| kind.hears_notifications(name));
        if needs_changes {
            self.hub.index().notified.insert(self.id, self.mailbox.clone());
        }
        let (done, is_done) = oneshot::channel();
        let (indexes, revisions) = ([values.0, cache.0], [values.1, cache.1]);
        // A relay that has ended drops the request, which the wait below notices.
        drop(self.hub.relay.send(CatchUp { indexes, revisions, needs_changes, deadline, done }));
        match timeout_at(deadline, is_done).await {
            Ok(Ok(done)) => done,
            Ok(Err(_)) => Err(Error::NoLeader),
            Err(_) => Err(Error::Overloaded),
        }
    }

    /// Tracks keys from now on. The relay follows their changes after the next [`Subscriptions::catch_up`].
    pub fn track(&mut self) -> &mut Tracked {
        let Self { id, hub, mailbox, checked, tracked, .. } = self;
        tracked.get_or_insert_with(|| Tracked::new(*id, hub.clone(), mailbox.clone(), checked.clone()))
    }

    /// Subscribes to all of `names`, or to none. Returns the number of subscriptions after each name.
    pub fn add(&mut self, kind: Kind, names: &[&[u8]]) -> Result<Vec<usize>, commands::Error> {
        let reserve = |name: &&[u8]| (!self.names[kind as usize].contains_key(*name)).then(|| self.hub.reserve(name));
        let reserved: Vec<_> = fair::paced(names).map(|name| reserve(name).transpose()).collect::<Result<_, _>>()?;
        let add = |(name, reserved): (&&[u8], Option<Reservation>)| {
            let name = Name::from(*name);
            if reserved.is_some_and(|reserved| self.names[kind as usize].insert(name.clone(), reserved).is_none()) {
                self.hearing_notifications += usize::from(kind.hears_notifications(&name));
                self.hub.subscribe(kind, name, (self.id, &self.mailbox));
            }
            self.count_beside(kind)
        };
        Ok(fair::paced(names).zip(reserved).map(add).collect())
    }

    /// Ends a subscription, if there is one.
    pub fn remove(&mut self, kind: Kind, name: &[u8]) {
        if let Some((name, _)) = self.names[kind as usize].remove_entry(name) {
            self.hearing_notifications -= usize::from(kind.hears_notifications(&name));
            self.hub.unsubscribe(kind, &name, self.id);
        }
    }

    /// Lets the relay stop following the changes of keys, unless a subscription needs them.
    pub fn release_notifications(&self) {
        if self.hearing_notifications == 0 && self.tracked.is_none() {
            self.hub.index().notified.remove(&self.id);
        }
    }

    /// Checks the caller again, and updates it. Returns whether messages may be delivered now.
    pub fn check(&mut self, service: &Service, caller: &mut Arc<KnownCaller>) -> Result<bool, Closed> {
        if caller.hash != self.checked.hash {
            self.signal = service.signal_for(caller);
        }
        self.signal.mark_unchanged();
        check_may_wait(service).map_err(|_| Closed::LostTouch)?;
        self.has_lease = match service.callers.renew(caller) {
            Ok(()) => true,
            Err(Error::NoLeader) => false,
            Err(_) => return Err(Closed::NotPermitted),
        };
        if !self.has_lease {
            return Ok(false);
        }
        if !Arc::ptr_eq(caller, &self.checked) {
            let rights = &caller.caller.rights;
            let is_permitted = |kind: Kind| self.names(kind).all(|name| kind.is_permitted(name, rights));
            if *rights != self.checked.caller.rights && !(self.tracked.is_none() && KINDS.into_iter().all(is_permitted))
            {
                return Err(Closed::NotPermitted);
            }
            self.checked = caller.clone();
        }
        Ok(true)
    }

    /// Takes the oldest delivery from the mailbox. Returns it unless its subscription has ended, or the caller cannot see it.
    pub fn take(&self, Caller { rights, entity, .. }: &Caller, version: Version) -> Result<Option<Delivery>, Closed> {
        Ok(self.mailbox.pop()?.filter(|Delivery { message, cause }| {
            let is_subscribed = match cause {
                Cause::Pattern(pattern) => self.names[Kind::Pattern as usize].contains_key(pattern),
                Cause::Channel(kind) => self.names[*kind as usize].contains_key(message.channel()),
                Cause::Tracking | Cause::Broken => return self.tracked.is_some() && version == Version::Resp3,
                Cause::Redirect if version == Version::Resp2 && self.count() == 0 => false,
                Cause::Redirect => return message.key.is_none() || rights.may_read(message.subject()),
            };
            // No number may lead to a home space.
            let has_number = message.database.is_none_or(|it| entity.databases.select(it.number()) == Some(it));
            is_subscribed && has_number && rights.may_read(message.subject())
        }))
    }

    /// Waits until there may be a message to deliver, or the caller must be checked again.
    pub fn woken(&self) -> impl Future<Output = ()> + use<> {
        let (mailbox, has_lease) = (self.mailbox.clone(), self.has_lease);
        let mut signal = self.signal.clone();
        let is_polled = !has_lease || self.checked.caller.has_expired(|| u64::MAX);
        async move {
            tokio::select! {
                _ = signal.changed() => {}
                () = mailbox.filled(), if has_lease => {}
                _ = mailbox.closed(), if !has_lease => {}
                () = async { if is_polled { sleep(CHECK_INTERVAL).await } else { pending().await } } => {}
            }
        }
    }
}

/// A subscriber waits for both stores, because a message may be in either log.
fn check_may_wait(service: &Service) -> Result<(), Error> {
    STORES.into_iter().try_for_each(|store| service.check_may_wait(store))
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        for kind in KINDS {
            fair::paced(self.names(kind)).for_each(|name| self.hub.unsubscribe(kind, name, self.id));
        }
        let mut index = self.hub.index();
        index.members.remove(&self.id);
        index.notified.remove(&self.id);
    }
}
