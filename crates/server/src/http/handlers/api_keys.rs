//! API keys and their limits, for operators.

use api::{
    access::{GRACE_MS_DEFAULT, GRACE_MS_MAX, Rotate, Rotated},
    account::{self, CacheWhenFull, Entities, MaxLimits, OneEntity, SetLimits},
    request, response,
};
use axum::{body::Body, response::Response};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use consensus::env::Env;
use state::{
    api_keys::{Entity, LimitsPatch, WhenFull},
    bounds,
    command::{Admin, KeyRef},
    ids::{ApiKeyId, ScopeId},
};
use tokio::time::Instant;
use uuid::Uuid;

use super::timestamp;
use crate::{
    env::random_bytes,
    http::{
        App, KnownCall,
        caller::authentication::{KnownCaller, hash_api_key},
        error::Error,
        response::json::json,
    },
    service::{self, BothStores},
};

/// What every API key begins with.
pub(super) const API_KEY_PREFIX: &str = "insi_";
/// The randomness of an API key: 256 bits.
const API_KEY_RANDOM_BYTES: usize = 32;

/// How routes name an API key, for their errors.
pub(super) const KEY_NAMES: &str = "`key` or `key_uuid`";
const API_KEY_NAMES: &str = "`api_key` or `key_uuid`";
const ROOT_API_KEY_NAMES: &str = "`root_api_key` or `key_uuid`";

/// `POST /admin/api/create`.
pub(crate) async fn admin_create(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let request::CreateKey { key_name, expires_at } = call.call.json().await?;
    if !(1..=bounds::KEY_NAME_BYTES_MAX).contains(&key_name.len()) {
        return Err(Error::invalid(format!("Field `key_name` must have 1 to {} bytes", bounds::KEY_NAME_BYTES_MAX)));
    }
    let expires_at_unix_ms = expires_at.as_deref().map(timestamp::parse).transpose()?;
    let env = &*call.call.app.env;
    let key = new_api_key(env);
    let id = ApiKeyId(new_id(env));
    let admin = Admin::CreateKey {
        id,
        scope: ScopeId(new_id(env)),
        hash: hash_api_key(&key),
        name: key_name.clone(),
        limits: call.call.app.new_api_key_limits,
        expires_at_unix_ms,
    };
    call.administer(admin).await?;
    Ok(json(&response::CreatedKey { key_name, key, key_uuid: id.to_string() }))
}

/// `POST /admin/api/delete`.
pub(crate) async fn admin_delete(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let which: request::WhichKey = call.call.json().await?;
    let which = match subject(call.call.app, call.call.deadline(), which.key, which.key_uuid, KEY_NAMES).await? {
        Subject::Root => return Err(Error::Forbidden("The root key cannot be deleted")),
        Subject::Key(which) => which,
    };
    call.administer(Admin::DeleteKey(which)).await?;
    Ok(json(&response::Deleted { success: "true".to_owned() }))
}

/// `POST /admin/api/rotate`.
pub(crate) async fn admin_rotate(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let Rotate { key, key_uuid, grace_ms, delete_aliases, .. } = call.call.json().await?;
    let grace_ms = grace_ms.unwrap_or(GRACE_MS_DEFAULT);
    if grace_ms > GRACE_MS_MAX {
        return Err(Error::invalid(format!("Field `grace_ms` must be 0 to {GRACE_MS_MAX}, which is a year")));
    }
    let (app, deadline) = (call.call.app, call.call.deadline());
    let entity = match subject(app, deadline, key, key_uuid, KEY_NAMES).await? {
        Subject::Root => return Err(Error::Forbidden("The root key changes with the instance secret")),
        Subject::Key(which) => app.service.entity(&which, deadline).await?,
    };
    let (key, secret) = (KeyRef::Id(entity.id), new_api_key(&*app.env));
    let grace_until_unix_ms = (grace_ms > 0).then(|| app.env.unix_ms() + grace_ms);
    let hash = hash_api_key(&secret);
    call.administer(Admin::RotateKey { key: key.clone(), hash, grace_until_unix_ms, deletes_aliases: delete_aliases })
        .await?;
    // The former secret may have made an alias until a moment ago.
    let aliases = app.service.values().local().entity(&key)?.map(|entity| entity.aliases).unwrap_or_default();
    let aliases = aliases.iter().map(ToString::to_string).collect();
    Ok(json(&Rotated::new(secret, entity.id.to_string(), grace_until_unix_ms.map(timestamp::format), aliases)))
}

