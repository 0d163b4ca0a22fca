//! The task that moves a scope's messages and keyspace notifications into the mailboxes of its subscribers.

use std::{
    future::pending,
    sync::{Arc, Weak},
    time::Duration,
};

use commands::{Database, notifications};
use feed::{Cursor, Filter, Reset};
use futures_util::FutureExt;
use service::{
    Error, Messages, Service,
    ledger::{Reservation, ScopeInFlight},
};
use state::{
    changes::Message,
    ids::{ScopeId, Store},
    kv::Key,
    libraries,
};
use tokio::{
    sync::{mpsc, oneshot},
    task::yield_now,
    time::{Instant, sleep},
};

use crate::{
    Closed, Kind, MATCH_STEPS_MAX, Name, STEPS_PER_YIELD, STORES,
    hub::{Hub, Mailboxes, tracked::Changed},
    mailbox::{Cause, DELIVERY_BYTES, Delivery, Encoded, Mailbox},
    matches,
};

/// How often a waiting [`CatchUp`] looks at the logs' positions. An entry without a message wakes no relay.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The most bytes of changes in one read of a cursor.
const READ_BYTES_MAX: usize = 256 * 1024;
/// The work of one message, and of one delivery, in steps of matching a pattern.
const MESSAGE_STEPS: usize = 256;

/// Asks to be told when the relay has passed on everything up to a view of each store.
pub(crate) struct CatchUp {
    /// The log index of each view.
    pub(crate) indexes: [u64; 2],
    /// The scope's revision in each view.
    pub(crate) revisions: [u64; 2],
    /// Whether the relay must follow the changes of keys from then on.
    pub(crate) needs_changes: bool,
    pub(crate) deadline: Instant,
    pub(crate) done: oneshot::Sender<Result<(), Error>>,
}

/// Serves one hub. If it ends for any reason, even a panic, the hub's subscribers are disconnected.
pub(crate) struct Relay {
    service: Arc<Service>,
    hub: Weak<Hub>,
    scope: ScopeId,
    scope_in_flight: Option<Arc<ScopeInFlight>>,
    messages: Messages,
    /// The changes of each store, while a subscriber needs notifications.
    changes: Option<[Changes; 2]>,
    waiting: Vec<CatchUp>,
    /// The work since the task last yielded.
    steps: usize,
}

struct Changes {
    cursor: Cursor,
    /// The revision up to which the changes were passed on.
    revision: u64,
}

/// A subscription that matches a message.
type Receiver = (Arc<Mailbox>, Cause);

/// What has woken the relay.
enum Work {
    Message(Result<(Store, Message), Reset>),
    /// The store at this place of [`STORES`] may have changes.
    Changes(usize),
    CatchUp(CatchUp),
    Signal,
    Poll,
}

impl Relay {
    pub(crate) fn new(
        service: Arc<Service>,
        hub: &Arc<Hub>,
        scope_in_flight: Option<Arc<ScopeInFlight>>,
        messages: Messages,
    ) -> Self {
        let (scope, hub) = (hub.scope, Arc::downgrade(hub));
        Self { service, hub, scope, scope_in_flight, messages, changes: None, waiting: Vec::new(), steps: 0 }
    }

    /// Runs until the hub has no members, or until a message may have been missed.
    pub(crate) async fn run(mut self, share: Arc<fair::Share>, mut requests: mpsc::UnboundedReceiver<CatchUp>) {
        fair::work_for(&share, std::time::Duration::MAX).await;
        let mut signal = self.service.stream_signal();
        loop {
            let changed = async |store: usize| match &self.changes {
                Some(changes) => changes[store].cursor.changed().await,
                None => pending().await,
            };
            let work = tokio::select! {
                next = self.messages.next() => Work::Message(next),
                () = changed(0) => Work::Changes(0),
                () = changed(1) => Work::Changes(1),
                request = requests.recv() => match request {
                    Some(request) => Work::CatchUp(request),
                    None => return,
                },
                _ = signal.changed() => Work::Signal,
                () = async { sleep(POLL_INTERVAL).await }, if !self.waiting.is_empty() => Work::Poll,
            };
            let Some(hub) = self.hub.upgrade() else { return };
            if self.work(&hub, work).await.is_err() {
                return;
            }
            self.answer_waiting();
        }
    }

