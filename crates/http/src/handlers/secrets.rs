//! Issuing secrets: new API keys, rotated keys, aliases and operators' keys.
//!
//! A client that repeats such a request under the same `Idempotency-Key` must get the same secret, but the cluster stores
//! no secrets. So a secret is derived:
//!
//! 1. The node draws a random [`Seed`]. The secret is a hash of the seed, the caller's own secret and the idempotency key.
//! 2. The state stores the seed for ten minutes, in the transaction of the change.
//! 3. A repeated request changes nothing and returns the first seed, from which any node derives the same secret.
//!
//! Neither a copy of the state nor the caller's secret is enough on its own to derive it.

use axum::response::Response;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use consensus::env::random_bytes;
use serde::Serialize;
use service::admission::callers::hash_api_key;
use sha2::{Digest, Sha256};
use state::{
    command::{Admin, Once, Seed},
    ids::{ApiKeyHash, ApiKeyId, RequestId, ScopeId},
    limits::Limits,
    tenant::Tenant,
};
use uuid::Uuid;

use super::write::add_replay;
use crate::{
    KnownCall,
    error::Error,
    request::{authorization::presented, idempotency},
    response::json::json,
};

/// The prefix of every secret.
pub(super) const API_KEY_PREFIX: &str = "insi_";

/// A secret, and the other values of a change that must be the same when its request is repeated.
pub(super) struct Issued {
    pub(super) secret: String,
    pub(super) hash: ApiKeyHash,
    /// An unused public id.
    pub(super) id: ApiKeyId,
    /// An unused scope.
    pub(super) scope: ScopeId,
    /// The wall clock at the first request, in milliseconds since the Unix epoch.
    pub(super) unix_ms: u64,
    is_replay: bool,
}

impl Issued {
    /// The command that creates a tenant with this secret.
    pub(super) fn creation(&self, name: &str, limits: Limits, expires_at_unix_ms: Option<u64>) -> Admin {
        let new = Tenant::new(self.id, self.hash, name.to_owned(), limits);
        Admin::CreateKey(Tenant { expires_at_unix_ms, ..new }.into(), self.scope)
    }

    fn derive(seed: Seed, callers_secret: &str, idempotency_key: &[u8]) -> Self {
        let random: [u8; 32] = digest("secret", &[&seed.nonce, callers_secret.as_bytes(), idempotency_key]);
        let secret = format!("{API_KEY_PREFIX}{}", URL_SAFE_NO_PAD.encode(random));
        let uuid = |label| -> Uuid { uuid::Builder::from_random_bytes(digest(label, &[&seed.nonce])).into_uuid() };
        let (id, scope) = (ApiKeyId(uuid("id")), ScopeId(uuid("scope")));
        Self { hash: hash_api_key(&secret), secret, id, scope, unix_ms: seed.unix_ms, is_replay: false }
    }

    /// The answer with this body, marked if the request was a replay.
    pub(super) fn respond(&self, body: &impl Serialize) -> Response {
        let mut response = json(body);
        add_replay(response.headers_mut(), self.is_replay);
        response
    }
}

/// Issues a secret, and applies the `change` that is built from it. `body` and the route identify the request.
///
/// # Errors
/// As [`KnownCall::administer`]. 422 if the idempotency key was used for another request. 400 for a replay whose secret is
/// no longer valid.
pub(super) async fn issue(
    call: &mut KnownCall<'_>,
    body: &(impl Serialize + Sync),
    change: impl Fn(&Issued) -> Admin + Sync,
) -> Result<Issued, Error> {
    let (app, headers) = (call.call.app, call.call.headers);
    let (callers_secret, idempotency_key) = (presented(headers)?, idempotency::key(headers)?);
    let derive = |seed| Issued::derive(seed, callers_secret, idempotency_key.unwrap_or_default());
    let seed = Seed { nonce: random_bytes(&*app.service.env), unix_ms: app.service.env.unix_ms() };
    let issued = derive(seed);
    let Some(once) = once(call, body)? else {
        call.administer(change(&issued)).await?;
        return Ok(issued);
    };
    call.prepare_admin(&change(&issued))?;
    let first = app.service.administer_once(once, seed, |seed| change(&derive(seed)), call.call.deadline()).await?;
    let Some(first) = first.map(derive) else { return Ok(issued) };
    let state = app.service.values().read(call.call.deadline()).await.map_err(|_| service::Error::OutcomeUnknown)?;
    if let Some(audit) = &mut call.call.audit {
        audit.note_replay(&change(&first), &state);
    }
    let is_valid = match state.caller(&first.hash)? {
        // The new secret of a suspended key works once the suspension ends.
        Some(caller) if caller.grace_until_unix_ms.is_none() && state.suspension(caller.id)?.is_some() => true,
        Some(caller) => !caller.has_expired(|| app.service.env.unix_ms()),
        None => state.operator(&first.hash)?.is_some(),
    };
    if !is_valid {
        return Err(Error::invalid(
            "This request was done before, and its secret is no longer valid: use a new Idempotency-Key to get another",
        ));
    }
    Ok(Issued { is_replay: true, ..first })
}

