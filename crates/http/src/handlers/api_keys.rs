//! API keys, for operators.

use api::{
    access::{GRACE_MS_DEFAULT, GRACE_MS_MAX, Rotate, Rotated, SetExpiry, Suspension},
    account::{self, Entities, OneEntity},
    moves::MoveState,
    request, response,
};
use axum::{body::Body, response::Response};
use service::{BothStores, admission::callers::hash_api_key};
use state::{
    api_keys::Entity,
    bounds,
    command::{Admin, KeyRef},
    feature::Feature,
    ids::ApiKeyId,
    moves::Residence,
    revocation::EndedAliases,
};
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    limits::shown,
    secrets::{administer_once, issue, once},
};
use crate::{App, KnownCall, error::Error, response::json::json, timestamp};

/// The body fields that identify an API key on each route, for error messages.
pub(super) const KEY_NAMES: &str = "`key` or `key_uuid`";
pub(super) const API_KEY_NAMES: &str = "`api_key` or `key_uuid`";
const ROOT_API_KEY_NAMES: &str = "`root_api_key` or `key_uuid`";

/// `POST /admin/api/create`.
pub(crate) async fn admin_create(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let body: request::CreateKey = call.call.json().await?;
    let request::CreateKey { key_name, expires_at } = &body;
    check_name("key_name", key_name)?;
    let expires_at_unix_ms = expires_at.as_deref().map(timestamp::parse).transpose()?;
    let limits = call.call.app.new_api_key_limits;
    let issued = issue(&mut call, &body, |new| new.creation(key_name, limits, expires_at_unix_ms)).await?;
    let (key, key_uuid) = (issued.secret.clone(), issued.id.to_string());
    Ok(issued.respond(&response::CreatedKey { key_name: body.key_name, key, key_uuid }))
}

pub(super) fn check_name(field: &str, name: &str) -> Result<(), Error> {
    if (1..=bounds::KEY_NAME_BYTES_MAX).contains(&name.len()) {
        return Ok(());
    }
    Err(Error::invalid(format!("Field `{field}` must have 1 to {} bytes", bounds::KEY_NAME_BYTES_MAX)))
}

/// `POST /admin/api/delete`.
pub(crate) async fn admin_delete(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let which: request::WhichKey = call.call.json().await?;
    // A node of 0.7.0 would go on accepting an API key that is deleted with an idempotency record.
    let once = once(&call, &which)?.filter(|_| call.call.app.service.peer_service().has(Feature::Credentials));
    let which = subject(call.call.app, call.call.deadline(), which.key, which.key_uuid, KEY_NAMES).await?;
    let which = which.ok_or(Error::Forbidden("The root key cannot be deleted"))?;
    administer_once(&mut call, once, Admin::DeleteKey(which)).await?;
    Ok(json(&response::Deleted { success: "true".to_owned() }))
}

