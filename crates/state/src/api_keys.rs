//! API keys, aliases and limits: the control plane's records.

use serde::{Deserialize, Serialize};

use crate::{
    bounds::defaults,
    databases::{Databases, Layout},
    ids::{ApiKeyId, ScopeId},
    rights::Rights,
};

/// An entity key's limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Quota in the Value Store, in bytes of keys and values.
    pub bytes_on_disk: u64,
    /// Quota in the Cache, in bytes of keys and values.
    pub bytes_in_memory: u64,
    /// Data operations per second, over the whole cluster; 0 refuses all.
    pub rate_per_second_data_limit: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            bytes_on_disk: defaults::BYTES_ON_DISK,
            bytes_in_memory: defaults::BYTES_IN_MEMORY,
            rate_per_second_data_limit: defaults::RATE_PER_SECOND,
        }
    }
}

/// The policy for a write to the Cache that would exceed the quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WhenFull {
    /// The write is refused.
    #[default]
    Refuse,
    /// Other keys of the scope are evicted, starting with those that were not accessed recently.
    Evict,
}

/// A change of limits. An absent field keeps its value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitsPatch {
    /// See [`Limits::bytes_on_disk`].
    pub bytes_on_disk: Option<u64>,
    /// See [`Limits::bytes_in_memory`].
    pub bytes_in_memory: Option<u64>,
    /// See [`Limits::rate_per_second_data_limit`].
    pub rate_per_second_data_limit: Option<u64>,
}

impl LimitsPatch {
    /// Returns `limits` with the patch's fields replaced.
    pub fn apply(self, limits: Limits) -> Limits {
        Limits {
            bytes_on_disk: self.bytes_on_disk.unwrap_or(limits.bytes_on_disk),
            bytes_in_memory: self.bytes_in_memory.unwrap_or(limits.bytes_in_memory),
            rate_per_second_data_limit: self.rate_per_second_data_limit.unwrap_or(limits.rate_per_second_data_limit),
        }
    }
}

/// A change of the limits that feature level 8 has added. An absent field keeps its value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allowances {
    /// See [`Entity::patience_ms`].
    pub patience_ms: Option<u32>,
    /// See [`Entity::value_bytes_max`].
    pub value_bytes_max: Option<u32>,
    /// The databases. Any layout opens the numbers that are closed.
    pub layout: Option<Layout>,
    /// With a layout: the [epoch](Databases::epoch) in which the numbers that it changes were found empty.
    pub epoch: u64,
}

impl Entity {
    /// The change that gives a new API key the same such limits.
    pub fn allowances(&self) -> Allowances {
        let [patience_ms, value_bytes_max] = [self.patience_ms, self.value_bytes_max].map(|it| (it > 0).then_some(it));
        Allowances { patience_ms, value_bytes_max, layout: self.databases.chosen, epoch: 0 }
    }

    /// The size of the tenant's largest value, on a node that has this limit.
    #[inline]
    pub fn value_bytes_max_at(&self, node_bytes_max: usize) -> usize {
        node_bytes_max.max(self.value_bytes_max as usize)
    }
}

/// An entity key as shown to operators. It contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entity {
    /// Its public id.
    pub id: ApiKeyId,
    /// Its data scope.
    pub scope: ScopeId,
    /// Its name.
    pub name: String,
    /// Its limits.
    pub limits: Limits,
    /// The policy for writes that would exceed its quota in the Cache.
    pub cache_when_full: WhenFull,
    /// The most connections on each node, those of aliases included.
    pub connections_max: Option<u64>,
    /// How long its Redis commands wait through a failover or a slow commit; 0 for no patience, and at most
    /// [`crate::bounds::PATIENCE_MS_MAX`].
    pub patience_ms: u32,
    /// Its own limit on values, which holds if the node's is lower; 0 for none, and at most
    /// [`crate::bounds::VALUE_BYTES_MAX_LIMIT`].
    pub value_bytes_max: u32,
    /// Its databases.
    pub databases: Databases,
    /// When the API key expires, in milliseconds since the Unix epoch.
    pub expires_at_unix_ms: Option<u64>,
    /// When the API key was created, in milliseconds of the group's time. That time starts at the Unix time of the
    /// group's first leader, and can differ from the wall clock.
    pub created_at_unix_ms: u64,
    /// The public ids of its aliases, oldest first; at most [`crate::bounds::ALIASES_MAX`].
    pub aliases: Vec<ApiKeyId>,
    /// The data keys that it may read and write.
    pub rights: Rights,
}

/// The identity behind a presented API key, as [`crate::query::Reader::caller`] returns it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The presented key's own id: the entity's or the alias's.
    pub id: ApiKeyId,
    /// Whether it is an alias.
    pub is_alias: bool,
    /// The entity that owns the scope, the limits and the rate budget.
    pub entity: Entity,
    /// The effective rights. An alias never has more rights than its entity.
    pub rights: Rights,
    /// If a rotation has replaced the presented secret, the end of its grace period in milliseconds since the Unix
    /// epoch.
    pub grace_until_unix_ms: Option<u64>,
    /// Why this cluster does not serve the tenant, during or after a move.
    pub absence: Option<Absence>,
}

/// Why a cluster does not serve a tenant whose API key it knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Absence {
    /// The tenant is being copied to this cluster.
    Arriving,
    /// The tenant is leaving, and the target may have taken over.
    Frozen,
    /// The target, which has these URLs, has taken over.
    Moved(Vec<String>),
}

impl Caller {
    /// The root key.
    pub fn root() -> Self {
        Self {
            id: ApiKeyId::ROOT,
            is_alias: false,
            rights: Rights::All,
            grace_until_unix_ms: None,
            absence: None,
            entity: Entity {
                id: ApiKeyId::ROOT,
                scope: ScopeId::ROOT,
                name: "root".to_owned(),
                limits: Limits::default(), // unused: the root key has no limits
                cache_when_full: WhenFull::default(),
                connections_max: None,
                patience_ms: 0,
                value_bytes_max: 0,
                databases: Databases::default(),
                expires_at_unix_ms: None,
                created_at_unix_ms: 0,
                aliases: Vec::new(),
                rights: Rights::All,
            },
        }
    }

    /// Whether the API key has expired, or the grace period of the presented secret has ended.
    pub fn has_expired(&self, now_unix_ms: impl Fn() -> u64) -> bool {
        let has_come = |at_unix_ms: u64| at_unix_ms <= now_unix_ms();
        self.entity.expires_at_unix_ms.is_some_and(has_come) || self.grace_until_unix_ms.is_some_and(has_come)
    }
}

/// The random bytes and the time that a proposer built a change from.
///
/// A seed is not a secret: deriving the issued secret also takes the caller's own secret, which is stored nowhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seed {
    /// The random bytes.
    pub nonce: [u8; 32],
    /// The proposer's wall clock, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
}

/// A person or program that administers the cluster. An operator has its own API key and no data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operator {
    /// Its public id.
    pub id: ApiKeyId,
    /// Its name, unique among operators.
    pub name: String,
    /// Its role, which determines its permissions.
    pub role: Role,
    /// When its API key expires, in milliseconds since the Unix epoch.
    pub expires_at_unix_ms: Option<u64>,
}

/// An operator's permissions. Each role includes the ones listed before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// May view the cluster, its API keys and their usage.
    Observer,
    /// May also change the cluster and its API keys, and take backups.
    Admin,
}