/// Applies a change that issues no secret. With the identity of its request, a late repeat cannot undo a newer change.
/// Returns whether this request is such a repeat.
///
/// # Errors
/// As [`KnownCall::administer`]. 422 if the idempotency key was used for another request.
pub(super) async fn administer_once(call: &mut KnownCall<'_>, once: Option<Once>, admin: Admin) -> Result<bool, Error> {
    let Some(once) = once else { return call.administer(admin).await.map(|()| false) };
    let (service, deadline) = (&call.call.app.service, call.call.deadline());
    service.await_level(admin.feature_level(), deadline).await?;
    call.prepare_admin(&admin)?;
    let seed = Seed { nonce: [0; 32], unix_ms: service.env.unix_ms() };
    let first = service.administer_once(once, seed, |_| admin.clone(), deadline).await?;
    if let (Some(_), Some(audit)) = (first, &mut call.call.audit) {
        audit.note_replay(&admin, &service.values().local());
    }
    Ok(first.is_some())
}

/// The request's identity in the state, if it has an idempotency key.
pub(super) fn once(call: &KnownCall<'_>, body: &impl Serialize) -> Result<Option<Once>, Error> {
    let Some(idempotency_key) = idempotency::key(call.call.headers)? else { return Ok(None) };
    let body = serde_json::to_vec(body).expect("a request's body is a plain struct");
    Ok(Some(Once {
        request: RequestId(digest("request", &[call.known.caller.id.0.as_bytes(), idempotency_key])),
        fingerprint: digest("fingerprint", &[call.call.uri.path().as_bytes(), &body]),
    }))
}

/// A number that is the same for the repeats of a request with an idempotency key, and random otherwise.
pub(super) fn nonce(call: &KnownCall<'_>, body: &impl Serialize) -> Result<u64, Error> {
    let body = serde_json::to_vec(body).expect("a request's body is a plain struct");
    let of_key = |key| u64::from_le_bytes(digest("nonce", &[call.known.caller.id.0.as_bytes(), key, &body]));
    Ok(idempotency::key(call.call.headers)?.map_or_else(|| call.call.app.service.env.random_u64(), of_key))
}

/// The first `N` bytes of the SHA-256 of a label and `parts`. Each is prefixed with its length, so that no two inputs have
/// the same encoding. Nodes of different releases must agree on this function.
fn digest<const N: usize>(label: &str, parts: &[&[u8]]) -> [u8; N] {
    let mut hasher = Sha256::new_with_prefix(b"insidb issued secret v1\0");
    for part in [label.as_bytes()].iter().chain(parts) {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    let digest: [u8; 32] = hasher.finalize().into();
    std::array::from_fn(|at| digest[at])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_depends_on_the_seed_the_callers_secret_and_the_idempotency_key() {
        let secret = |nonce, caller, key| Issued::derive(Seed { nonce: [nonce; 32], unix_ms: 0 }, caller, key).secret;
        let first = secret(1, "ab", b"c");
        assert_eq!(
            first, "insi_7qO-GWithnWcKW899V6omtP-jSlwB5wz3Gs710gucHI",
            "a retry may reach a node of another release"
        );
        for other in [secret(2, "ab", b"c"), secret(1, "xb", b"c"), secret(1, "ab", b"x"), secret(1, "a", b"bc")] {
            assert_ne!(other, first);
        }
    }
}
