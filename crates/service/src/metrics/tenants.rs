//! The metrics of the busiest tenants.

use std::sync::atomic::AtomicU64;

use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::{Registry, Unit},
};

use super::{register, register_in};
use crate::{Error, Service, stats::Refusal};

pub(super) type Labels = Vec<(&'static str, String)>;

/// The counters of the `tenants_max` tenants with the most requests at this node in the last hour.
pub(super) fn registry(service: &Service, tenants_max: usize) -> Result<Registry, Error> {
    let mut registry = Registry::with_prefix("insidb_tenant");
    if tenants_max == 0 {
        return Ok(registry);
    }
    let mut family = |name, help| register::<Family<Labels, Counter>>(&mut registry, name, help);
    let families = [
        family("requests", "Data requests and Redis commands"),
        family("received_bytes", "Bytes of requests"),
        family("sent_bytes", "Bytes of responses"),
        family("hits", "Reads that found their key"),
        family("misses", "Reads that did not find their key"),
        family("evicted_keys", "Keys that the Cache has evicted"),
    ];
    let refusals = family("refusals", "Refused requests");
    let latency: Family<Labels, Gauge<f64, AtomicU64>> =
        register_in(&mut registry, "latency", "In this minute and the one before", Unit::Seconds);
    let [processor, waiting]: [Family<Labels, Counter<f64, AtomicU64>>; 2] = [
        register_in(&mut registry, "processor", "Processor time", Unit::Seconds),
        register_in(&mut registry, "waiting", "Time waited for the share of the processors", Unit::Seconds),
    ];
    let [memory, connections, relayed]: [Family<Labels, Gauge>; 3] = [
        register_in(&mut registry, "memory", "Reserved by connections and requests", Unit::Bytes),
        register(&mut registry, "connections", "Open connections"),
        register(&mut registry, "relayed_connections", "Connections that are relayed to another cluster"),
    ];
    let names = service.tenant_names()?;
    for (scope, ever, recently) in service.stats.busiest_meters(tenants_max) {
        let Some((id, name)) = names.get(&scope) else { continue };
        let (labels, ever) = (vec![("key_uuid", id.to_string()), ("key_name", name.clone())], ever.describe());
        let values = [ever.requests, ever.bytes_in, ever.bytes_out, ever.hits, ever.misses, ever.evictions];
        for (family, value) in families.iter().zip(values) {
            family.get_or_create(&labels).inc_by(value);
        }
        processor.get_or_create(&labels).inc_by(ever.processor_us as f64 / 1e6);
        waiting.get_or_create(&labels).inc_by(ever.waiting_us as f64 / 1e6);
        let holdings = service.stats.meter(scope).holdings();
        memory.get_or_create(&labels).set(holdings.memory_bytes.cast_signed());
        connections.get_or_create(&labels).set(holdings.connections.cast_signed());
        relayed.get_or_create(&labels).set(holdings.relayed_connections.cast_signed());
        let with = |name, value: &str| [&labels[..], &[(name, value.to_owned())]].concat();
        // Reasons at zero are listed too, so that `increase()` sees a first refusal.
        for reason in Refusal::ALL.map(Refusal::name) {
            refusals.get_or_create(&with("reason", reason)).inc_by(ever.refusals.get(reason).copied().unwrap_or(0));
        }
        let recently = recently.describe();
        for (percentile, us) in [("50", recently.latency_p50_us), ("99", recently.latency_p99_us)] {
            if let Some(us) = us {
                latency.get_or_create(&with("percentile", percentile)).set(us as f64 / 1e6);
            }
        }
    }
    Ok(registry)
}
