//! The client, and what any key may ask about itself.

use std::sync::Arc;

use api::{access, account, path, request, response};
use reqwest::{Method, header::HeaderMap};
use serde::de::DeserializeOwned;

use crate::admin::Admin;
use crate::answer::Answer;
use crate::builder::Builder;
use crate::call::{Call, Effect, Listener};
use crate::error::Error;
use crate::refusal::Refusal;
use crate::store::{Cache, Store, Values};
use crate::transport::{Success, Transport};

/// A client of one service. Cloning shares its connections.
#[derive(Clone)]
pub struct Client {
    transport: Arc<Transport>,
}

impl Client {
    /// Starts setting a client up.
    #[must_use]
    pub fn builder() -> Builder {
        Builder::default()
    }

    pub(crate) fn new(transport: Transport) -> Self {
        Self { transport: Arc::new(transport) }
    }

    /// The durable store.
    #[must_use]
    pub fn values(&self) -> Store<Values> {
        Store::new(self.clone())
    }

    /// The in-memory store.
    #[must_use]
    pub fn cache(&self) -> Store<Cache> {
        Store::new(self.clone())
    }

    /// What operators do. Needs the root key or an operator's, and the URL of a private listener.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(self.clone())
    }

    /// Who the caller is, and who answers.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn ping(&self) -> Result<response::Ping, Error> {
        self.read_json(&Call::new(Listener::Public, Effect::Read, Method::GET, path::PING)).await
    }

    /// The caller's usage and limits.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn limits(&self) -> Result<response::Limits, Error> {
        self.read_json(&Call::new(Listener::Public, Effect::Read, Method::GET, path::LIMITS)).await
    }

    /// The caller's usage and limits, with what came after the first release.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn all_limits(&self) -> Result<account::Limits, Error> {
        self.read_json(&Call::new(Listener::Public, Effect::Read, Method::GET, path::LIMITS)).await
    }

    /// Makes an alias: a key of its own with the caller's scope, limits and rate. Its text is answered this once.
    ///
    /// # Errors
    /// `too_many_aliases` past 16, `alias_cannot_create` for an alias; see [`Error`].
    pub async fn create_alias(&self) -> Result<String, Error> {
        let call = Call::new(Listener::Public, Effect::Write, Method::POST, path::ALIAS_SET);
        Ok(self.issue::<response::Alias>(call, None).await?.alias)
    }

    /// Makes an alias that may do only what `rights` allow.
    ///
    /// # Errors
    /// As [`Client::create_alias`].
    pub async fn grant_alias(&self, rights: &access::Rights) -> Result<access::GrantedAlias, Error> {
        self.issue(Call::new(Listener::Public, Effect::Write, Method::POST, path::ALIAS_GRANT).json(rights), None).await
    }

    /// What the caller and its aliases may do.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn rights(&self) -> Result<access::KeyRights, Error> {
        self.read_json(&Call::new(Listener::Public, Effect::Read, Method::GET, path::RIGHTS)).await
    }

    /// Ends an alias, named by its text or its public id.
    ///
    /// # Errors
    /// `api_key_not_found` when there is none, `forbidden` when it is another's; see [`Error`].
    pub async fn delete_alias(&self, alias: impl Into<String>) -> Result<(), Error> {
        let call = Call::new(Listener::Public, Effect::Write, Method::POST, path::ALIAS_DELETE);
        self.send(&call.json(&request::Alias { alias: alias.into() })).await.map(drop)
    }

    /// The public ids of the caller's aliases.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn aliases(&self) -> Result<Vec<String>, Error> {
        let call = Call::new(Listener::Public, Effect::Read, Method::GET, path::ALIAS_LIST);
        Ok(self.read_json::<response::Aliases>(&call).await?.aliases)
    }

    pub(crate) async fn open_private(&self, call: &Call) -> Result<reqwest::Response, Error> {
        self.transport.open(call, &self.transport.private).await
    }

    pub(crate) async fn send(&self, call: &Call) -> Result<Success, Error> {
        self.transport.send(call, &mut HeaderMap::new()).await
    }

    /// Sends a tenant's write, under a name of its own where the cluster remembers it. With `is_new` it says what a cluster of an
    /// earlier release would ignore, and is refused there.
    pub(crate) async fn write(&self, call: Call, is_new: bool) -> Result<Success, Error> {
        self.write_noting(call, is_new, &mut HeaderMap::new()).await
    }

    /// As [`Client::write`], and keeps the headers of a refusal.
    pub(crate) async fn write_noting(
        &self,
        call: Call,
        is_new: bool,
        refusal: &mut HeaderMap,
    ) -> Result<Success, Error> {
        if is_new {
            self.require_features().await?;
        }
        let call = if self.has_features().await { call.once(self.new_name()) } else { call };
        self.transport.send(&call, refusal).await
    }

    /// A name that no other request has.
    pub(crate) fn new_name(&self) -> String {
        self.transport.once.name()
    }

    /// Refuses to go on with a cluster of an earlier release, which would ignore what it does not know.
    pub(crate) async fn require_features(&self) -> Result<(), Error> {
        let once = &self.transport.once;
        let mut has_features = self.has_features().await;
        if !has_features && !once.is_level_known() {
            // No node has answered. Ask with the usual retries, so that a failure names its real cause.
            let ping = self.read_json::<account::Ping>(&ping_call()).await?;
            has_features = once.has_level(account::FEATURES_LEVEL, async { Some(ping) }).await;
        }
        if has_features { Ok(()) } else { Err(earlier_release()) }
    }

    /// Sends a request that issues a secret. It is repeated after a lost answer only if the cluster is known to honour its
    /// idempotency key, which is `given` or a new one.
    pub(crate) async fn issue<T: DeserializeOwned>(&self, call: Call, given: Option<String>) -> Result<T, Error> {
        let call = match (self.has_level(ISSUES_ONCE_LEVEL).await, given) {
            (true, given) => call.once(given.unwrap_or_else(|| self.new_name())),
            (false, Some(given)) => call.once(given).probe_any(),
            (false, None) => call,
        };
        self.read_json(&call).await
    }

    async fn has_features(&self) -> bool {
        self.has_level(account::FEATURES_LEVEL).await
    }

    async fn has_level(&self, level: u32) -> bool {
        let ask = async {
            // Once: a write must not wait long for that.
            self.read_json::<account::Ping>(&ping_call().probe_any()).await.ok()
        };
        self.transport.once.has_level(level, ask).await
    }

    /// Sends, and takes the body as JSON.
    pub(crate) async fn answer<T: DeserializeOwned>(&self, call: &Call) -> Result<Answer<T>, Error> {
        let success = self.send(call).await?;
        match serde_json::from_slice(&success.body) {
            Ok(value) => Ok(Answer::new(value, &success.headers)),
            Err(_) => Err(unreadable(call.effect, success)),
        }
    }

    pub(crate) async fn read_json<T: DeserializeOwned>(&self, call: &Call) -> Result<T, Error> {
        Ok(self.answer(call).await?.value)
    }
}

fn ping_call() -> Call {
    Call::new(Listener::Public, Effect::Read, Method::GET, path::PING)
}

/// The feature level from which requests that issue a secret honour `Idempotency-Key`.
const ISSUES_ONCE_LEVEL: u32 = 6;

/// What a cluster of an earlier release would say, if it knew what it is asked.
fn earlier_release() -> Error {
    Error::Refused(Box::new(Refusal {
        status: 503,
        code: None,
        detail: "the cluster runs an earlier release, or is being upgraded, and does not know this; nothing was done"
            .to_owned(),
        retry_after: None,
        usage: None,
        rate_limit: None,
        request_id: None,
        standing: Answer::new((), &HeaderMap::new()),
    }))
}

/// A success whose body is not of the contract. For a write that means that nobody knows what was done.
pub(crate) fn unreadable(effect: Effect, success: Success) -> Error {
    let Success { node, status, .. } = success;
    let reason = "but its body is not InsiDB's";
    match effect {
        Effect::Read => Error::UnexpectedAnswer { node, status, reason },
        Effect::Write => Error::OutcomeUnknown { node, reason: format!("answered {status}, {reason}"), refusal: None },
    }
}
