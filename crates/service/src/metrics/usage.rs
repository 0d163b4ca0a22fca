//! The requests and stored bytes of every tenant, for billing.

use std::collections::HashMap;

use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::{Registry, Unit},
};

use super::{page, register, register_in, tenants::Labels};
use crate::{Error, Service};

impl Service {
    /// Encodes this node's view of all tenants for Prometheus. Idle tenants are listed too, so that `increase()` sees their first
    /// request.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn usage_metrics(&self) -> Result<String, Error> {
        let mut registry = Registry::with_prefix("insidb_usage");
        let requests: Family<Labels, Counter> =
            register(&mut registry, "requests", "Data requests and Redis commands at this node");
        let stored: Family<Labels, Gauge> = register_in(&mut registry, "stored", "Keys and values stored", Unit::Bytes);
        let meters: HashMap<_, _> = self.stats.meters(None).into_iter().collect();
        let (values, cache) = (self.values().local(), self.cache().map(|cache| cache.group.local()));
        for (scope, (id, name)) in self.tenant_names()? {
            let labels = vec![("key_uuid", id.to_string()), ("key_name", name)];
            requests
                .get_or_create(&labels)
                .inc_by(meters.get(&scope).map_or(0, |meter| meter.counts().describe().requests));
            let in_cache = cache.as_ref().map(|cache| cache.usage(scope)).transpose()?;
            for (store, usage) in
                [("vs", values.usage(scope)?)].into_iter().chain(in_cache.map(|usage| ("cache", usage)))
            {
                stored
                    .get_or_create(&[&labels[..], &[("store", store.to_owned())]].concat())
                    .set(usage.bytes.cast_signed());
            }
        }
        page(&[&registry])
    }
}
