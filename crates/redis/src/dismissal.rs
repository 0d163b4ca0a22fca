//! Closes authenticated connections, so that their clients connect again and get further.
//!
//! | connections | are dismissed when | and the client then |
//! | --- | --- | --- |
//! | all | the node stops | goes to another node |
//! | those of a tenant with a relay | the tenant has moved | is relayed |
//! | those that can fail over | the node is out of touch with the Value Store | goes to another node |
//! | of these, those in the Cache | the node is out of touch with the Cache, and the master is not | goes to the master |
//!
//! A connection can fail over if Sentinel is on, if it comes from a relay, or if its tenant uses cluster clients.
//! A dismissed connection answers the commands that it has, as at a shutdown.

use std::{collections::HashMap, time::Duration};

use parking_lot::Mutex;
use state::{
    api_keys::Entity,
    ids::{ApiKeyId, ScopeId, Store},
    moves::Absence,
};
use tokio::sync::watch;

use crate::{Redis, session::Session};

/// How often the node checks whether it is in touch.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Connections that are dismissed together.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Group {
    tenant: (ApiKeyId, ScopeId),
    /// Whether their clients can find another node.
    can_fail_over: bool,
}

/// The signals of a group's connections, by the store of their database.
#[derive(Default)]
struct Signals {
    values: watch::Sender<bool>,
    cache: watch::Sender<bool>,
}

#[derive(Default)]
pub(super) struct Dismissals(Mutex<HashMap<Group, Signals>>);

impl Dismissals {
    fn dismiss(&self, is_due: impl Fn(&Group) -> bool) {
        // Logins do not wait while the state is read.
        let groups: Vec<Group> = self.0.lock().keys().copied().collect();
        for group in groups.into_iter().filter(is_due) {
            // Under the lock, a connection that changes its database gets either the old signal or the new one.
            let mut groups = self.0.lock();
            if let Some(Signals { values, cache }) = groups.remove(&group) {
                values.send_replace(true);
                cache.send_replace(true);
            }
        }
    }

    fn dismiss_from_cache(&self) {
        for (group, Signals { cache, .. }) in self.0.lock().iter_mut() {
            if group.can_fail_over && cache.receiver_count() > 0 {
                std::mem::take(cache).send_replace(true);
            }
        }
    }
}

impl Redis {
    /// Whether the client of a connection can find another node.
    pub(super) fn can_fail_over(&self, entity: &Entity, is_from_relay: bool) -> bool {
        self.options.has_sentinel || is_from_relay || commands::cluster::is_shown(entity)
    }

    /// A signal that becomes true when a connection of this tenant in the Value Store is dismissed.
    pub(super) fn dismissal(&self, entity: &Entity, is_from_relay: bool) -> watch::Receiver<bool> {
        self.dismissal_in(Store::Values, entity, is_from_relay)
    }

    /// Replaces a connection's signal by that of its present database, unless the connection is dismissed already.
    pub(super) fn follow_database(&self, session: &Session, signal: &mut watch::Receiver<bool>) {
        let Some(known) = &session.caller else { return };
        let new = self.dismissal_in(session.database.store(), &known.caller.entity, session.relayed.is_some());
        if !*signal.borrow() {
            *signal = new;
        }
    }

    fn dismissal_in(&self, store: Store, entity: &Entity, is_from_relay: bool) -> watch::Receiver<bool> {
        let group =
            Group { tenant: (entity.id, entity.scope), can_fail_over: self.can_fail_over(entity, is_from_relay) };
        let mut groups = self.dismissals.0.lock();
        if groups.len() == groups.capacity() {
            groups.retain(|_, signals| signals.values.receiver_count() + signals.cache.receiver_count() > 0);
        }
        let signals = groups.entry(group).or_default();
        match store {
            Store::Values => signals.values.subscribe(),
            Store::Cache => signals.cache.subscribe(),
        }
    }

    /// Dismisses connections whenever there is a reason. Never returns.
    pub async fn dismiss_connections(&self) {
        let (service, mut checked_version) = (&self.service, None);
        let (mut signal, mut timer) = (service.stream_signal(), service.timer(CHECK_INTERVAL));
        loop {
            tokio::select! {
                biased;
                _ = signal.changed() => {}
                () = timer.wait(service.rest_from_peers()) => {}
            }
            let version = Some(service.values().control_version());
            if *signal.borrow() {
                self.dismissals.dismiss(|_| true);
            } else if service.sends_clients_away(Store::Values) {
                self.dismissals.dismiss(|group| group.can_fail_over);
            } else if std::mem::replace(&mut checked_version, version) != version {
                self.dismissals.dismiss(|group| matches!(service.relay_of(group.tenant), Some((_, Absence::Moved(_)))));
            }
            if service.sends_clients_away(Store::Cache) {
                self.dismissals.dismiss_from_cache();
            }
        }
    }
}
