//! This node as the host of commands.

use commands::{Caches, ErrorKind, Figures, Host, Libraries, QueueName, Ticket, Waiter, channels::Kind};
use state::{
    api_keys::Entity,
    ids::{ScopeId, Store},
    kv::Key,
    limits::Limit,
};

use crate::Executor;

impl Host for Executor {
    fn value_bytes_max(&self) -> usize {
        self.service.bounds.value_bytes_max
    }

    fn feature_level(&self) -> u32 {
        self.service.peer_service().level()
    }

    fn unix_ms(&self) -> u64 {
        self.service.env.unix_ms()
    }

    fn unix_offset_ms(&self, store: Store) -> Option<i64> {
        self.service.unix_offset_ms(store).ok()
    }

    fn caches(&self) -> &Caches {
        &self.caches
    }

    fn libraries(&self, scope: ScopeId) -> Result<Libraries, commands::Error> {
        self.caches.libraries(scope, &self.service.values().local())
    }

    fn record_access(&self, scope: ScopeId, key: &Key) {
        self.service.record_access(scope, key);
    }

    fn has_watcher(&self, store: Store, scope: ScopeId, key: &Key) -> bool {
        self.service.feed(store).is_some_and(|feed| feed.needs_value(scope, key.as_bytes()))
    }

    fn receivers(&self, tenant: &Entity, is_sharded: bool, channel: &[u8]) -> usize {
        let kind = if is_sharded { Kind::Shard } else { Kind::Channel };
        self.count_receivers(tenant.scope, (kind, channel), commands::cluster::is_shown(tenant))
    }

    fn connections_max(&self, tenant: &Entity) -> u64 {
        (self.service.bounds.connections_max as u64).min(tenant.limits.get(Limit::Connections).unwrap_or(u64::MAX))
    }

    fn cache_bytes_max(&self) -> u64 {
        self.service.capacity().map_or(u64::MAX, |it| it.cache_bytes)
    }

    fn quorum(&self, store: Store) -> usize {
        self.service.quorum(store)
    }

    fn figures(&self, tenant: &Entity, counts_expiring: bool) -> Result<Figures, commands::Error> {
        let fault = |error| commands::Error { kind: ErrorKind::Fault, text: format!("{error:?}").into() };
        let figures = self.info.figures(&self.service, tenant, counts_expiring).map_err(fault)?;
        Ok(Figures { channels: self.hubs.counts(tenant.scope), ..figures })
    }

    fn is_next(&self, queue: QueueName<'_>, waiter: Waiter, length: u64) -> bool {
        self.wait_queues.is_next(self.wait_queues.id(queue), waiter, length)
    }

    fn has_waiters(&self, queue: QueueName<'_>, length: u64) -> bool {
        self.wait_queues.has_waiters(self.wait_queues.id(queue), length)
    }

    fn leave(&self, queue: QueueName<'_>, ticket: Ticket) {
        self.wait_queues.leave([self.wait_queues.id(queue)], ticket);
    }
}
