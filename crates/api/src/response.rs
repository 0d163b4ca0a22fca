//! Response bodies.

use serde::{Deserialize, Serialize};

use crate::code::Code;

/// The response of get and bump.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Data {
    /// The stored value or, for bump, the new value.
    pub data: String,
}

/// The response of `GET /iterate/prefix`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Keys {
    /// The keys, in byte order.
    pub data: Vec<String>,
}

/// Bytes in use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Usage {
    /// The bytes of keys and values in the Value Store.
    pub bytes_on_disk: u64,
    /// The bytes of keys and values in the Cache.
    pub bytes_in_memory: u64,
}

/// Limits; all absent for the root key, which has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MaxLimits {
    /// Quota in the Value Store, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_on_disk: Option<u64>,
    /// Quota in the Cache, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_in_memory: Option<u64>,
    /// Data operations per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_per_second_data_limit: Option<u64>,
}

/// Usage and limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Limits {
    /// Bytes in use.
    pub usage: Usage,
    /// The API key's quotas and rate limit.
    pub max_limits: MaxLimits,
}

/// The response of `GET /ping`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Ping {
    /// Always `ok`.
    pub status: String,
    /// The caller's name.
    pub entity: String,
    /// The answering node's id.
    pub node: String,
    /// The leader's id, empty when none is known.
    pub leader: String,
    /// The node's uptime in a readable form, such as `3h 12m 5s`.
    pub uptime: String,
}

/// A new alias. Its secret is returned only once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Alias {
    /// The alias's secret.
    pub alias: String,
}

/// The caller's aliases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Aliases {
    /// The aliases' public ids.
    pub aliases: Vec<String>,
}

/// Confirms the deletion of an alias, or a change of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Status {
    /// Always `ok`.
    pub status: String,
}

/// A new API key. Its secret is returned only once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CreatedKey {
    /// The API key's name.
    pub key_name: String,
    /// The API key's secret.
    pub key: String,
    /// The API key's public id.
    pub key_uuid: String,
}

/// Confirms the deletion of an API key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Deleted {
    /// Always the string `true`.
    pub success: String,
}

/// One API key, as operators see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Entity {
    /// The API key's name.
    pub key_name: String,
    /// The API key's public id.
    pub key_uuid: String,
    /// The id of the scope that holds its data.
    pub data_scope_uuid: String,
    /// The public ids of its aliases.
    pub aliases: Vec<String>,
    /// When it stops being valid, as RFC 3339; `null` for never.
    pub expires_at: Option<String>,
    /// Its usage and limits.
    pub usage: Limits,
}

/// One API key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OneEntity {
    /// The API key.
    pub entity: Entity,
}

/// A page of API keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Entities {
    /// The API keys.
    pub entities: Vec<Entity>,
}

/// Operations per second, over the last seconds, by route class.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Ops {
    /// Value Store operations per second.
    pub op_vs: f64,
    /// Cache operations per second.
    pub op_cache: f64,
    /// Requests per second to all other routes.
    pub op_system: f64,
}

/// An error as RFC 9457 problem details.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// Always `about:blank`. `code` identifies the kind of error.
    pub r#type: String,
    /// The reason phrase of the HTTP status.
    pub title: String,
    /// The HTTP status.
    pub status: u16,
    /// The message: the cause of the error and, where possible, the next step.
    pub detail: String,
    /// The stable code.
    pub code: Code,
}

/// A member's role in its Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "MemberRole"))]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Accepts writes and replicates them.
    Leader,
    /// Votes, and follows the leader.
    Voter,
    /// Follows the leader, and does not vote.
    Learner,
}

/// The status of one member of a Raft group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterMember {
    /// The member's role.
    pub role: Role,
    /// In the cache group, a number that rises each time the node rejoins as a new member. 0 in the `values` group.
    pub incarnation: u64,
    /// The Cache's generation, which rises each time the Cache is lost. 0 in the `values` group.
    pub generation: u64,
    /// The member's Raft term. Absent if the node does not respond.
    pub term: Option<u64>,
    /// The last index of its log; absent when the node does not answer.
    pub last_index: Option<u64>,
    /// The last index that it has applied; absent when the node does not answer.
    pub applied_index: Option<u64>,
    /// The hash of its state at `applied_index`. Members with the same applied index have the same hash. Absent if
    /// the node does not respond.
    pub state_hash: Option<String>,
    /// How many entries its log is behind the leader's. Absent if the leader has not reported it.
    pub lag: Option<u64>,
    /// How long ago it last answered the leader, in milliseconds; absent for the leader itself, and if the leader
    /// has not reported it.
    pub last_contact_ms: Option<u64>,
}

/// One node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterNode {
    /// The node's id.
    pub node: String,
    /// The node's peer address.
    pub address: String,
    /// Whether the node responded to the status request.
    pub reachable: bool,
    /// The node's version of `insid`. Absent if the node does not respond.
    pub version: Option<String>,
    /// The node's status in the Value Store's Raft group.
    pub values: ClusterMember,
    /// The node's status in the Cache's Raft group, if it is a member.
    pub cache: Option<ClusterMember>,
}

/// The cluster as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Cluster {
    /// The id of the responding node.
    pub node: String,
    /// The leader of the Value Store's group, when one is known.
    pub leader: Option<String>,
    /// The leader of the cache group, when one is known.
    pub cache_leader: Option<String>,
    /// The running generation of the cache.
    pub cache_generation: u64,
    /// Every node.
    pub nodes: Vec<ClusterNode>,
}
