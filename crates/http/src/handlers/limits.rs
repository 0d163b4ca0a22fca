//! The limits of API keys, for operators.

use api::{
    account::{LimitsPatch, MaxLimits, SetLimits},
    limits::{Spec, UNBOUNDED},
    request,
};
use axum::{body::Body, response::Response};
use service::{Service, databases::Unchanged};
use state::{
    api_keys::Entity,
    command::{Admin, KeyRef},
    databases::{Layout, Numbers},
    ids::ApiKeyId,
    limits::{AutoQuotas, Limit, Limits},
    outcome::Rejection,
};
use tokio::time::Instant;

use super::{
    api_keys::{API_KEY_NAMES, described, subject},
    secrets::{administer_once, once},
};
use crate::{KnownCall, error::Error, response::json::json};

const OVERTAKEN: &str = "Another request has changed the databases meanwhile; nothing was changed. Send this one again";

/// Checks the limits that a request gives. It leaves the databases to [`layout`].
pub(super) fn parse(given: &LimitsPatch) -> Result<Limits, Error> {
    let add = |limits: Limits, limit: &Limit| {
        let (Spec { field, range, .. }, number) = (limit.spec(), given.get(*limit));
        if number.is_none_or(|number| range.contains(&number)) {
            return Ok(limits.with(*limit, number));
        }
        let end = if range == UNBOUNDED { "or more".to_owned() } else { format!("to {}", range.end()) };
        Err(Error::invalid(format!("Field `limits.{field}` must be {} {end}", range.start())))
    };
    let limits = Limit::ALL.iter().try_fold(Limits::default(), add)?.with_layout(None);
    let auto = limits.get(Limit::AutoQuotas).map(|auto| AutoQuotas::without(auto, |quota| limits.get(quota).is_some()));
    Ok(limits.with(Limit::AutoQuotas, auto))
}

pub(super) fn names_databases(given: &LimitsPatch) -> bool {
    given.databases.is_some() || given.cache_databases.is_some()
}

/// The layout of databases that follows `old`.
pub(super) fn layout(given: &LimitsPatch, old: Layout) -> Result<Layout, Error> {
    let count = given.databases.map_or(old.count(), |count| count as u8);
    let kept = || old.in_cache().iter().filter(|number| *number < count).collect();
    Layout::new(count, given.cache_databases.map_or_else(kept, |numbers| numbers.iter().collect())).ok_or_else(|| {
        Error::invalid(format!(
            "Field `limits.cache_databases` must have numbers below {count}, which is the number of databases"
        ))
    })
}

/// `POST /admin/limits/set`.
pub(crate) async fn admin_set(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let body: SetLimits = call.call.json().await?;
    let (once, SetLimits { api_key, key_uuid, limits: given, .. }) = (once(&call, &body)?, body);
    let limits = parse(&given)?;
    let which = subject(call.call.app, call.call.deadline(), api_key, key_uuid, API_KEY_NAMES).await?;
    let which = which.ok_or(Error::Forbidden("The root key has no limits"))?;
    let vacated = if names_databases(&given) { Some(Box::pin(vacate(&mut call, &which, &given)).await?) } else { None };
    let (layout, epoch) = vacated.unzip();
    let admin = Admin::SetLimits(which.clone(), limits.with_layout(layout).into(), epoch.unwrap_or(0));
    let is_repeat = administer_once(&mut call, once, admin).await;
    if let (
        Some(_),
        Ok(true) | Err(Error::Service(service::Error::Refused { rejection: Rejection::RequestReused, .. })),
    ) = (layout, &is_repeat)
    {
        Box::pin(reopen(&call.call.app.service, which, call.call.deadline())).await?;
    }
    match is_repeat {
        Err(Error::Service(service::Error::Refused { rejection: Rejection::NotReady, .. })) => {
            Err(Error::invalid(OVERTAKEN))
        }
        done => done.map(|_| Response::new(Body::empty())),
    }
}

/// Completes a new layout of databases, and prepares the tenant for it. Returns it with its epoch.
async fn vacate(call: &mut KnownCall<'_>, which: &KeyRef, given: &LimitsPatch) -> Result<(Layout, u64), Error> {
    let (service, deadline) = (&call.call.app.service, call.call.deadline());
    // An invalid limit must be refused before a database is closed.
    parse(given)?;
    let entity = service.entity(which, deadline).await?;
    let new = layout(given, entity.databases.layout())?;
    call.renew_caller()?;
    Ok((new, service.vacate(&entity, new, deadline).await?.map_err(refusal)?))
}

/// Opens the databases that [`vacate`] has closed for a layout that was not applied.
async fn reopen(service: &Service, which: KeyRef, deadline: Instant) -> Result<(), Error> {
    if !service.entity(&which, deadline).await?.databases.closed.is_empty() {
        service.administer(Admin::FenceDatabases(which, Numbers::default()), deadline).await?;
    }
    Ok(())
}

pub(super) fn refusal(unchanged: Unchanged) -> Error {
    match unchanged {
        Unchanged::Overtaken => Error::invalid(OVERTAKEN),
        Unchanged::NotEmpty(number, keys) => Error::invalid(format!(
            "Database {number} has {keys} keys, and only an empty one can change its store or be taken away; nothing was changed. \
             Export it, and empty it with FLUSHDB"
        )),
    }
}

/// `POST /admin/limits/get`.
pub(crate) async fn admin_get(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let which: request::WhichKey = call.call.json().await?;
    let subject = subject(call.call.app, call.call.deadline(), which.key, which.key_uuid, API_KEY_NAMES).await?;
    let both = call.call.app.service.both(None, call.call.deadline()).await?;
    Ok(json(&described(&call, &both, subject)?.usage))
}

/// The limits that an API key shows. The root key has none but its databases.
pub(super) fn shown(entity: &Entity) -> MaxLimits {
    if entity.id != ApiKeyId::ROOT {
        return max_limits(&entity.limits);
    }
    let mut shown = MaxLimits::default();
    Limits::default().with_layout(entity.databases.chosen).iter().for_each(|(limit, it)| shown.set(limit, Some(it)));
    shown
}

pub(crate) fn max_limits(limits: &Limits) -> MaxLimits {
    let mut shown = MaxLimits::default();
    shown.cache_when_full = Some(Default::default());
    limits.iter().for_each(|(limit, number)| shown.set(limit, Some(number)));
    shown
}

impl crate::App {
    /// The limits of a new tenant that is made `--for redis`, and with these others.
    pub fn limits_for_redis(&self, change: impl FnOnce(LimitsPatch) -> LimitsPatch) -> Limits {
        let given = change(LimitsPatch::for_redis());
        self.new_api_key_limits
            .changed_by(parse(&given).expect("the preset is valid"))
            .with_layout(layout(&given, Layout::default()).ok())
    }
}