/// `POST /admin/api/rotate`.
pub(crate) async fn admin_rotate(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let body: Rotate = call.call.json().await?;
    let grace_ms = body.grace_ms.unwrap_or(GRACE_MS_DEFAULT);
    if grace_ms > GRACE_MS_MAX {
        return Err(Error::invalid(format!("Field `grace_ms` must be 0 to {GRACE_MS_MAX}, which is a year")));
    }
    let (app, deadline) = (call.call.app, call.call.deadline());
    let key = subject(app, deadline, body.key.clone(), body.key_uuid.clone(), KEY_NAMES).await?;
    let key = key.ok_or(Error::Forbidden("The root key changes with the instance secret"))?;
    // An unknown key is left for the state machine to refuse: a retried request may identify the key by a secret that
    // its first attempt revoked.
    let state = app.service.values().read(deadline).await.map_err(service::Error::from)?;
    let before = state.entity(&key)?;
    let is_suspended = before.as_ref().map(|entity| state.suspension(entity.id)).transpose()?.flatten().is_some();
    drop(state);
    let expires_at_unix_ms = before.as_ref().and_then(|entity| entity.expires_at_unix_ms).filter(|_| !is_suspended);
    if let Some(at) = expires_at_unix_ms.filter(|at| *at <= app.service.env.unix_ms()).map(timestamp::format) {
        return Err(Error::invalid(format!(
            "The API key expired at {at}, and a new secret would not work. Change the expiry first, with `insic keys expiry` or POST /admin/api/expiry"
        )));
    }
    // Nobody uses the secret of a suspended key, and it must not return with the key.
    let grace_ms = if is_suspended { 0 } else { grace_ms };
    let ended_aliases = match (body.delete_aliases, grace_ms) {
        (true, _) => EndedAliases::All,
        (false, 0) => app.service.aliases_of_leak(&key, deadline).await?,
        (false, _) => EndedAliases::None,
    };
    let grace_until = |unix_ms: u64| (grace_ms > 0).then_some(unix_ms + grace_ms);
    let issued = issue(&mut call, &body, |new| Admin::RotateKey {
        key: key.clone(),
        hash: new.hash,
        grace_until_unix_ms: grace_until(new.unix_ms),
        ended_aliases,
    });
    let issued = issued.await?;
    // Read the key again: the old secret may have created an alias just before the rotation.
    let after = app.service.values().local().entity(&KeyRef::Hash(issued.hash))?;
    let entity = after.as_ref().or(before.as_ref()).ok_or(service::Error::OutcomeUnknown)?;
    let aliases = entity.aliases.iter().map(ToString::to_string).collect();
    let former_end = grace_until(issued.unix_ms).map(|until| until.min(entity.expires_at_unix_ms.unwrap_or(until)));
    let mut rotated =
        Rotated::new(issued.secret.clone(), entity.id.to_string(), former_end.map(timestamp::format), aliases);
    let deleted = before.iter().flat_map(|before| &before.aliases).filter(|id| !entity.aliases.contains(id));
    rotated.deleted_aliases = deleted.map(ToString::to_string).collect();
    Ok(issued.respond(&rotated))
}

/// `POST /admin/api/expiry`.
pub(crate) async fn admin_expiry(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let body: SetExpiry = call.call.json().await?;
    let (once, SetExpiry { key, key_uuid, expires_at, .. }) = (once(&call, &body)?, body);
    let expires_at_unix_ms = expires_at.as_deref().map(timestamp::parse).transpose()?;
    let which = subject(call.call.app, call.call.deadline(), key, key_uuid, KEY_NAMES).await?;
    let which = which.ok_or(Error::Forbidden("The root key never expires"))?;
    let change = match expires_at_unix_ms.filter(|at| *at <= call.call.app.service.env.unix_ms()) {
        Some(past) if Feature::Credentials.is_in(call.call.app.service.peer_service().level()) => {
            Admin::Suspend(which, past)
        }
        _ => Admin::SetExpiry(which, expires_at_unix_ms),
    };
    administer_once(&mut call, once, change).await?;
    Ok(Response::new(Body::empty()))
}

/// `POST /admin/insight/entity`.
pub(crate) async fn admin_entity(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let which: request::WhichKey = call.call.json().await?;
    let subject = subject(call.call.app, call.call.deadline(), which.key, which.key_uuid, ROOT_API_KEY_NAMES).await?;
    let both = call.call.app.service.both(None, call.call.deadline()).await?;
    Ok(json(&OneEntity::new(described(&call, &both, subject)?)))
}

/// `POST /admin/insight/entities`.
pub(crate) async fn admin_entities(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let request::Entities { offset, limit } = call.call.json_or_default().await?;
    let limit = limit.unwrap_or(bounds::PAGE_KEYS_DEFAULT.into());
    let limit = u32::try_from(limit).ok().filter(|limit| (1..=bounds::PAGE_KEYS_MAX).contains(limit));
    let limit = limit.ok_or_else(|| Error::invalid(format!("Field `limit` must be 1 to {}", bounds::PAGE_KEYS_MAX)))?;
    let both = call.call.app.service.both(None, call.call.deadline()).await?;
    let entities = both.values.entities(offset, limit)?;
    let entities = entities.into_iter().map(|entity| describe(&both, entity)).collect::<Result<_, _>>()?;
    Ok(json(&Entities::new(entities)))
}

/// `POST /admin/insight/entity_by_alias`.
pub(crate) async fn admin_entity_by_alias(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let request::Alias { alias } = call.call.json().await?;
    let both = call.call.app.service.both(None, call.call.deadline()).await?;
    let entity = both.values.entity_by_alias(&id_or_hash(&alias))?.ok_or(Error::AliasNotFound)?;
    Ok(json(&OneEntity::new(describe(&both, entity)?)))
}

