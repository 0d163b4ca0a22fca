//! Declaring API keys and aliases, for `insic apply`. [`state::labels`] has the rules.

use api::access;
use api::labels::{DeclareAlias, DeclareKey, Declared, Labels, Precheck, Prechecked, SetLabel, WhichAlias};
use axum::{body::Body, response::Response};
use consensus::env::random_bytes;
use service::admission::callers::hash_api_key;
use state::{
    command::{Admin, KeyRef},
    feature::Feature,
    ids::{ApiKeyHash, ApiKeyId, ScopeId},
    labels::{DeclaredAlias, LABEL_BYTES_MAX},
    outcome::Rejection,
    revocation::{EndedAliases, Grant},
    tenant::Tenant,
};
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    account::check_alias_name,
    api_keys::{KEY_NAMES, check_name, id_or_hash, subject},
    limits::{self, max_limits, refusal},
    rights,
};
use crate::{App, KnownCall, error::Error, response::json::json, timestamp};

const SPENT: &str = "The secret with this hash is in use, or was used before. Make a new one with `insic keys secret`";

/// `GET /admin/insight/labels`.
pub(crate) async fn list(call: KnownCall<'_>) -> Result<Response, Error> {
    let app = call.call.app;
    let state = app.service.values().read(call.call.deadline()).await.map_err(service::Error::from)?;
    Ok(json(&Labels::new(max_limits(&app.new_api_key_limits), fair::apart(|| state.departed_labels())?)))
}

/// `POST /admin/insight/precheck`.
pub(crate) async fn precheck(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let Precheck { key_uuid, label, alias_name, secret_sha256, limits, .. } = call.call.json().await?;
    label.as_deref().map(check_label).transpose()?;
    alias_name.as_deref().map(check_alias_name).transpose()?;
    let (app, deadline, given) = (call.call.app, call.call.deadline(), limits.unwrap_or_default());
    limits::parse(&given)?;
    let hash = secret_sha256.map(|hash| parse_hash(app, &hash)).transpose()?;
    let mut id = None;
    if let Some(key_uuid) = key_uuid {
        let entity = app.service.entity(&tenant(app, deadline, key_uuid).await?, deadline).await?;
        let old = entity.databases.layout();
        let changed = old.changed_by(limits::layout(&given, old)?);
        if let Some(used) = app.service.first_used(&entity, changed, deadline).await? {
            return Err(refusal(used));
        }
        id = Some(entity.id);
    } else {
        limits::layout(&given, app.new_api_key_limits.layout().unwrap_or_default())?;
    }
    let mut answer = Prechecked::default();
    let Some(hash) = hash else { return Ok(json(&answer)) };
    // One view shows the hash and its subject. If another run has just created the subject, its declaration succeeds.
    let state = app.service.values().read(deadline).await.map_err(service::Error::from)?;
    let id = id.or(label.as_ref().map(|label| state.labelled(label)).transpose()?.flatten());
    let is_new = match (id.map(|id| state.entity(&KeyRef::Id(id))).transpose()?.flatten(), &alias_name) {
        (Some(entity), Some(name)) => state.alias_named(&entity, name)?.is_none(),
        (Some(_), None) => false,
        (None, _) => label.is_some() || alias_name.is_some(),
    };
    answer.is_secret_used = state.is_hash_used(&hash)?;
    answer.key_uuid = state.tenant_of(&hash)?.map(|id| id.to_string());
    answer.alias_uuid = state.caller(&hash)?.filter(|caller| caller.is_alias).map(|caller| caller.id.to_string());
    if is_new && answer.is_secret_used { Err(Error::invalid(SPENT)) } else { Ok(json(&answer)) }
}