/// `POST /admin/limits/set`.
pub(crate) async fn admin_limits_set(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let SetLimits { api_key, key_uuid, limits, .. } = call.call.json_nested().await?;
    let patch = LimitsPatch {
        bytes_on_disk: limit("bytes_on_disk", limits.bytes_on_disk)?,
        bytes_in_memory: limit("bytes_in_memory", limits.bytes_in_memory)?,
        rate_per_second_data_limit: limit("rate_per_second_data_limit", limits.rate_per_second_data_limit)?,
    };
    let which = match subject(call.call.app, call.call.deadline(), api_key, key_uuid, API_KEY_NAMES).await? {
        Subject::Root => return Err(Error::Forbidden("The root key has no limits")),
        Subject::Key(which) => which,
    };
    let admin = match limits.cache_when_full {
        None => Admin::SetLimits(which, patch),
        Some(CacheWhenFull::Refuse) => Admin::SetCachePolicy(which, patch, WhenFull::Refuse),
        Some(CacheWhenFull::Evict) => Admin::SetCachePolicy(which, patch, WhenFull::Evict),
        Some(_) => return Err(Error::invalid("Field `limits.cache_when_full` must be refuse or evict")),
    };
    call.administer(admin).await?;
    Ok(Response::new(Body::empty()))
}

/// `POST /admin/limits/get`.
pub(crate) async fn admin_limits_get(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let which: request::WhichKey = call.call.json().await?;
    let subject = subject(call.call.app, call.call.deadline(), which.key, which.key_uuid, API_KEY_NAMES).await?;
    let both = call.call.app.service.both(call.call.deadline()).await?;
    Ok(json(&described(&call, &both, &subject)?.usage))
}

/// `POST /admin/insight/entity`.
pub(crate) async fn admin_entity(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let which: request::WhichKey = call.call.json().await?;
    let subject = subject(call.call.app, call.call.deadline(), which.key, which.key_uuid, ROOT_API_KEY_NAMES).await?;
    let both = call.call.app.service.both(call.call.deadline()).await?;
    Ok(json(&OneEntity::new(described(&call, &both, &subject)?)))
}

/// `POST /admin/insight/entities`.
pub(crate) async fn admin_entities(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let request::Entities { offset, limit } = call.call.json_or_default().await?;
    let limit = limit.unwrap_or(bounds::PAGE_KEYS_DEFAULT.into());
    let limit = u32::try_from(limit).ok().filter(|limit| (1..=bounds::PAGE_KEYS_MAX).contains(limit));
    let limit = limit.ok_or_else(|| Error::invalid(format!("Field `limit` must be 1 to {}", bounds::PAGE_KEYS_MAX)))?;
    let both = call.call.app.service.both(call.call.deadline()).await?;
    let entities = both.entities(offset, limit)?;
    let entities = entities.into_iter().map(|entity| describe(&both, entity)).collect::<Result<_, _>>()?;
    Ok(json(&Entities::new(entities)))
}

/// `POST /admin/insight/entity_by_alias`.
pub(crate) async fn admin_entity_by_alias(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let request::Alias { alias } = call.call.json().await?;
    let both = call.call.app.service.both(call.call.deadline()).await?;
    let entity = both.entity_by_alias(&id_or_hash(&alias))?.ok_or(Error::AliasNotFound)?;
    Ok(json(&OneEntity::new(describe(&both, entity)?)))
}

/// Whom an operator means.
pub(crate) enum Subject {
    Root,
    Key(KeyRef),
}

pub(crate) fn subject_of(known: &KnownCaller) -> Subject {
    if known.is_root() { Subject::Root } else { Subject::Key(KeyRef::Id(known.caller.entity.id)) }
}