/// Resolves the API key that an operator gave by its secret or its public id. A unique name is accepted in place of the
/// id, but text that parses as an id is never treated as a name. Returns `None` for the root key, which the state lacks.
pub(super) async fn subject(
    app: &App,
    deadline: Instant,
    key: Option<String>,
    key_uuid: Option<String>,
    names: &str,
) -> Result<Option<KeyRef>, Error> {
    match (key, key_uuid) {
        (Some(key), None) if app.service.callers.is_root(&key) => Ok(None),
        (Some(key), None) => Ok(Some(KeyRef::Hash(hash_api_key(&key)))),
        (None, Some(id_or_name)) => match Uuid::try_parse(&id_or_name).map(ApiKeyId) {
            Ok(ApiKeyId::ROOT) => Ok(None),
            Ok(id) => Ok(Some(KeyRef::Id(id))),
            Err(_) => Ok(Some(KeyRef::Id(named(app, deadline, &id_or_name).await?))),
        },
        (Some(_), Some(_)) => Err(Error::invalid(format!("Give the key or its `key_uuid`, not both: {names}"))),
        (None, None) => Err(Error::invalid(format!("The key is missing: give {names}"))),
    }
}

/// How many ids the error for an ambiguous key name lists.
const NAMESAKES_SHOWN_MAX: usize = 8;

/// Finds the API key with this name. Fails unless exactly one matches.
async fn named(app: &App, deadline: Instant, name: &str) -> Result<ApiKeyId, Error> {
    let state = app.service.values().read(deadline).await.map_err(service::Error::from)?;
    match state.entities_named(name, NAMESAKES_SHOWN_MAX + 1)?.as_slice() {
        [] => Err(service::Error::ApiKeyNotFound.into()),
        [id] => Ok(*id),
        ids => {
            let shown: Vec<_> = ids.iter().take(NAMESAKES_SHOWN_MAX).map(ToString::to_string).collect();
            let more = if ids.len() > shown.len() { " and more" } else { "" };
            Err(Error::invalid(format!("Several API keys have this name, give one's id: {}{more}", shown.join(", "))))
        }
    }
}

pub(super) fn described(
    call: &KnownCall<'_>,
    both: &BothStores,
    subject: Option<KeyRef>,
) -> Result<account::Entity, Error> {
    if let Some(which) = subject {
        return describe(both, both.values.entity(&which)?.ok_or(service::Error::ApiKeyNotFound)?);
    }
    describe(both, call.call.app.service.callers.root().caller.entity.clone())
}

fn describe(both: &BothStores, entity: Entity) -> Result<account::Entity, Error> {
    let usage = account::Limits::new(both.usage(entity.scope)?, shown(&entity));
    let mut described = account::Entity::new(
        entity.name,
        entity.id.to_string(),
        entity.scope.to_string(),
        entity.aliases.iter().map(ToString::to_string).collect(),
        entity.expires_at_unix_ms.map(timestamp::format),
        usage,
    );
    let (label, carried) = (both.values.label(entity.id)?, both.values.carried(entity.id)?);
    described.carried_label = carried.and(label.clone());
    described.label = label.filter(|_| carried != Some(state::labels::Carried::Brought));
    let suspension = both.values.suspension(entity.id)?;
    described.suspension = suspension.map(|it| Suspension::new(it.own_expiry_unix_ms.map(timestamp::format)));
    described.move_state = both.values.residence(entity.scope)?.as_ref().map(state_of);
    Ok(described)
}

/// Interprets `alias` as a public id if it is a UUID, and otherwise as a secret. Secrets begin with `insi_`, so they
/// never parse as a UUID.
pub(crate) fn id_or_hash(alias: &str) -> KeyRef {
    match Uuid::try_parse(alias) {
        Ok(id) => KeyRef::Id(ApiKeyId(id)),
        Err(_) => KeyRef::Hash(hash_api_key(alias)),
    }
}

pub(super) fn state_of(residence: &Residence) -> MoveState {
    match residence {
        Residence::Leaving(_) => MoveState::Leaving,
        Residence::Frozen(_) => MoveState::Frozen,
        Residence::Moved(..) => MoveState::Moved,
        Residence::Arriving(_) => MoveState::Arriving,
    }
}
