//! The administration API. It needs the private listener, and the root key or an operator's key.

use std::time::Duration;

use api::activity::{Activity, Killed};
use api::{access, account, moves, operating, path, request, response, stats};
use reqwest::{Method, header::HeaderMap};

use crate::answer::Answer;
use crate::backup::Backup;
use crate::call::{Call, Effect, Listener};
use crate::client::{Client, refused};
use crate::error::Error;
use crate::transport::Success;

mod history;
mod labels;

const LEVEL_POLLS: u32 = 15;
const LEVEL_PAUSE: Duration = Duration::from_millis(200);

/// The administration API: API keys, limits, operators, backups and cluster membership.
#[derive(Clone)]
pub struct Admin {
    client: Client,
    idempotency_key: Option<String>,
}

/// Names an API key.
#[derive(Clone, PartialEq, Eq)]
pub enum ApiKey {
    /// By its public id, or by its name where no other key has it.
    Uuid(String),
    /// By its secret.
    Text(String),
}

impl ApiKey {
    fn parts(self) -> (Option<String>, Option<String>) {
        match self {
            Self::Text(text) => (Some(text), None),
            Self::Uuid(uuid) => (None, Some(uuid)),
        }
    }

    fn which(self) -> request::WhichKey {
        let (key, key_uuid) = self.parts();
        request::WhichKey { key, key_uuid }
    }
}

impl Client {
    /// The administration API. Needs the root key or an operator's key, and the URL of a private listener.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin { client: self.clone(), idempotency_key: None }
    }
}

impl Admin {
    /// Sets the idempotency key of [`Admin::create_key`], [`Admin::rotate_key`] and [`Admin::create_operator`]: 1 to 64
    /// printable characters, such as a random UUID. A call that is repeated with the same key within ten minutes
    /// returns the first secret and changes nothing.
    ///
    /// Without this, each call has a key of its own, which covers the retries within that call.
    #[must_use]
    pub fn idempotency_key(self, key: impl Into<String>) -> Self {
        Self { idempotency_key: Some(key.into()), ..self }
    }