/// The API key that an operator names, either by its text or by its public id. A name that only one key has works in
/// place of the id. But what reads as an id is never taken for a name.
pub(super) async fn subject(
    app: &App,
    deadline: Instant,
    key: Option<String>,
    key_uuid: Option<String>,
    names: &str,
) -> Result<Subject, Error> {
    match (key, key_uuid) {
        (Some(key), None) if app.callers.is_root(&key) => Ok(Subject::Root),
        (Some(key), None) => Ok(Subject::Key(KeyRef::Hash(hash_api_key(&key)))),
        (None, Some(id_or_name)) => match Uuid::try_parse(&id_or_name).map(ApiKeyId) {
            Ok(ApiKeyId::ROOT) => Ok(Subject::Root),
            Ok(id) => Ok(Subject::Key(KeyRef::Id(id))),
            Err(_) => Ok(Subject::Key(KeyRef::Id(named(app, deadline, &id_or_name).await?))),
        },
        (Some(_), Some(_)) => Err(Error::invalid(format!("Give the key or its `key_uuid`, not both: {names}"))),
        (None, None) => Err(Error::invalid(format!("The key is missing: give {names}"))),
    }
}

/// Of keys that share a name, how many ids an error shows.
const NAMESAKES_SHOWN_MAX: usize = 8;

/// The only API key with this name.
async fn named(app: &App, deadline: Instant, name: &str) -> Result<ApiKeyId, Error> {
    let ids = app.service.api_keys_named(name, NAMESAKES_SHOWN_MAX + 1, deadline).await?;
    match ids.as_slice() {
        [] => Err(service::Error::ApiKeyNotFound.into()),
        [id] => Ok(*id),
        ids => {
            let shown: Vec<_> = ids.iter().take(NAMESAKES_SHOWN_MAX).map(ToString::to_string).collect();
            let more = if ids.len() > shown.len() { " and more" } else { "" };
            Err(Error::invalid(format!("Several API keys have this name, give one's id: {}{more}", shown.join(", "))))
        }
    }
}

fn described(call: &KnownCall<'_>, both: &BothStores, subject: &Subject) -> Result<account::Entity, Error> {
    match subject {
        Subject::Key(which) => describe(both, both.entity(which)?),
        Subject::Root => {
            let mut root = describe(both, call.call.app.callers.root().caller.entity.clone())?;
            root.usage.max_limits = MaxLimits::default();
            Ok(root)
        }
    }
}

fn describe(both: &BothStores, entity: Entity) -> Result<account::Entity, Error> {
    let usage = account::Limits::new(both.usage(entity.scope)?, max_limits(&entity));
    Ok(account::Entity::new(
        entity.name,
        entity.id.to_string(),
        entity.scope.to_string(),
        entity.aliases.iter().map(ToString::to_string).collect(),
        entity.expires_at_unix_ms.map(timestamp::format),
        usage,
    ))
}

pub(crate) fn max_limits(entity: &Entity) -> MaxLimits {
    let limits = entity.limits;
    let numbers = response::MaxLimits {
        bytes_on_disk: Some(limits.bytes_on_disk),
        bytes_in_memory: Some(limits.bytes_in_memory),
        rate_per_second_data_limit: Some(limits.rate_per_second_data_limit),
    };
    let when_full = match entity.cache_when_full {
        WhenFull::Refuse => CacheWhenFull::Refuse,
        WhenFull::Evict => CacheWhenFull::Evict,
    };
    MaxLimits::new(numbers, when_full)
}

fn limit(name: &str, value: Option<i64>) -> Result<Option<u64>, Error> {
    value.map(u64::try_from).transpose().map_err(|_| Error::invalid(format!("Field `limits.{name}` must be 0 or more")))
}

/// An alias's text never parses as a UUID: it begins with [`API_KEY_PREFIX`].
pub(crate) fn id_or_hash(alias: &str) -> KeyRef {
    match Uuid::try_parse(alias) {
        Ok(id) => KeyRef::Id(ApiKeyId(id)),
        Err(_) => KeyRef::Hash(hash_api_key(alias)),
    }
}

pub(crate) fn new_api_key(env: &dyn Env) -> String {
    let random: [u8; API_KEY_RANDOM_BYTES] = random_bytes(env);
    format!("{API_KEY_PREFIX}{}", URL_SAFE_NO_PAD.encode(random))
}

pub(crate) fn new_id(env: &dyn Env) -> Uuid {
    uuid::Builder::from_random_bytes(random_bytes(env)).into_uuid()
}
