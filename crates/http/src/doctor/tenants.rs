//! The findings about tenants. They name no key, because an observer may read them.

use std::time::Duration;

use api::{findings::Finding, operating::Attention};
use consensus::env;
use fair::Wait;
use service::{
    Service,
    stats::{Counts, Refusal, Report, Selection},
};
use state::{
    Fault,
    api_keys::{Entity, Operator},
    bounds::VALUE_BYTES_MAX_LIMIT,
    ids::Store,
    kv::{Page, PageStart},
    limits::{AutoQuotas, Limit},
    query::Reader,
    settings::Capacity,
};
use storage::View;

use crate::{
    App,
    recent::Survey,
    reports::{self, Health},
};

const NEAR_PERCENT: u64 = 90;
/// A shorter wait is an ordinary burst.
const WAIT_MIN_S: u64 = 5;
/// How long before its expiry an API key is named.
const NOTICE: Duration = Duration::from_secs(14 * 86_400);
/// The most tenants that one kind of finding names.
const NAMED_MAX: usize = 10;
/// The refusals that an operator can end.
const REFUSALS: [Refusal; 5] =
    [Refusal::RateLimited, Refusal::QuotaExceeded, Refusal::TooLarge, Refusal::Overloaded, Refusal::NodeFull];
/// How the collections of job libraries begin. `queue` is that of Sidekiq and Laravel.
const QUEUES: [&str; 12] = [
    "bull:",
    "queue",
    "laravel_database_queues:",
    "rq:",
    "celery",
    "_kombu.",
    "resque:",
    "{hangfire}:",
    "hangfire:",
    "asynq:",
    "dramatiq:",
    "taskiq",
];
/// So many keys are examined under each of those.
const KEYS_MAX: u32 = 32;
/// So many keys of each database are examined for large values.
const SIZED_KEYS_MAX: u32 = 200_000;
/// A member's size includes its name.
const NAME_BYTES: u64 = 4_096;

pub(super) async fn survey(app: &App) -> Result<Survey, service::Error> {
    let (recent, _) = reports::stats(app, Selection { minutes: 2, scopes: None }).await?;
    let service = app.service.clone();
    let pass = async { env::blocking(&*app.service.env, move || pass(&service, &recent)).await };
    // A long pass takes at most a twentieth of the time.
    Ok(app.doctor.tenants.get(|took| 20 * took.saturating_sub(Duration::from_millis(50)), pass).await?)
}

fn pass(service: &Service, recent: &Report) -> Result<Survey, Fault> {
    let (values, cache, mut survey) =
        (service.values().local(), service.cache().map(|it| it.group.local()), Survey::default());
    let [mut near, mut refused, mut slowed, mut queues, mut beyond, mut large] = [const { Vec::new() }; 6];
    let capacity = service.capacity().unwrap_or_default();
    let tenants = values.entities(0, u32::MAX)?;
    for tenant @ Entity { name, scope, limits, .. } in &tenants {
        let (quotas, on_disk) = (limits.quotas(), values.usage(*scope)?.bytes);
        let cached = cache.as_ref().map(|cache| cache.usage(*scope)).transpose()?.map_or(0, |usage| usage.bytes);
        let kept = if limits.evicts() { 0 } else { cached };
        // A quota that follows the disk shrinks with it.
        let follows_disk = limits[Limit::AutoQuotas] & AutoQuotas::Disk as u64 != 0;
        let unused_bytes = if follows_disk { 0 } else { quotas.bytes_on_disk.saturating_sub(on_disk) };
        survey.unused_bytes = survey.unused_bytes.saturating_add(unused_bytes);
        survey.cache_bytes = survey.cache_bytes.saturating_add(if kept > 0 { quotas.bytes_in_memory } else { 0 });
        for (store, used, quota) in
            [("Value Store", on_disk, quotas.bytes_on_disk), ("Cache", kept, quotas.bytes_in_memory)]
        {
            near.extend(
                (100 * used / quota.max(1) >= NEAR_PERCENT)
                    .then(|| format!("Tenant `{name}` uses {used} of its {quota} bytes in the {store}.")),
            );
        }
        refused.extend(
            recent
                .scopes
                .get(scope)
                .and_then(|it| refusals(it))
                .map(|it| format!("Tenant `{name}` was refused in the last two minutes: {it}.")),
        );
        slowed.extend(
            recent
                .scopes
                .get(scope)
                .and_then(|it| waits(it))
                .map(|it| format!("The commands of tenant `{name}` waited in the last two minutes: {it}.")),
        );
        if quotas.bytes_in_memory > capacity.cache_bytes && (cached > 0 || limits.evicts()) {
            let (quota, bytes) = (quotas.bytes_in_memory >> 20, capacity.cache_bytes >> 20);
            beyond.push(format!("Tenant `{name}` cannot reach its quota of {quota} MiB: the Cache holds {bytes} MiB."));
        }
        if let Some(bytes_max) = capacity.value_bytes.filter(|bytes| *bytes < on_disk.min(VALUE_BYTES_MAX_LIMIT as u64))
            && let bytes = largest_value(&values, tenant)?
            && bytes > bytes_max + NAME_BYTES
        {
            large.push(format!(
                "Tenant `{name}` has a value or member of {bytes} bytes, and `memory` allows values of {bytes_max}."
            ));
        }
        if let Some(cache) = cache.as_ref().filter(|_| cached > 0) {
            queues.extend(queue(cache, tenant)?.map(|number| {
                format!("Tenant `{name}` seems to have a job queue in database {number}, which is in the Cache.")
            }));
        }
    }
    for (finding, mut messages) in [
        (Finding::TenantNearQuota, near),
        (Finding::TenantRefused, refused),
        (Finding::TenantSlowed, slowed),
        (Finding::QueueInCache, queues),
        (Finding::QuotasBeyondCache, beyond),
        (Finding::ValuesBeyondMemory, large),
        (Finding::KeyExpiring, expiring(&tenants, &values.operators()?, service.env.unix_ms())),
    ] {
        if let further @ 1.. = messages.drain(NAMED_MAX.min(messages.len())..).count() {
            messages.push(format!("There are {further} more such tenants."));
        }
        survey.findings.extend(messages.into_iter().map(|message| finding.saying(message)));
    }
    Ok(survey)
}