/// `POST /admin/api/declare`.
pub(crate) async fn declare_key(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let body: DeclareKey = call.call.json().await?;
    check_label(&body.label)?;
    check_name("key_name", &body.key_name)?;
    let (app, given, usual) = (call.call.app, &body.limits, call.call.app.new_api_key_limits.layout());
    let limits = app.new_api_key_limits.changed_by(limits::parse(given)?);
    let layout =
        limits::names_databases(given).then(|| limits::layout(given, usual.unwrap_or_default())).transpose()?.or(usual);
    let (id, hash) = (ApiKeyId(random_id(app)), parse_hash(app, &body.secret_sha256)?);
    let new = Box::new(Tenant {
        label: Some(body.label.clone()),
        expires_at_unix_ms: body.expires_at.as_deref().map(timestamp::parse).transpose()?,
        rights: rights::parse(body.rights)?,
        ..Tenant::new(id, hash, body.key_name, limits.with_layout(layout))
    });
    administer(&mut call, Admin::CreateKey(new, ScopeId(random_id(app)))).await?;
    let found = app.service.values().read(call.call.deadline()).await.map_err(|_| service::Error::OutcomeUnknown)?;
    let found = found.labelled(&body.label)?.ok_or(service::Error::ApiKeyNotFound)?;
    if let Some(audit) = call.call.audit.as_mut().filter(|_| found != id) {
        audit.note(found, "none: the label exists".to_owned());
    }
    respond(app, found, Some(hash))
}

/// `POST /admin/api/label`.
pub(crate) async fn set(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let SetLabel { key_uuid, label, key_name, secret_sha256, grant, .. } = call.call.json().await?;
    check_label(&label)?;
    check_name("key_name", &key_name)?;
    let (app, deadline) = (call.call.app, call.call.deadline());
    let (hash, grant) =
        (secret_sha256.map(|hash| parse_hash(app, &hash)).transpose()?, grant.map(parse_grant).transpose()?);
    let key = tenant(app, deadline, key_uuid).await?;
    if hash.is_some() || grant.is_some() {
        app.service.await_level(Feature::Credentials.level(), deadline).await?;
    }
    let id = app.service.entity(&key, deadline).await?.id;
    let hash = new_to(app, deadline, id, hash).await?;
    administer(&mut call, Admin::SetLabel { key: key.clone(), label, name: key_name }).await?;
    if let Some(grant) = grant {
        app.service.administer(Admin::NoteGrant(id, grant.into()), deadline).await?;
    }
    if let Some(hash) = hash {
        let rotation =
            Admin::RotateKey { key, hash, grace_until_unix_ms: None, ended_aliases: EndedAliases::Undeclared };
        administer(&mut call, rotation).await?;
    }
    Ok(Response::new(Body::empty()))
}

/// `POST /admin/alias/declare`.
pub(crate) async fn declare_alias(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let DeclareAlias { key_uuid, name, secret_sha256, alias_uuid, rights, replace_secret, .. } =
        call.call.json().await?;
    check_alias_name(&name)?;
    let (app, rights) = (call.call.app, rights::parse(rights)?);
    let hash = secret_sha256.map(|hash| parse_hash(app, &hash)).transpose()?;
    let key = tenant(call.call.app, call.call.deadline(), key_uuid).await?;
    let owner = app.service.entity(&key, call.call.deadline()).await?.id;
    let new = hash.map(|hash| (ApiKeyId(random_id(app)), hash));
    if replace_secret {
        let hash = hash.ok_or_else(|| Error::invalid("Field `replace_secret` needs `secret_sha256`"))?;
        let entity = app.service.entity(&key, call.call.deadline()).await?;
        let named = app.service.values().local().alias_named(&entity, &name)?;
        // The secret comes first, so that the one before never gets wider rights.
        if let Some(alias) = named
            && let Some(hash) = new_to(app, call.call.deadline(), owner, Some(hash)).await?
        {
            administer(&mut call, Admin::RotateAlias { owner, alias, hash }).await?;
        }
    }
    let alias = Box::new(DeclaredAlias { owner, name: name.clone(), rights, new });
    match alias_uuid.as_deref().map(id_or_hash) {
        None => administer(&mut call, Admin::DeclareAlias(alias)).await?,
        Some(KeyRef::Id(id)) => call.administer(Admin::RenameAlias(id, alias)).await?,
        Some(KeyRef::Hash(_)) => return Err(Error::AliasNotFound),
    }
    let owner = app.service.entity(&key, call.call.deadline()).await.map_err(|_| service::Error::OutcomeUnknown)?;
    respond(app, app.service.values().local().alias_named(&owner, &name)?.ok_or(Error::AliasNotFound)?, hash)
}

