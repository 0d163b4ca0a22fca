//! The rights of API keys and aliases.

use api::{
    access::{self, AliasRights, Grant, KeyRights, SetRights},
    request::WhichKey,
};
use axum::{body::Body, response::Response};
use state::{
    bounds::{RIGHTS_PREFIX_BYTES_MAX, RIGHTS_PREFIXES_MAX},
    command::Admin,
    ids::ApiKeyId,
    rights::Rights,
};

use super::api_keys::{KEY_NAMES, subject};
use crate::{App, KnownCall, error::Error, response::json::json, timestamp};

/// `GET /rights`. An alias sees only its own rights, not those of other aliases.
pub(crate) fn own(call: &KnownCall<'_>) -> Result<Response, Error> {
    let caller = &call.known.caller;
    Ok(json(&list(call.call.app, caller.rights.clone(), if caller.is_alias { &[] } else { &caller.entity.aliases })?))
}

/// `POST /admin/rights/get`.
pub(crate) async fn admin_get(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let WhichKey { key, key_uuid } = call.call.json().await?;
    let (app, deadline) = (call.call.app, call.call.deadline());
    let Some(which) = subject(app, deadline, key, key_uuid, KEY_NAMES).await? else {
        return Ok(json(&list(app, Rights::All, &[])?));
    };
    let entity = app.service.entity(&which, deadline).await?;
    let mut answer = list(app, entity.rights, &entity.aliases)?;
    answer.grant = app.service.values().local().grant(entity.id)?.map(|stored| {
        let mut grant = Grant::default();
        grant.expires_at = stored.expires_at_unix_ms.map(timestamp::format);
        (grant.rights, grant.scripts) = (describe(stored.rights), stored.has_scripts);
        grant
    });
    Ok(json(&answer))
}

/// `POST /admin/rights/set`.
pub(crate) async fn admin_set(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let SetRights { key, key_uuid, rights, .. } = call.call.json().await?;
    let rights = parse(rights)?;
    let which = subject(call.call.app, call.call.deadline(), key, key_uuid, KEY_NAMES).await?;
    let which = which.ok_or(Error::Forbidden("The root key has all rights"))?;
    call.administer(Admin::SetRights(which, rights)).await?;
    Ok(Response::new(Body::empty()))
}

pub(super) fn parse(rights: access::Rights) -> Result<Rights, Error> {
    for (name, prefixes) in [("read", &rights.read), ("write", &rights.write)] {
        if prefixes.len() > RIGHTS_PREFIXES_MAX || prefixes.iter().any(|prefix| prefix.len() > RIGHTS_PREFIX_BYTES_MAX)
        {
            return Err(Error::invalid(format!(
                "Field `{name}` takes up to {RIGHTS_PREFIXES_MAX} prefixes of up to {RIGHTS_PREFIX_BYTES_MAX} bytes"
            )));
        }
    }
    if rights == access::Rights::default() {
        return Err(Error::invalid("Give prefixes in `read` or `write`; the empty one covers all keys"));
    }
    Ok(Rights::new(rights.read, rights.write))
}

fn list(app: &App, rights: Rights, aliases: &[ApiKeyId]) -> Result<KeyRights, Error> {
    let state = app.service.values().local();
    let aliases = aliases.iter().map(|id| {
        let mut alias = AliasRights::new(id.to_string(), describe(state.rights(*id)?));
        (alias.name, alias.is_declared) = (state.alias_name(*id)?, state.is_declared_alias(*id)?);
        Ok(alias)
    });
    Ok(KeyRights::new(describe(rights), aliases.collect::<Result<_, Error>>()?))
}

fn describe(rights: Rights) -> access::Rights {
    let mut described = access::Rights::all();
    if let Rights::Prefixes { read, write } = rights {
        (described.read, described.write) = (read, write);
    }
    described
}
