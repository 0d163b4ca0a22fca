//! The bodies for limits, API keys and ping.

use serde::{Deserialize, Serialize};

pub use crate::limits::{CacheWhenFull, DatabaseNumbers, LimitsPatch, MaxLimits};
use crate::{
    macros::{answer, request},
    moves::MoveState,
    response,
};

request! {
    /// Changes an API key's limits.
    SetLimits {
        /// The API key's secret.
        #[serde(default, deserialize_with = "crate::request::present", alias = "key", skip_serializing_if = "Option::is_none")]
        api_key: Option<String>,
        /// The key's public id, or its name if no other key has that name.
        key_uuid?: String,
        /// The new limits.
        #[serde(deserialize_with = "crate::request::object")]
        limits: LimitsPatch,
    }
}

answer! {
    /// Usage and limits.
    Limits {
        /// Bytes in use.
        usage: response::Usage,
        /// The API key's quotas and rate limit.
        max_limits: MaxLimits,
    }
}

answer! {
    /// One API key, as operators see it.
    Entity {
        /// The API key's name.
        key_name: String,
        /// The API key's public id.
        key_uuid: String,
        /// The id of the scope that holds its data.
        data_scope_uuid: String,
        /// The public ids of its aliases.
        aliases: Vec<String>,
        /// When it stops being valid, as RFC 3339; `null` for never.
        expires_at: Option<String>,
        /// Its usage and limits.
        usage: Limits,
    } added {
        /// Its part in a move between clusters, if it has one.
        #[serde(skip_serializing_if = "Option::is_none")]
        move_state: Option<MoveState>,
        /// Its label, if `insic apply` keeps it.
        #[serde(skip_serializing_if = "Option::is_none")]
        label: Option<String>,
        /// The label with which it has moved here, until one is set. `insic apply` does not prune such a tenant.
        #[serde(skip_serializing_if = "Option::is_none")]
        carried_label: Option<String>,
        /// Its suspension, if an admin has set its expiry to the past.
        #[serde(skip_serializing_if = "Option::is_none")]
        suspension: Option<crate::access::Suspension>,
    }
}

answer! {
    /// One API key.
    OneEntity {
        /// The API key.
        entity: Entity,
    }
}
answer! {
    /// A page of API keys.
    Entities {
        /// The API keys.
        entities: Vec<Entity>,
    }
}
answer! {
    /// The response of `GET /ping`.
    Ping {
        /// Always `ok`.
        status: String,
        /// The caller's name.
        entity: String,
        /// The answering node's id.
        node: String,
        /// The leader's id, empty when none is known.
        leader: String,
        /// The node's uptime in a readable form, such as `3h 12m 5s`.
        uptime: String,
        /// The cluster's feature level.
        feature_level: u32,
    }
}

impl LimitsPatch {
    /// The limits of an application that was written for Redis: sixteen durable databases, values of 16 MiB, and five seconds of
    /// patience.
    #[must_use]
    pub fn for_redis() -> Self {
        let (databases, cache_databases) = (Some(16), Some(DatabaseNumbers::default()));
        Self { databases, cache_databases, max_value_size: Some(16 << 20), patience_ms: Some(5_000), ..Self::default() }
    }

    /// The same, for a tenant that has the cluster to itself: both quotas follow the nodes, and the rate limit is beyond reach.
    #[must_use]
    pub fn with_whole_node(self) -> Self {
        Self {
            auto_quotas: Some(crate::limits::AutoQuotas::Both),
            rate_per_second_data_limit: Some(100_000_000),
            ..self
        }
    }
}

impl MaxLimits {
    /// The number of databases, and those in the Cache, whether or not they were chosen.
    #[must_use]
    pub fn layout(&self) -> (u64, DatabaseNumbers) {
        (self.databases.unwrap_or(2), self.cache_databases.unwrap_or(DatabaseNumbers(1 << 1)))
    }
}
