//! The bodies for limits, API keys and ping, with the fields added after the first release. [`crate::request`] and
//! [`crate::response`] keep the original bodies.

use serde::{Deserialize, Serialize};

use crate::{
    macros::{answer, request, response},
    moves::MoveState,
    response,
};

/// The policy for a write to the Cache that would exceed the API key's `bytes_in_memory`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum CacheWhenFull {
    /// Refuse the write.
    #[default]
    Refuse,
    /// Evict other keys of the same API key, starting with those that have not been read recently.
    Evict,
}

request! {
    /// New limits. An absent field leaves its limit unchanged.
    #[derive(Copy)]
    LimitsPatch {
        /// Quota in the Value Store, in bytes.
        bytes_on_disk?: i64,
        /// Quota in the Cache, in bytes.
        bytes_in_memory?: i64,
        /// Data operations per second.
        rate_per_second_data_limit?: i64,
        /// Whether a write refuses or evicts when the Cache quota is used up.
        cache_when_full?: CacheWhenFull,
        /// The most connections on each node. 0 removes the limit.
        connections?: i64,
        /// How long a Redis command waits through a failover or a slow commit, up to 30,000 milliseconds. 0 removes the patience.
        patience_ms?: i64,
    }
}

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

response! {
    /// Limits; all absent for the root key, which has none.
    #[derive(Copy)]
    MaxLimits {
        /// Quotas and rate.
        #[serde(flatten)]
        numbers: response::MaxLimits,
        /// Whether a write refuses or evicts when the Cache quota is used up.
        cache_when_full?: CacheWhenFull,
        /// The most connections on each node. Absent if there is no limit.
        connections?: u64,
        /// How long a Redis command waits through a failover or a slow commit, in milliseconds. Absent without patience.
        patience_ms?: u64,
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
        /// The fields of the first release.
        #[serde(flatten)]
        ping: response::Ping,
        /// The cluster's feature level. It is reported as 1 until the cluster supports all of expiry, conditions,
        /// batches and idempotency keys, which is at level 3.
        #[serde(default = "first_level")]
        feature_level: u32,
    }
}

/// A cluster whose ping reports at least this feature level supports expiry, conditions, batches and idempotency keys.
pub const FEATURES_LEVEL: u32 = 2;

fn first_level() -> u32 {
    1
}

impl MaxLimits {
    /// The limits of an API key.
    #[must_use]
    pub fn new(numbers: response::MaxLimits, cache_when_full: CacheWhenFull) -> Self {
        Self { numbers, cache_when_full: Some(cache_when_full), connections: None, patience_ms: None }
    }
}