    async fn work(&mut self, hub: &Hub, work: Work) -> Result<(), Reset> {
        match work {
            Work::Message(next) => self.pass_on_message(hub, next?.1).await,
            Work::Changes(store) => {
                // A flush comes before the changes that it consists of, and spares the trackers those.
                if let Some(next) = self.messages.next().now_or_never() {
                    self.pass_on_message(hub, next?.1).await;
                }
                self.pass_on_changes(hub, store).await;
            }
            Work::CatchUp(request) => {
                if request.needs_changes
                    && self.changes.is_none()
                    && let Err(error) = self.follow(request.deadline).await
                {
                    drop(request.done.send(Err(error)));
                    return Ok(());
                }
                self.waiting.push(request);
                return self.check_logs();
            }
            Work::Signal => return self.check_logs(),
            Work::Poll => {}
        }
        Ok(())
    }

    async fn pass_on_message(&mut self, hub: &Hub, Message { channel, payload, .. }: Message) {
        if channel == Message::flush_channel() {
            let forgotten = hub.index().flush_all();
            return fair::apart(|| drop(forgotten));
        }
        self.pass_on(hub, (Kind::of(&channel), channel.as_bytes()), payload.as_bytes(), None).await;
    }

    fn check_logs(&self) -> Result<(), Reset> {
        if self.messages.is_current(&self.service) { Ok(()) } else { Err(Reset) }
    }

    fn answer_waiting(&mut self) {
        let is_due = |request: &mut CatchUp| {
            let mut changes = self.changes.iter().flatten().zip(request.revisions);
            request.done.is_closed()
                || (self.messages.has_passed(request.indexes) && changes.all(|(of, revision)| of.revision >= revision))
        };
        self.waiting.extract_if(.., is_due).for_each(|request| drop(request.done.send(Ok(()))));
    }

    async fn follow(&mut self, deadline: Instant) -> Result<(), Error> {
        let follow = async |store| {
            let all = Filter::Prefix(Arc::default());
            let following = self.service.follow((store, self.scope), all, None, deadline).await?;
            Ok::<_, Error>(Changes { cursor: following.cursor, revision: following.revision })
        };
        self.changes = Some(tokio::try_join!(follow(STORES[0]), follow(STORES[1]))?.into());
        Ok(())
    }

    async fn pass_on_changes(&mut self, hub: &Hub, store: usize) {
        let Some(changes) = &mut self.changes else { return };
        let Changes { cursor, revision } = &mut changes[store];
        let events = match cursor.read(READ_BYTES_MAX) {
            Ok(_) if hub.index().notified.is_empty() => return self.changes = None,
            Ok(events) => events,
            Err(Reset) => {
                hub.index().flush_redirected();
                hub.index().notified.values().for_each(|mailbox| mailbox.close(Closed::Missed));
                return self.changes = None;
            }
        };
        *revision = cursor.up_to_date().or(events.last().map(|last| last.change.revision)).unwrap_or(*revision);
        for feed::Event { change, .. } in events.into_iter().filter(|it| it.change.key != *libraries::key()) {
            let (trackers, has_subscriptions) = {
                let mut index = hub.index();
                let trackers = index.trackers.concerned(STORES[store], change.revision, change.key.as_bytes());
                (trackers, index.channels.len() + index.patterns.len() > 0)
            };
            if !trackers.is_empty() {
                let message = self.share(hub, Encoded::invalidation(Some(&change.key)), trackers.len());
                let changed = Changed { store: STORES[store], revision: change.revision, message };
                for id in trackers {
                    hub.index().hear(id, &changed);
                    self.count_steps(MESSAGE_STEPS).await;
                }
            }
            let database = Database::of(STORES[store], change.key.space());
            for event in notifications::events(&change).filter(|_| has_subscriptions) {
                for (channel, payload) in notifications::messages(database, change.key.as_bytes(), event) {
                    self.pass_on(hub, (Kind::Channel, &channel), payload, Some((database, &change.key))).await;
                }
            }
        }
    }

