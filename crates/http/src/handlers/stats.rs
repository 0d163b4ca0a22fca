//! The statistics of tenants, summed over the nodes.

use std::{cmp::Reverse, collections::HashMap};

use api::stats::{Coverage, DETAILED_TENANTS_MAX, MINUTES_MAX, OwnStats, Stats, TENANTS_MAX, TenantStats};
use axum::response::Response;
use consensus::env;
use service::stats::{Counts, Holdings, Report, Selection};
use state::{
    command::KeyRef,
    ids::{ApiKeyId, ScopeId},
};
use uuid::Uuid;

use crate::{App, KnownCall, error::Error, reports, request::query::Query, response::json::json};

const TENANTS_DEFAULT: u64 = 100;

/// The id and name of API keys, by their scopes.
type Names = HashMap<ScopeId, (ApiKeyId, String)>;

/// `GET /stats`.
pub(crate) async fn own(call: KnownCall<'_>) -> Result<Response, Error> {
    let (entity, minutes) = (&call.known.caller.entity, minutes(&call.call.query()?)?);
    let names = Names::from([(entity.scope, (entity.id, entity.name.clone()))]);
    let Stats { mut tenants, coverage, .. } = detailed(call.call.app, names, minutes, call.sees_figures()).await?;
    Ok(json(&OwnStats::new(tenants.remove(0), coverage)))
}

/// `GET /admin/insight/stats`.
pub(crate) async fn admin(call: KnownCall<'_>) -> Result<Response, Error> {
    let (app, query) = (call.call.app, call.call.query()?);
    let (minutes, limit) = (minutes(&query)?, bounded(&query, "limit", TENANTS_DEFAULT, TENANTS_MAX as u64)?);
    if let Some(ids) = query.text("key_uuid")? {
        return Ok(json(&detailed(app, names_of(app, ids)?, minutes, true).await?));
    }
    let (report, coverage) = collect(app, Selection { minutes, scopes: None }).await?;
    let service = app.service.clone();
    let busiest = move || {
        let mut names = service.tenant_names()?;
        let total = |(scope, periods): (ScopeId, Vec<Counts>)| {
            let (id, name) = names.remove(&scope)?;
            Some(describe((id, name), &periods, report.holdings.get(&scope)))
        };
        let mut tenants = busiest_first(report.scopes.into_iter().filter_map(total));
        tenants.truncate(limit as usize);
        Ok(json(&Stats::new(tenants, coverage)))
    };
    env::blocking(&*app.service.env, busiest).await
}

/// The statistics of the named tenants, with each minute. They are all zero unless `is_shown`.
async fn detailed(app: &App, names: Names, minutes: u32, is_shown: bool) -> Result<Stats, Error> {
    let selection = Selection { minutes, scopes: Some(names.keys().copied().filter(|_| is_shown).collect()) };
    let (mut report, coverage) = collect(app, selection).await?;
    let tenants = names.into_iter().map(|(scope, (id, name))| {
        let periods = report.scopes.remove(&scope).unwrap_or_else(|| vec![Counts::default(); minutes as usize]);
        let mut tenant = describe((id, name), &periods, report.holdings.get(&scope));
        tenant.minutes = periods.iter().map(Counts::describe).collect();
        tenant
    });
    Ok(Stats::new(busiest_first(tenants), coverage))
}

fn describe((id, name): (ApiKeyId, String), periods: &[Counts], holdings: Option<&Holdings>) -> TenantStats {
    let mut tenant = TenantStats::new(name, id.to_string(), Counts::sum(periods).describe(), Vec::new());
    Holdings {
        memory_bytes: tenant.memory_bytes,
        connections: tenant.connections,
        relayed_connections: tenant.relayed_connections,
    } = holdings.copied().unwrap_or_default();
    tenant
}

async fn collect(app: &App, selection: Selection) -> Result<(Report, Coverage), Error> {
    let nodes = app.service.values().members().members.len();
    let (report, answered) = reports::stats(app, selection).await?;
    let coverage = Coverage::new(report.seconds, nodes as u64, answered as u64);
    Ok((report, coverage))
}

fn busiest_first(tenants: impl Iterator<Item = TenantStats>) -> Vec<TenantStats> {
    let mut tenants: Vec<_> = tenants.collect();
    tenants.sort_by_cached_key(|tenant| (Reverse(tenant.total.requests), tenant.key_uuid.clone()));
    tenants
}

/// Looks up a list of ids. API keys that do not exist are left out, since one may be deleted at any time.
pub(super) fn names_of(app: &App, ids: &str) -> Result<Names, Error> {
    let ids = ids.split(',').map(|id| Uuid::try_parse(id).ok().map(ApiKeyId)).collect::<Option<Vec<_>>>();
    let ids = ids.filter(|ids| ids.len() <= DETAILED_TENANTS_MAX).ok_or_else(|| {
        Error::invalid(format!("Parameter `key_uuid` must be 1 to {DETAILED_TENANTS_MAX} ids, separated by commas"))
    })?;
    let (state, mut names) = (app.service.values().local(), Names::new());
    for id in ids {
        let entity = match id {
            ApiKeyId::ROOT => Some(app.service.callers.root().caller.entity.clone()),
            id => state.entity(&KeyRef::Id(id))?,
        };
        names.extend(entity.map(|entity| (entity.scope, (id, entity.name))));
    }
    Ok(names)
}

fn minutes(query: &Query<'_>) -> Result<u32, Error> {
    bounded(query, "minutes", MINUTES_MAX.into(), MINUTES_MAX.into()).map(|minutes| minutes as u32)
}

pub(super) fn bounded(query: &Query<'_>, name: &'static str, default: u64, max: u64) -> Result<u64, Error> {
    let number = Some(query.number(name)?.unwrap_or(default)).filter(|number| (1..=max).contains(number));
    number.ok_or_else(|| Error::invalid(format!("Parameter `{name}` must be 1 to {max}")))
}
