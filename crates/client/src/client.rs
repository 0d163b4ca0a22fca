//! The client, and the calls about the caller's own API key.

use std::sync::Arc;

use api::activity::{Activity, KillConnections, Killed};
use api::{access, account, path, request, response};
use reqwest::{Method, header::HeaderMap};
use serde::de::DeserializeOwned;

use crate::answer::Answer;
use crate::call::{Call, Effect, Listener};
use crate::error::Error;
use crate::refusal::Refusal;
use crate::transport::{Success, Transport};

/// A client of one service. Cloning shares its connections.
#[derive(Clone)]
pub struct Client {
    transport: Arc<Transport>,
}

impl Client {
    pub(crate) fn new(transport: Transport) -> Self {
        Self { transport: Arc::new(transport) }
    }

    pub(crate) fn transport(&self) -> &Transport {
        &self.transport
    }

    /// Checks the connection, and returns the API key's name, the node and its leader.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn ping(&self) -> Result<account::Ping, Error> {
        self.read_json(&get(path::PING)).await
    }

    /// The caller's usage and limits.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn limits(&self) -> Result<account::Limits, Error> {
        self.read_json(&get(path::LIMITS)).await
    }

    /// The caller's requests, refusals and latency in each of the last 1 to 60 `minutes`, summed over the nodes.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn stats(&self, minutes: u32) -> Result<api::stats::OwnStats, Error> {
        self.read_json(&get(path::STATS).query("minutes", minutes.to_string())).await
    }

    /// The caller's slow log, commands, busiest keys, last refusals and connections, with up to `limit` items in each list.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn activity(&self, limit: usize) -> Result<Activity, Error> {
        self.read_json(&get(path::ACTIVITY).query("limit", limit.to_string())).await
    }

    /// Closes connections of the caller, by their ids in [`Client::activity`].
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn kill_connections(&self, ids: &[u64]) -> Result<Killed, Error> {
        self.kill_at(Listener::Public, path::CONNECTIONS_KILL, ids).await
    }

    /// Closing a connection twice does no harm, so this is retried like a read.
    pub(crate) async fn kill_at(&self, listener: Listener, route: &str, ids: &[u64]) -> Result<Killed, Error> {
        let mut body = KillConnections::default();
        body.ids = ids.to_vec();
        self.read_json(&Call::new(listener, Effect::Read, Method::POST, route).json(&body)).await
    }

    /// Creates an alias: another API key with the caller's data, quotas and rate limit. Returns its secret, which cannot be
    /// read again later.
    ///
    /// # Errors
    /// `too_many_aliases` past 16, `alias_cannot_create` for an alias; see [`Error`].
    pub async fn create_alias(&self) -> Result<String, Error> {
        let call = Call::new(Listener::Public, Effect::Write, Method::POST, path::ALIAS_SET);
        Ok(self.issue::<response::Alias>(call, None).await?.alias)
    }

    /// Creates an alias that is restricted to `rights`, such as [`access::Rights::all`]. [`Client::rights`] lists its name, and
    /// [`Client::delete_alias`] accepts that.
    ///
    /// # Errors
    /// As [`Client::create_alias`]. `invalid_parameter` if the name is invalid, or another alias of the caller has it.
    pub async fn grant_alias(
        &self,
        name: Option<String>,
        rights: &access::Rights,
    ) -> Result<access::GrantedAlias, Error> {
        let mut body = access::GrantAlias::default();
        (body.name, body.read, body.write) = (name, rights.read.clone(), rights.write.clone());
        self.issue(Call::new(Listener::Public, Effect::Write, Method::POST, path::ALIAS_GRANT).json(&body), None).await
    }

    /// Returns the caller's rights, and the id, name and rights of each of its aliases.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn rights(&self) -> Result<access::KeyRights, Error> {
        self.read_json(&get(path::RIGHTS)).await
    }

    /// Deletes an alias, given its secret, its public id or its name.
    ///
    /// # Errors
    /// `api_key_not_found` if there is no such alias, `forbidden` if it belongs to another API key; see [`Error`].
    pub async fn delete_alias(&self, alias: impl Into<String>) -> Result<(), Error> {
        let call = Call::new(Listener::Public, Effect::Write, Method::POST, path::ALIAS_DELETE);
        self.send(&call.json(&request::Alias { alias: alias.into() })).await.map(drop)
    }

    /// The public ids of the caller's aliases.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn aliases(&self) -> Result<Vec<String>, Error> {
        Ok(self.read_json::<response::Aliases>(&get(path::ALIAS_LIST)).await?.aliases)
    }

    pub(crate) async fn send(&self, call: &Call) -> Result<Success, Error> {
        self.transport.send(call, &mut HeaderMap::new()).await
    }

    /// Sends a write with a new idempotency key.
    pub(crate) async fn write(&self, call: Call) -> Result<Success, Error> {
        self.write_noting(call, &mut HeaderMap::new()).await
    }

    /// As [`Client::write`], and keeps the headers of a refusal.
    pub(crate) async fn write_noting(&self, call: Call, refusal: &mut HeaderMap) -> Result<Success, Error> {
        self.transport.send(&call.once(self.new_name()), refusal).await
    }

    /// A unique text, for an idempotency key or a lock's token.
    pub(crate) fn new_name(&self) -> String {
        self.transport.once.name()
    }

    /// Sends a request that issues a secret, with the `given` idempotency key or a new one.
    pub(crate) async fn issue<T: DeserializeOwned>(&self, call: Call, given: Option<String>) -> Result<T, Error> {
        self.read_json(&call.once(given.unwrap_or_else(|| self.new_name()))).await
    }

    /// Sends the call, and parses the response body as JSON.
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

fn get(route: &str) -> Call {
    Call::new(Listener::Public, Effect::Read, Method::GET, route)
}

/// A refusal that the client makes in place of a node.
pub(crate) fn refused(status: u16, detail: String, standing: Answer<()>) -> Error {
    Error::Refused(Box::new(Refusal {
        status,
        code: None,
        detail,
        retry_after: None,
        usage: None,
        rate_limit: None,
        request_id: None,
        standing,
    }))
}

/// The error for a success whose body cannot be parsed. The outcome of such a write is unknown.
pub(crate) fn unreadable(effect: Effect, success: Success) -> Error {
    let Success { node, status, .. } = success;
    let reason = "but its body is not InsiDB's";
    match effect {
        Effect::Read => Error::UnexpectedAnswer { node, status, reason },
        Effect::Write => Error::OutcomeUnknown { node, reason: format!("answered {status}, {reason}"), refusal: None },
    }
}