/// `POST /admin/alias/delete`.
pub(crate) async fn delete_alias(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let WhichAlias { alias, .. } = call.call.json().await?;
    let alias = id_or_hash(&alias);
    let state = call.call.app.service.values().read(call.call.deadline()).await.map_err(service::Error::from)?;
    let owner = state.entity_by_alias(&alias)?.ok_or(Error::AliasNotFound)?.id;
    drop(state);
    call.administer(Admin::DeleteAlias { owner, alias }).await?;
    Ok(Response::new(Body::empty()))
}

/// The hash, unless the tenant or one of its aliases has or has had it. Refuses any other hash that was used.
async fn new_to(
    app: &App,
    deadline: Instant,
    id: ApiKeyId,
    hash: Option<ApiKeyHash>,
) -> Result<Option<ApiKeyHash>, Error> {
    let Some(hash) = hash else { return Ok(None) };
    let state = app.service.values().read(deadline).await.map_err(service::Error::from)?;
    match (state.is_hash_used(&hash)?, state.tenant_of(&hash)?) {
        (false, _) => Ok(Some(hash)),
        (true, Some(holder)) if holder == id => Ok(None),
        (true, _) => Err(Error::invalid(SPENT)),
    }
}

fn parse_grant(grant: access::Grant) -> Result<Grant, Error> {
    let expires_at_unix_ms = grant.expires_at.as_deref().map(timestamp::parse).transpose()?;
    Ok(Grant { expires_at_unix_ms, rights: rights::parse(grant.rights)?, has_scripts: grant.scripts })
}

async fn administer(call: &mut KnownCall<'_>, admin: Admin) -> Result<(), Error> {
    call.administer(admin).await.map_err(|error| match error {
        Error::Service(service::Error::Refused { rejection: Rejection::IdInUse, .. }) => Error::invalid(SPENT),
        Error::Service(service::Error::Refused { rejection: Rejection::NameInUse, .. }) => {
            Error::invalid("Another API key has this label")
        }
        error => error,
    })
}

async fn tenant(app: &App, deadline: Instant, key_uuid: String) -> Result<KeyRef, Error> {
    let key = subject(app, deadline, None, Some(key_uuid), KEY_NAMES).await?;
    key.ok_or(Error::Forbidden("The root key has no label and no aliases"))
}

fn respond(app: &App, id: ApiKeyId, hash: Option<ApiKeyHash>) -> Result<Response, Error> {
    let caller = hash.map(|hash| app.service.values().local().caller(&hash)).transpose()?.flatten();
    Ok(json(&Declared::new(id.to_string(), caller.is_some_and(|caller| caller.id == id))))
}

fn check_label(label: &str) -> Result<(), Error> {
    if (1..=LABEL_BYTES_MAX).contains(&label.len()) {
        return Ok(());
    }
    Err(Error::invalid(format!("Field `label` must have 1 to {LABEL_BYTES_MAX} bytes")))
}

fn parse_hash(app: &App, text: &str) -> Result<ApiKeyHash, Error> {
    let mut hash = ApiKeyHash([0; 32]);
    hex::decode_to_slice(text, &mut hash.0)
        .map_err(|_| Error::invalid("Field `secret_sha256` must have 64 hexadecimal digits"))?;
    // A script has hashed a variable that was not set.
    if ["", "\n"].map(hash_api_key).contains(&hash) {
        return Err(Error::invalid("Field `secret_sha256` is the hash of an empty secret"));
    }
    if hash == app.service.callers.root().hash { Err(Error::invalid(SPENT)) } else { Ok(hash) }
}

fn random_id(app: &App) -> Uuid {
    uuid::Builder::from_random_bytes(random_bytes(&*app.service.env)).into_uuid()
}