    /// Returns the status of every node in both Raft groups, the last scheduled backup, and what needs an operator.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn cluster_status(&self) -> Result<operating::ClusterStatus, Error> {
        self.client.read_json(&get(path::CLUSTER_STATUS)).await
    }

    /// Reloads the settings and certificates of the node that answers.
    ///
    /// # Errors
    /// `invalid_parameter` with the reason when a file is wrong, and then nothing has changed; see [`Error`].
    pub async fn reload(&self) -> Result<operating::Reloaded, Error> {
        self.client.read_json(&call(Effect::Write, path::ADMIN_RELOAD)).await
    }

    /// Streams a consistent backup of the whole Value Store, with API keys, limits and aliases.
    ///
    /// # Errors
    /// `overloaded` while the node is taking another backup; see [`Error`].
    pub async fn backup(&self) -> Result<Backup, Error> {
        self.client.transport().open_private(&get(path::ADMIN_BACKUP)).await.map(Backup::new)
    }

    /// Adds the node at this peer address to the cluster. It joins as a learner, and becomes a voter when it has caught
    /// up.
    ///
    /// # Errors
    /// `cluster_change_refused`; see [`Error`].
    pub async fn add_node(&self, address: impl Into<String>) -> Result<(), Error> {
        let body = request::ClusterAdd { address: address.into() };
        self.client.send(&call(Effect::Write, path::CLUSTER_ADD).json(&body)).await.map(drop)
    }

    /// Removes a node permanently. The node need not be running.
    ///
    /// # Errors
    /// `cluster_change_refused`; see [`Error`].
    pub async fn remove_node(&self, node: impl Into<String>) -> Result<(), Error> {
        let body = request::ClusterRemove { node: node.into() };
        self.client.send(&call(Effect::Write, path::CLUSTER_REMOVE).json(&body)).await.map(drop)
    }

    /// Transfers the leadership of both Raft groups to a node. The default is the responsive voter, other than the
    /// leader, with the most up-to-date log.
    ///
    /// # Errors
    /// `cluster_change_refused`; see [`Error`].
    pub async fn transfer_leadership(&self, node: Option<String>) -> Result<(), Error> {
        let body = request::ClusterTransfer { node };
        self.client.send(&call(Effect::Write, path::CLUSTER_TRANSFER).json(&body)).await.map(drop)
    }

    /// Creates an API key with its own data and the default limits. The returned secret cannot be read again later.
    ///
    /// # Errors
    /// `invalid_parameter` when `expires_at` is not an RFC 3339 time; see [`Error`].
    pub async fn create_key(
        &self,
        name: impl Into<String>,
        expires_at: Option<String>,
    ) -> Result<response::CreatedKey, Error> {
        let body = request::CreateKey { key_name: name.into(), expires_at };
        self.client.issue(call(Effect::Write, path::ADMIN_CREATE).json(&body), self.idempotency_key.clone()).await
    }

    /// Deletes an API key, its aliases and its data. Every node refuses the key once this returns.
    ///
    /// # Errors
    /// `api_key_not_found`; see [`Error`].
    pub async fn delete_key(&self, key: ApiKey) -> Result<(), Error> {
        self.client.send(&call(Effect::Write, path::ADMIN_DELETE).json(&key.which())).await.map(drop)
    }

    /// Gives an API key a new secret, and returns it. The old secret stays valid for `grace`. Data, limits
    /// and rights stay, and so do the aliases unless `delete_aliases` is set.
    ///
    /// # Errors
    /// `api_key_not_found`, `invalid_parameter` when the key has expired; see [`Error`].
    pub async fn rotate_key(
        &self,
        key: ApiKey,
        grace: Duration,
        delete_aliases: bool,
    ) -> Result<access::Rotated, Error> {
        let mut body = access::Rotate::default();
        (body.key, body.key_uuid) = key.parts();
        body.grace_ms = Some(u64::try_from(grace.as_millis()).unwrap_or(u64::MAX));
        body.delete_aliases = delete_aliases;
        self.client.issue(call(Effect::Write, path::ADMIN_ROTATE).json(&body), self.idempotency_key.clone()).await
    }

    /// Sets when an API key and its aliases expire, as an RFC 3339 time. `None` means never. An expired key works again
    /// once its expiry is in the future, and still has its data.
    ///
    /// # Errors
    /// `api_key_not_found`, `invalid_parameter` when `expires_at` is not an RFC 3339 time; see [`Error`].
    pub async fn set_key_expiry(&self, key: ApiKey, expires_at: Option<String>) -> Result<(), Error> {
        let mut body = access::SetExpiry::default();
        (body.key, body.key_uuid) = key.parts();
        body.expires_at = expires_at;
        self.client.send(&call(Effect::Write, path::ADMIN_EXPIRY).json(&body)).await.map(drop)
    }

    /// Sets which keys an API key may read and write. The restriction applies to its aliases too.
    ///
    /// # Errors
    /// `api_key_not_found`; see [`Error`].
    pub async fn set_rights(&self, key: ApiKey, rights: access::Rights) -> Result<(), Error> {
        let mut body = access::SetRights::default();
        (body.key, body.key_uuid) = key.parts();
        body.rights = rights;
        self.client.send(&call(Effect::Write, path::ADMIN_RIGHTS_SET).json(&body)).await.map(drop)
    }

    /// Returns the rights of an API key and its aliases.
    ///
    /// # Errors
    /// `api_key_not_found`; see [`Error`].
    pub async fn rights(&self, key: ApiKey) -> Result<access::KeyRights, Error> {
        self.client.read_json(&call(Effect::Read, path::ADMIN_RIGHTS_GET).json(&key.which())).await
    }

    /// Creates an operator. The returned secret cannot be read again later. Needs the root key.
    ///
    /// # Errors
    /// `invalid_parameter` when the name is taken, or `expires_at` is not an RFC 3339 time in the future; see [`Error`].
    pub async fn create_operator(
        &self,
        name: impl Into<String>,
        role: access::Role,
        expires_at: Option<String>,
    ) -> Result<access::CreatedOperator, Error> {
        let mut body = access::CreateOperator::default();
        (body.name, body.role, body.expires_at) = (name.into(), role, expires_at);
        self.client.issue(call(Effect::Write, path::OPERATORS_CREATE).json(&body), self.idempotency_key.clone()).await
    }

    /// Deletes an operator. Needs the root key.
    ///
    /// # Errors
    /// `api_key_not_found`; see [`Error`].
    pub async fn delete_operator(&self, name: impl Into<String>) -> Result<(), Error> {
        let mut body = access::WhichOperator::default();
        body.name = name.into();
        self.client.send(&call(Effect::Write, path::OPERATORS_DELETE).json(&body)).await.map(drop)
    }

    /// All operators, in the order of their names.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn operators(&self) -> Result<Vec<access::Operator>, Error> {
        Ok(self.client.read_json::<access::Operators>(&get(path::OPERATORS_LIST)).await?.operators)
    }

    /// Changes an API key's limits; those that `limits` omits are kept.
    ///
    /// # Errors
    /// `invalid_parameter` for a limit out of range, `api_key_not_found`; see [`Error`].
    pub async fn set_limits(&self, key: ApiKey, limits: account::LimitsPatch) -> Result<(), Error> {
        let mut body = account::SetLimits::default();
        ((body.api_key, body.key_uuid), body.limits) = (key.parts(), limits);
        self.client.send(&call(Effect::Write, path::ADMIN_LIMITS_SET).json(&body)).await.map(drop)
    }

    /// Checks that the cluster has a feature level. A node of the release before would ignore the fields that came with it.
    ///
    /// # Errors
    /// A refusal with status 400 and no code if it does not; see [`Error`].
    pub async fn require_level(&self, level: u32) -> Result<(), Error> {
        // If all nodes run one release, the cluster may be about to reach that release's level, as after its founding.
        for _ in 0..LEVEL_POLLS {
            let status = self.cluster_status().await?;
            if status.feature_level >= level {
                return Ok(());
            } else if !status.outdated_nodes.is_empty() {
                break;
            }
            tokio::time::sleep(LEVEL_PAUSE).await;
        }
        let detail =
            "a node runs an earlier release, which lacks this feature; nothing was done. Upgrade the cluster first";
        Err(refused(400, detail.to_owned(), Answer::new((), &HeaderMap::new())))
    }

    /// An API key's usage and limits.
    ///
    /// # Errors
    /// `api_key_not_found`; see [`Error`].
    pub async fn limits(&self, key: ApiKey) -> Result<account::Limits, Error> {
        self.client.read_json(&call(Effect::Read, path::ADMIN_LIMITS_GET).json(&key.which())).await
    }

    /// Returns an API key's name, ids, aliases, expiry, usage and limits.
    ///
    /// # Errors
    /// `api_key_not_found`; see [`Error`].
    pub async fn entity(&self, key: ApiKey) -> Result<account::Entity, Error> {
        let call = call(Effect::Read, path::ADMIN_ENTITY).json(&key.which());
        Ok(self.client.read_json::<account::OneEntity>(&call).await?.entity)
    }

    /// Returns the API key that owns an alias, given the alias's secret or public id.
    ///
    /// # Errors
    /// `api_key_not_found`; see [`Error`].
    pub async fn entity_by_alias(&self, alias: impl Into<String>) -> Result<account::Entity, Error> {
        let call = call(Effect::Read, path::ADMIN_ENTITY_BY_ALIAS).json(&request::Alias { alias: alias.into() });
        Ok(self.client.read_json::<account::OneEntity>(&call).await?.entity)
    }

    /// A page of all API keys: `limit` is 1..=1000, 100 when absent.
    ///
    /// # Errors
    /// `invalid_parameter` for another limit; see [`Error`].
    pub async fn entities(&self, offset: u64, limit: Option<u64>) -> Result<Vec<account::Entity>, Error> {
        let call = call(Effect::Read, path::ADMIN_ENTITIES).json(&request::Entities { offset, limit });
        Ok(self.client.read_json::<account::Entities>(&call).await?.entities)
    }

    /// Performs one step of a tenant's move between two clusters. `insic keys move` performs them all, in the order that
    /// keeps two clusters from serving the tenant.
    ///
    /// # Errors
    /// Status 409 if the step does not fit the state of the move; see [`Error`].
    pub async fn step_move(&self, key: ApiKey, mut step: moves::Move) -> Result<moves::MoveStatus, Error> {
        (step.key, step.key_uuid) = key.parts();
        // Every step may be repeated, so it is retried like a read.
        self.client.read_json(&call(Effect::Read, path::ADMIN_MOVE).json(&step)).await
    }

    /// Whether the node can serve a linearizable read. Needs no key. Asks one node, once.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn is_ready(&self) -> Result<bool, Error> {
        match self.client.send(&get(path::READYZ).probe()).await {
            Ok(_) => Ok(true),
            Err(Error::Refused(refusal)) if refusal.status == 503 => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Whether a node's process answers at all. Needs no key. Asks one node, once.
    ///
    /// # Errors
    /// See [`Error`]: [`Error::Unreachable`] is the usual one.
    pub async fn live(&self) -> Result<(), Error> {
        self.client.send(&get(path::LIVEZ).probe()).await.map(drop)
    }

    /// The node's metrics, in Prometheus's text format. Only an operator's key gets those of tenants.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn metrics(&self) -> Result<String, Error> {
        let Success { body, node, status, .. } = self.client.send(&get(path::METRICS)).await?;
        String::from_utf8(body).map_err(|_| Error::UnexpectedAnswer { node, status, reason: "but not in UTF-8" })
    }

    /// The statistics of the `limit` busiest tenants over the last 1 to 60 `minutes`, summed over the nodes.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn stats(&self, minutes: u32, limit: usize) -> Result<stats::Stats, Error> {
        self.client
            .read_json(&get(path::ADMIN_STATS).query("minutes", minutes.to_string()).query("limit", limit.to_string()))
            .await
    }

    /// The statistics of the API key with this public id, in each of the last 1 to 60 `minutes`, summed over the nodes.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn stats_of(&self, key_uuid: &str, minutes: u32) -> Result<stats::Stats, Error> {
        self.client
            .read_json(
                &get(path::ADMIN_STATS).query("minutes", minutes.to_string()).query("key_uuid", key_uuid.to_owned()),
            )
            .await
    }

    /// As [`Client::activity`], for the API key with this public id, or for all. Keys and arguments are left out.
    ///
    /// # Errors
    /// `api_key_not_found`; see [`Error`].
    pub async fn activity(&self, key_uuid: Option<&str>, limit: usize) -> Result<Activity, Error> {
        let mut call = get(path::ADMIN_ACTIVITY);
        if let Some(key_uuid) = key_uuid {
            call = call.query("key_uuid", key_uuid.to_owned());
        }
        self.client.read_json(&call.query("limit", limit.to_string())).await
    }

    /// Closes connections of any tenant, by their ids in [`Admin::activity`].
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn kill_connections(&self, ids: &[u64]) -> Result<Killed, Error> {
        self.client.kill_at(Listener::Private, path::ADMIN_CONNECTIONS_KILL, ids).await
    }

    /// The answering node's operations per second.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn ops(&self) -> Result<response::Ops, Error> {
        self.client.read_json(&get(path::ADMIN_OPS)).await
    }
}

fn get(route: &str) -> Call {
    Call::new(Listener::Private, Effect::Read, Method::GET, route)
}

/// A POST to the private listener. Most reads there use POST too, because they take a body.
fn call(effect: Effect, route: &str) -> Call {
    Call::new(Listener::Private, effect, Method::POST, route)
}
