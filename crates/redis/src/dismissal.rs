//! Closes authenticated connections, so that their clients connect again and get further.
//!
//! | connections | are dismissed when | and the client then |
//! | --- | --- | --- |
//! | all | the node stops | goes to another node |
//! | those of a tenant with a relay | the tenant has moved | is relayed |
//! | all if Sentinel is on, and those from a relay | the node is out of touch with the Value Store | goes to another node |
//!
//! A dismissed connection answers the commands that it has, as at a shutdown.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use state::{
    api_keys::Entity,
    ids::{ApiKeyId, Keyspace, ScopeId},
    moves::Absence,
};
use tokio::{sync::watch, time::timeout};

use crate::Redis;

/// How often the node checks whether it is in touch.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Connections that are dismissed together.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Group {
    tenant: (ApiKeyId, ScopeId),
    /// Whether their clients can find another node.
    can_fail_over: bool,
}

/// The signal of each group.
#[derive(Default)]
pub(super) struct Dismissals(Mutex<HashMap<Group, watch::Sender<bool>>>);

impl Dismissals {
    fn lock(&self) -> MutexGuard<'_, HashMap<Group, watch::Sender<bool>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn dismiss(&self, is_due: impl Fn(&Group) -> bool) {
        // Logins do not wait while the state is read.
        let groups: Vec<Group> = self.lock().keys().copied().collect();
        for signal in groups.into_iter().filter(is_due).filter_map(|group| self.lock().remove(&group)) {
            signal.send_replace(true);
        }
    }
}

impl Redis {
    /// Whether the client of a connection can find another node.
    pub(super) fn can_fail_over(&self, is_from_relay: bool) -> bool {
        self.options.has_sentinel || is_from_relay
    }

    /// A signal that becomes true when a connection of this tenant is dismissed.
    pub(super) fn dismissal(&self, entity: &Entity, is_from_relay: bool) -> watch::Receiver<bool> {
        let group = Group { tenant: (entity.id, entity.scope), can_fail_over: self.can_fail_over(is_from_relay) };
        let mut groups = self.dismissals.lock();
        if groups.len() == groups.capacity() {
            groups.retain(|_, signal| signal.receiver_count() > 0);
        }
        groups.entry(group).or_default().subscribe()
    }

    /// Dismisses connections whenever there is a reason. Never returns.
    pub async fn dismiss_connections(&self) {
        let (service, mut checked_version) = (&self.service, None);
        let mut signal = service.stream_signal();
        loop {
            drop(timeout(CHECK_INTERVAL, signal.changed()).await);
            let version = Some(service.values().control_version());
            if *signal.borrow() {
                self.dismissals.dismiss(|_| true);
            } else if !service.is_in_touch(Keyspace::Values) {
                self.dismissals.dismiss(|group| group.can_fail_over);
            } else if std::mem::replace(&mut checked_version, version) != version {
                self.dismissals.dismiss(|group| matches!(service.relay_of(group.tenant), Some((_, Absence::Moved(_)))));
            }
        }
    }
}