    /// Adds a message to the mailbox of each subscription that matches. `key` is the key that a notification names.
    async fn pass_on(
        &mut self,
        hub: &Hub,
        (kind, channel): (Kind, &[u8]),
        payload: &[u8],
        key: Option<(Database, &Key)>,
    ) {
        let mailboxes = hub
            .index()
            .of(kind)
            .get(channel)
            .map(|all| all.values().map(|to| (to.clone(), Cause::Channel(kind))).collect());
        let (mut receivers, mut last): (Vec<Receiver>, _) = (mailboxes.unwrap_or_default(), None);
        while kind == Kind::Channel
            && let Some(pattern) = self.match_patterns(hub, channel, last, &mut receivers)
        {
            last = Some(pattern);
            self.count_steps(0).await;
        }
        self.count_steps(MESSAGE_STEPS + channel.len()).await;
        if !receivers.is_empty() {
            self.post(hub, Encoded::new(channel, payload, key), receivers).await;
        }
    }

    fn share(&mut self, hub: &Hub, mut message: Encoded, receivers: usize) -> Arc<Encoded> {
        message.reserved = self.reserve(hub, message.bytes() + receivers * DELIVERY_BYTES);
        Arc::new(message)
    }

    async fn post(&mut self, hub: &Hub, message: Encoded, receivers: Vec<Receiver>) {
        let message = self.share(hub, message, receivers.len());
        for (mailbox, cause) in receivers {
            mailbox.push(Delivery { message: message.clone(), cause });
            self.count_steps(MESSAGE_STEPS).await;
        }
        self.count_steps(message.tail.len() / 16).await;
    }

    /// Matches the patterns after `last`. If the task must yield before the end, returns the last one that it has matched.
    fn match_patterns(
        &mut self,
        hub: &Hub,
        channel: &[u8],
        last: Option<Name>,
        receivers: &mut Vec<Receiver>,
    ) -> Option<Name> {
        let mut add = |is_match, pattern: &Name, mailboxes: &Mailboxes| match is_match {
            Some(true) => receivers.extend(mailboxes.values().map(|to| (to.clone(), Cause::Pattern(pattern.clone())))),
            Some(false) => {}
            None => mailboxes.values().for_each(|mailbox| mailbox.close(Closed::CostlyPattern)),
        };
        let mut costly = None;
        for (pattern, mailboxes) in hub.index().after(Kind::Pattern, last) {
            let Some(is_match) = matches(pattern, channel, &mut self.steps, STEPS_PER_YIELD) else {
                costly = Some((pattern.clone(), mailboxes.clone()));
                break;
            };
            add(Some(is_match), pattern, mailboxes);
            if self.steps >= STEPS_PER_YIELD {
                return Some(pattern.clone());
            }
        }
        // A costly pattern keeps neither the index nor the thread.
        let (pattern, mailboxes) = costly?;
        add(fair::apart(|| matches(&pattern, channel, &mut self.steps, MATCH_STEPS_MAX)), &pattern, &mailboxes);
        Some(pattern)
    }

    async fn count_steps(&mut self, steps: usize) {
        self.steps += steps;
        if self.steps >= STEPS_PER_YIELD {
            self.steps = 0;
            yield_now().await;
        }
    }

    /// Reserves a message's memory, and disconnects the slowest subscribers until it is free. If all of them are prompt,
    /// the message goes without a reservation, because it will soon be sent.
    fn reserve(&mut self, hub: &Hub, bytes: usize) -> Option<Reservation> {
        let mut reserved = Reservation::new(&self.service.in_flight.answer_bytes, self.scope_in_flight.clone());
        while reserved.add(bytes).is_err() {
            let (index, now) = (hub.index(), Instant::now());
            self.steps += index.members.len();
            let behind = index.members.values().filter_map(|mailbox| Some((mailbox.backlog_bytes(now)?, mailbox)));
            behind.max_by_key(|(bytes, _)| *bytes)?.1.close(Closed::TooSlow);
        }
        Some(reserved)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        if let Some(hub) = self.hub.upgrade() {
            hub.end();
        }
    }
}
