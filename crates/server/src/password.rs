//! `INSIDB_PASSWORD`: a single node with one tenant for a Redis application. [`service::admission::password`] checks the password.

use std::{net::SocketAddr, path::Path, time::Duration};

use anyhow::{Context, anyhow};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use consensus::env::random_bytes;
use http::App;
use service::{
    admission::{
        callers::{KEY_BYTES_MAX, hash_api_key},
        password::Password,
    },
    redaction::TENANT,
};
use sha2::{Digest, Sha256};
use state::{
    command::{Admin, KeyRef},
    ids::{ApiKeyId, ScopeId},
    tenant::Tenant,
};
use tokio::time::Instant;

use crate::config::{Config, ConfigError, Environment, Memory};

pub(crate) const VARIABLE: &str = "INSIDB_PASSWORD";
const FILE_VARIABLE: &str = "INSIDB_PASSWORD_FILE";
const LABEL: &str = "insidb-password/default";
const REDIS_PORT: u16 = 6379;
const WAIT_MAX: Duration = Duration::from_secs(60);

pub(crate) fn is_given(environment: &Environment) -> bool {
    environment.get(VARIABLE).or(environment.get(FILE_VARIABLE)).is_some()
}

/// Sets what a node with a password has unless its settings say otherwise.
pub(crate) fn add_defaults(config: &mut Config) {
    if !config.is_named("resp_address") {
        config.resp_address = Some(SocketAddr::new(config.public_address.ip(), REDIS_PORT));
    }
    if !config.is_named("memory") {
        config.memory = Memory::Auto;
    }
}

/// Reads and checks the password, if there is one.
pub(crate) fn read(environment: &Environment, has_peers: bool) -> Result<Option<String>, ConfigError> {
    let refuse =
        |origin: &str, message: &str| Err(ConfigError { origin: origin.to_owned(), message: message.to_owned() });
    let (origin, text) = match (environment.get(VARIABLE), environment.get(FILE_VARIABLE)) {
        (None, None) => return Ok(None),
        (Some(_), Some(_)) => return refuse(FILE_VARIABLE, &format!("{VARIABLE} is set too: remove one of them")),
        (Some(text), None) => (VARIABLE, text.to_owned()),
        (None, Some(path)) => match text::file::read(Path::new(path)) {
            Ok(text) => (FILE_VARIABLE, text.trim().to_owned()),
            Err(error) if Path::new(path).exists() => {
                return refuse(
                    FILE_VARIABLE,
                    &format!("{path} {error}. In the image, user 10001 must be able to read it"),
                );
            }
            // The variable may hold the password itself.
            Err(error) => return refuse(FILE_VARIABLE, &format!("the file {error}")),
        },
    };
    if !(1..=KEY_BYTES_MAX).contains(&text.len()) || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        let rule =
            format!("a password has 1 to {KEY_BYTES_MAX} ASCII characters and no space, so that HTTP can carry it");
        return refuse(origin, &format!("{rule}. Make one with `openssl rand -hex 16`"));
    } else if has_peers {
        return refuse(
            origin,
            "a password is for a single node: remove it, and give the application an API key or an alias",
        );
    }
    Ok(Some(text))
}

/// Creates the password's tenant, or changes its API key if the password is another one.
pub(crate) async fn admit(app: &App, password: &str) -> anyhow::Result<()> {
    let (service, deadline, mut stretched) = (&app.service, Instant::now() + WAIT_MAX, [0; 32]);
    // This takes 32 MiB, which fit the smallest budget.
    scrypt::scrypt(
        password.as_bytes(),
        service.cluster_id.as_bytes(),
        &scrypt::Params::new(15, 8, 3)?,
        &mut stretched,
    )?;
    let state = service.values().read(deadline).await?;
    let tenant = state.labelled(LABEL)?.map(KeyRef::Id);
    if let Some(tenant) = &tenant {
        state.entity(tenant)?.context("its tenant has moved away: remove the variable")?;
    } else if !state.entities(0, 1)?.is_empty() {
        tracing::warn!("the password gets a new, empty tenant: the existing data needs its API keys");
    }
    // A revoked key cannot return, but a password may. So a password has a series of keys.
    let (key, hash, is_current) = loop {
        stretched = Sha256::digest(stretched).into();
        let key = format!("insi_{}", URL_SAFE_NO_PAD.encode(stretched));
        let hash = hash_api_key(&key);
        let is_current = tenant.is_some() && state.caller(&hash)?.is_some_and(|it| it.grace_until_unix_ms.is_none());
        if is_current || !state.is_hash_used(&hash)? {
            break (key, hash, is_current);
        }
    };
    drop(state);
    if !is_current {
        let id = || uuid::Builder::from_random_bytes(random_bytes(&*service.env)).into_uuid();
        let change = match tenant {
            Some(key) => Admin::RotateKey { key, hash, grace_until_unix_ms: None, deletes_aliases: false },
            None => {
                let new = Tenant::new(ApiKeyId(id()), hash, TENANT.to_owned(), app.limits_for_redis());
                Admin::CreateKey(Tenant { label: Some(LABEL.to_owned()), ..new }.into(), ScopeId(id()))
            }
        };
        service
            .administer(change, deadline)
            .await
            .map_err(|error| anyhow!("the store refuses the change: {error:?}"))?;
        tracing::info!(key_name = TENANT, "the tenant has a new password");
    }
    service.callers.password.get_or_init(|| Password::new(password, key));
    Ok(())
}
