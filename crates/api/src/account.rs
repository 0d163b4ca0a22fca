//! What an API key may do and is, with what came after the first release. [`crate::request`] and [`crate::response`] have the
//! shorter bodies that it knew.

use serde::{Deserialize, Serialize};

use crate::{
    answer::answer,
    request::{object, present},
    response,
};

/// What becomes of a write to the Cache that finds the API key's `bytes_in_memory` used up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum CacheWhenFull {
    /// It is refused.
    #[default]
    Refuse,
    /// Other keys of the same API key are removed, those first that nobody has read for long.
    Evict,
}

/// New limits; what is absent stays.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LimitsPatch {
    /// As in [`crate::request::LimitsPatch`].
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub bytes_on_disk: Option<i64>,
    /// As in [`crate::request::LimitsPatch`].
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub bytes_in_memory: Option<i64>,
    /// As in [`crate::request::LimitsPatch`].
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub rate_per_second_data_limit: Option<i64>,
    /// What becomes of writes to the Cache when it is full.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub cache_when_full: Option<CacheWhenFull>,
}

/// Changes an API key's limits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SetLimits {
    /// The key's text.
    #[serde(default, deserialize_with = "present", alias = "key", skip_serializing_if = "Option::is_none")]
    pub api_key: Option<String>,
    /// The key's public id.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub key_uuid: Option<String>,
    /// The new limits.
    #[serde(deserialize_with = "object")]
    pub limits: LimitsPatch,
}

/// Limits; all absent for the root key, which has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MaxLimits {
    /// Quotas and rate.
    #[serde(flatten)]
    pub numbers: response::MaxLimits,
    /// What becomes of writes to the Cache when it is full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache_when_full: Option<CacheWhenFull>,
}

answer! {
    /// Usage and limits.
    Limits {
        /// Bytes in use.
        usage: response::Usage,
        /// What the key may use.
        max_limits: MaxLimits,
    }
}
answer! {
    /// One API key, as operators see it. The fields are those of [`response::Entity`].
    Entity {
        /// Its name.
        key_name: String,
        /// Its public id.
        key_uuid: String,
        /// Its data scope.
        data_scope_uuid: String,
        /// The public ids of its aliases.
        aliases: Vec<String>,
        /// When it stops being valid, as RFC 3339; `null` for never.
        expires_at: Option<String>,
        /// Its usage and limits.
        usage: Limits,
    }
}
answer! {
    /// One API key.
    OneEntity {
        /// The key.
        entity: Entity,
    }
}
answer! {
    /// A page of API keys.
    Entities {
        /// The keys.
        entities: Vec<Entity>,
    }
}
answer! {
    /// ping.
    Ping {
        /// What the first release answered.
        #[serde(flatten)]
        ping: response::Ping,
        /// What the cluster can do: from 2 on all that `docs/api.md` says, with 1 what the first release could.
        #[serde(default = "first_level")]
        feature_level: u32,
    }
}

/// The least feature level of a cluster that can do all that this release knows.
pub const FEATURES_LEVEL: u32 = 2;

fn first_level() -> u32 {
    1
}

impl MaxLimits {
    /// The limits of an API key.
    #[must_use]
    pub fn new(numbers: response::MaxLimits, cache_when_full: CacheWhenFull) -> Self {
        Self { numbers, cache_when_full: Some(cache_when_full) }
    }
}
