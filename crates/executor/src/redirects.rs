//! Carries the invalidations of a `REDIRECT` to the node of its target.
//!
//! 1. The connections of this node that redirect to one target share a [`Route`]. Its task sends one message at a time, and repeats it
//!    until it is acknowledged. An idle route sends empty ones.
//! 2. Each acknowledgement extends the route by [`ROUTE_LEASE`] from when its message was sent. Without one the route is lost, and its
//!    clients are told so with their next reply at the latest.
//! 3. The target's node waits longer for the next message, and then sends the target a flush. So the flush comes after the last read.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    mem,
    sync::Arc,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use peer::message::{Ask, Opaque, Told};
use pubsub::{Route, Target};
use state::ids::ScopeId;
use timing::{OUTAGE_PAUSE, REQUEST_TIME_MAX, RETRY_PAUSE, ROUTE_HEARTBEAT, ROUTE_LEASE};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::{
    Executor,
    error::Error,
    wire::{self, Invalidations, Message},
};

const UNREACHABLE: commands::Error = commands::Error::text(
    "The client ID you want redirect to does not exist on the nodes that answer: connect that client again",
);
const DEAF: commands::Error = commands::Error::text(
    "The client you want redirect to is busy: try again, or let it subscribe to __redis__:invalidate first",
);

#[derive(Default)]
pub(crate) struct Routes {
    /// By the scope and the id of their target.
    outgoing: Mutex<BTreeMap<(ScopeId, u64), Arc<Route>>>,
    /// When each route from another node counts as lost.
    incoming: Mutex<BTreeMap<u64, Instant>>,
}

impl Executor {
    /// Finds the target of a `REDIRECT`. It needs a route only if it is on another node.
    ///
    /// # Errors
    /// If the target cannot get invalidations.
    pub async fn route_to(self: &Arc<Self>, scope: ScopeId, target: u64) -> Result<Option<Arc<Route>>, Error> {
        let until = Instant::now() + REQUEST_TIME_MAX;
        loop {
            match self.find_target(scope, target).await {
                // It has been summoned, and listens soon.
                Err(Error::Command(error)) if error == DEAF && Instant::now() < until => sleep(RETRY_PAUSE).await,
                found => return found,
            }
        }
    }

    async fn find_target(self: &Arc<Self>, scope: ScopeId, target: u64) -> Result<Option<Arc<Route>>, Error> {
        let (peers, values) = (self.service.peer_service(), self.service.values());
        match self.hubs.redirect(&self.service, (scope, target), &[]) {
            Target::Absent => {}
            found => return check(found).map(|()| None),
        }
        let probe =
            Invalidations { route: self.service.env.random_u64(), scope, target, keys: Vec::new(), is_last: true };
        let others = values.members().members.into_iter().filter(|member| member.id.node != values.member().node);
        let ask = async |address: String| (self.send_invalidations(&address, probe.clone()).await, address);
        let (mut answers, mut have_all_answered) =
            (FuturesUnordered::from_iter(others.map(|it| ask(peers.address_of(&it)))), true);
        while let Some((found, address)) = answers.next().await {
            have_all_answered &= found.is_some();
            if let Some(found) = found.filter(|found| *found != Target::Absent) {
                check(found)?;
                return self.open_route(address, Invalidations { is_last: false, ..probe.clone() }).await.map(Some);
            }
        }
        if have_all_answered { check(Target::Absent).map(|()| None) } else { Err(UNREACHABLE.into()) }
    }

    async fn open_route(self: &Arc<Self>, address: String, empty: Invalidations) -> Result<Arc<Route>, Error> {
        let key = (empty.scope, empty.target);
        if let Some(route) = self.routes.outgoing.lock().get(&key).filter(|route| !route.is_lost()) {
            return Ok(route.clone());
        }
        let route = Arc::new(Route::new(Instant::now() + ROUTE_LEASE));
        check(self.send_invalidations(&address, empty.clone()).await.ok_or(UNREACHABLE)?)?;
        self.routes.outgoing.lock().insert(key, route.clone());
        tokio::spawn(self.clone().serve_route(route.clone(), address, empty));
        Ok(route)
    }

