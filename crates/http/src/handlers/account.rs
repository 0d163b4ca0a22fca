//! The routes for a caller's own API key: usage, limits and aliases.

use api::{
    access::{self, GrantAlias, GrantedAlias},
    account::{Limits, Ping},
    request, response,
};
use axum::response::Response;
use state::{
    command::{Admin, KeyRef},
    outcome::Rejection,
    rights::Rights,
    tenant::Alias,
};

use super::{
    api_keys::id_or_hash,
    limits::shown,
    operators::check_name,
    rights,
    secrets::{Issued, issue},
};
use crate::{KnownCall, error::Error, request::authorization::is_from_older_client, response::json::json};

/// `GET /limits`.
pub(crate) async fn limits(call: KnownCall<'_>) -> Result<Response, Error> {
    let both = call.call.app.service.both(Some(call.known.scope()), call.call.deadline()).await?;
    let hidden = response::Usage { bytes_on_disk: 0, bytes_in_memory: 0 };
    let usage = if call.sees_figures() { both.usage(call.known.scope())? } else { hidden };
    Ok(json(&Limits::new(usage, shown(&call.known.caller.entity))))
}

/// `GET /ping`.
pub(crate) async fn ping(call: KnownCall<'_>) -> Result<Response, Error> {
    let service = &call.call.app.service;
    let status = service.values().status();
    let ping = Ping::new(
        "ok".to_owned(),
        call.known.caller.entity.name.clone(),
        status.member.node.to_string(),
        status.leader.map(|leader| leader.node.to_string()).unwrap_or_default(),
        uptime(service.env.monotonic().as_secs()),
        service.peer_service().level(),
    );
    if is_from_older_client(call.call.headers) {
        // The predecessor's Go client decodes a map of strings.
        let mut strings = serde_json::json!(ping);
        strings["feature_level"] = ping.feature_level.to_string().into();
        return Ok(json(&strings));
    }
    Ok(json(&ping))
}

/// `/alias/set`.
pub(crate) async fn alias_create(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let issued = make_alias(&mut call, Rights::All, None).await?;
    Ok(issued.respond(&response::Alias { alias: issued.secret.clone() }))
}

/// `POST /alias/grant`. This is separate from `/alias/set`, because nodes of 0.7.0 would ignore rights in that
/// route's body and create an unrestricted alias.
pub(crate) async fn alias_grant(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let GrantAlias { name, read, write, .. } = call.call.json().await?;
    let mut rights = access::Rights::default();
    (rights.read, rights.write) = (read, write);
    name.as_deref().map_or(Ok(()), check_alias_name)?;
    let issued = make_alias(&mut call, rights::parse(rights)?, name).await?;
    Ok(issued.respond(&GrantedAlias::new(issued.secret.clone(), issued.id.to_string())))
}

/// `/alias/delete` takes a name, an id or a secret, so a name must look like neither of the others.
pub(super) fn check_alias_name(name: &str) -> Result<(), Error> {
    if let KeyRef::Id(_) = id_or_hash(name) {
        return Err(Error::invalid("Field `name` must not be a UUID"));
    }
    check_name(name)
}

async fn make_alias(call: &mut KnownCall<'_>, rights: Rights, name: Option<String>) -> Result<Issued, Error> {
    if call.known.is_root() {
        return Err(Error::Forbidden("Cannot set alias for root key"));
    }
    if call.known.caller.is_alias {
        return Err(Error::AliasCannotCreate);
    }
    permit_aliases(call)?;
    let owner = KeyRef::Hash(call.known.hash);
    let change = |&Issued { id, hash, .. }: &Issued| {
        let alias = Alias { id, hash, name: name.clone(), rights: rights.clone(), is_declared: false };
        Admin::CreateAlias(owner.clone(), alias.into())
    };
    match issue(call, &(&rights, &name), change).await {
        Err(Error::Service(service::Error::Refused { rejection: Rejection::NameInUse, .. })) => {
            Err(Error::invalid("Another alias of this API key has this name: choose another, or delete that alias"))
        }
        issued => issued,
    }
}

/// Checks that the caller may create and delete aliases. That requires unrestricted rights and the key's current
/// secret.
fn permit_aliases(call: &mut KnownCall<'_>) -> Result<(), Error> {
    call.renew_caller()?;
    if call.known.caller.grace_until_unix_ms.is_some() {
        return Err(Error::Forbidden("This key was rotated: change aliases with the new one"));
    }
    if call.known.caller.rights != Rights::All {
        return Err(Error::Forbidden("A key with restricted rights cannot change aliases"));
    }
    Ok(())
}

/// `POST /alias/delete`.
pub(crate) async fn alias_delete(mut call: KnownCall<'_>) -> Result<Response, Error> {
    if call.known.caller.is_alias {
        return Err(Error::Forbidden("Forbidden: an alias key cannot be used to delete an alias, use the parent key"));
    }
    let request::Alias { alias } = call.call.json().await?;
    permit_aliases(&mut call)?;
    let owner = &call.known.caller.entity;
    let named = call.call.app.service.values().local().alias_named(owner, &alias)?;
    let admin = Admin::DeleteAlias { owner: owner.id, alias: named.map_or_else(|| id_or_hash(&alias), KeyRef::Id) };
    match call.administer(admin).await {
        Ok(()) => Ok(json(&response::Status { status: "ok".to_owned() })),
        Err(Error::Service(service::Error::Refused { rejection: Rejection::NoSuchKey, .. })) => {
            Err(Error::AliasNotFound)
        }
        Err(error) => Err(error),
    }
}

/// `GET /alias/list`.
pub(crate) async fn alias_list(call: KnownCall<'_>) -> Result<Response, Error> {
    if call.known.is_root() {
        return Ok(json(&response::Aliases { aliases: Vec::new() }));
    }
    let entity = call.call.app.service.entity(&KeyRef::Id(call.known.caller.entity.id), call.call.deadline()).await?;
    let aliases = entity.aliases.iter().map(ToString::to_string).collect();
    Ok(json(&response::Aliases { aliases }))
}

/// Formats a duration as `3h 12m 5s`, without leading units that are 0.
fn uptime(seconds: u64) -> String {
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3_600 % 24, seconds / 60 % 60);
    let units = [(days, "d"), (hours, "h"), (minutes, "m"), (seconds % 60, "s")];
    let begin = units.iter().position(|(count, _)| *count > 0).unwrap_or(units.len() - 1);
    units[begin..].iter().map(|(count, unit)| format!("{count}{unit}")).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uptime_is_for_people() {
        for (seconds, text) in [(0, "0s"), (59, "59s"), (11_525, "3h 12m 5s"), (90_000, "1d 1h 0m 0s")] {
            assert_eq!(uptime(seconds), text);
        }
    }
}