fn expiring(tenants: &[Entity], operators: &[Operator], now_ms: u64) -> Vec<String> {
    let of_tenants = tenants.iter().map(|it| ("tenant", &it.name, it.expires_at_unix_ms));
    let all = of_tenants.chain(operators.iter().map(|it| ("operator", &it.name, it.expires_at_unix_ms)));
    all.filter_map(|(kind, name, ends_ms)| {
        let left = Duration::from_millis(ends_ms?.checked_sub(now_ms)?);
        let hours = left.as_secs().div_ceil(3_600);
        (left < NOTICE).then(|| format!("The API key of {kind} `{name}` expires within {hours} h."))
    })
    .collect()
}

/// The long waits. Elections and moves have findings of their own.
fn waits(periods: &[Counts]) -> Option<String> {
    let mut waits = Counts::sum(periods).describe().waits_us?;
    waits.retain(|name, us| {
        *us >= WAIT_MIN_S * 1_000_000 && ![Wait::Leader.name(), Wait::Move.name()].contains(&&**name)
    });
    text::duration::list(&waits, |us| format!("{} s", us / 1_000_000))
}

fn refusals(minutes: &[Counts]) -> Option<String> {
    let all = Counts::sum(minutes).describe().refusals;
    let texts =
        Vec::from_iter(REFUSALS.iter().filter_map(|it| Some(format!("{} times {}", all.get(it.name())?, it.name()))));
    (!texts.is_empty()).then(|| texts.join(", "))
}

/// The size of the largest durable value. A collection counts with the mean size of its members.
fn largest_value(values: &Reader<impl View>, tenant: &Entity) -> Result<u64, Fault> {
    let mut bytes = 0;
    for database in tenant.databases.layout().iter().filter(|it| it.store() == Store::Values) {
        let page = Page::unbounded("", PageStart::Offset(0), SIZED_KEYS_MAX).within(database.space());
        values.visit_entries(tenant.scope, &page, |_, stored| {
            bytes = bytes.max(stored.content_bytes() / stored.summary().map_or(1, |it| it.length.max(1)));
            Ok::<_, Fault>(true)
        })?;
    }
    Ok(bytes)
}

/// The number of a volatile database that has a job library's collection.
fn queue(cache: &Reader<impl View>, tenant: &Entity) -> Result<Option<u8>, Fault> {
    let mut found = None;
    for database in tenant.databases.layout().iter().filter(|it| it.store() == Store::Cache) {
        for prefix in QUEUES {
            let page = Page::unbounded(prefix, PageStart::Offset(0), KEYS_MAX).within(database.space());
            cache.visit_entries(tenant.scope, &page, |_, stored| {
                found = found.or(stored.summary().map(|_| database.number()));
                Ok::<_, Fault>(found.is_none())
            })?;
        }
    }
    Ok(found)
}

impl Survey {
    pub(super) fn judge(self, health: &[Health], capacity: Option<Capacity>) -> impl Iterator<Item = Attention> {
        let Self { unused_bytes, cache_bytes, findings } = self;
        let fullest =
            health.iter().filter_map(|it| Some((it.disk?.0, it.node))).min().filter(|(free, _)| *free < unused_bytes);
        let disk = fullest.map(|(free, node)| {
            Finding::QuotasBeyondDisk.saying(format!(
                "The quotas allow {} MiB more, and node {node} has {} MiB free.",
                unused_bytes >> 20,
                free >> 20
            ))
        });
        let cache = capacity.map(|it| it.cache_bytes).filter(|bytes| *bytes < cache_bytes).map(|bytes| {
            Finding::QuotasBeyondCache.saying(format!(
                "The Cache holds {} MiB, and its tenants without eviction may use {} MiB.",
                bytes >> 20,
                cache_bytes >> 20
            ))
        });
        disk.into_iter().chain(cache).chain(findings)
    }
}