    async fn serve_route(self: Arc<Self>, route: Arc<Route>, address: String, empty: Invalidations) {
        let (mut keys, mut is_broken) = (Vec::new(), false);
        while !route.is_lost() {
            if keys.is_empty() {
                drop(timeout(ROUTE_HEARTBEAT, route.filled()).await);
            }
            let is_unused = self.release_route(&route, &empty);
            if keys.is_empty() {
                keys = route.take();
            }
            let (sent_at, is_last) = (Instant::now(), is_unused && keys.is_empty());
            match self
                .send_invalidations(&address, Invalidations { keys: keys.clone(), is_last, ..empty.clone() })
                .await
            {
                None => sleep(OUTAGE_PAUSE).await,
                Some(_) if is_last => return,
                Some(found) => {
                    route.extend(sent_at + ROUTE_LEASE);
                    let has_missed = found != Target::Listens;
                    if !mem::take(&mut keys).is_empty() && (mem::replace(&mut is_broken, has_missed) || has_missed) {
                        self.hubs.note_route(empty.scope, &route, has_missed);
                    }
                }
            }
        }
        route.close();
        self.release_route(&route, &empty);
        self.hubs.note_route(empty.scope, &route, true);
    }

    /// Lets no further connection use a route that is lost or unused. Returns whether it is unused.
    fn release_route(&self, route: &Arc<Route>, &Invalidations { scope, target, .. }: &Invalidations) -> bool {
        let mut outgoing = self.routes.outgoing.lock();
        let is_listed = outgoing.get(&(scope, target)).is_some_and(|listed| Arc::ptr_eq(listed, route));
        let is_unused = Arc::strong_count(route) == 1 + usize::from(is_listed);
        if is_listed && (is_unused || route.is_lost()) {
            outgoing.remove(&(scope, target));
        }
        is_unused
    }

    async fn send_invalidations(&self, address: &str, message: Invalidations) -> Option<Target> {
        let ask = Ask::Execute(Opaque(wire::encode(&Message::Invalidate(message))));
        let Ok(Told::Executed(Opaque(bytes))) =
            self.service.peer_service().peers().ask(address, &ask, REQUEST_TIME_MAX).await
        else {
            return None;
        };
        postcard::from_bytes(&bytes).ok()
    }

    /// Takes a message of another node's route.
    pub(crate) fn receive_invalidations(
        self: Arc<Self>,
        Invalidations { route, scope, target, keys, is_last }: Invalidations,
    ) -> Target {
        let found = self.hubs.redirect(&self.service, (scope, target), &keys);
        if is_last {
            self.routes.incoming.lock().remove(&route);
        } else if self.routes.incoming.lock().insert(route, Instant::now() + ROUTE_LEASE + ROUTE_HEARTBEAT).is_none() {
            tokio::spawn(self.flush_after_silence(route, (scope, target)));
        }
        found
    }

    async fn flush_after_silence(self: Arc<Self>, route: u64, target: (ScopeId, u64)) {
        loop {
            let until = match self.routes.incoming.lock().entry(route) {
                Entry::Vacant(_) => return,
                Entry::Occupied(until) if Instant::now() < *until.get() => *until.get(),
                Entry::Occupied(until) => {
                    until.remove();
                    break;
                }
            };
            sleep_until(until).await;
        }
        self.hubs.redirect(&self.service, target, &[None]);
    }
}

fn check(target: Target) -> Result<(), Error> {
    match target {
        Target::Listens | Target::MaySubscribe => Ok(()),
        Target::Deaf => Err(DEAF.into()),
        Target::Absent => Err(commands::Error::text("The client ID you want redirect to does not exist").into()),
    }
}
