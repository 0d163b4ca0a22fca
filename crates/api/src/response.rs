//! Response bodies.

use serde::{Deserialize, Serialize};

use crate::code::Code;

crate::macros::objects! {
    responses;

    /// The response of get and bump.
    Data {
        /// The stored value or, for bump, the new value.
        data: String,
    }

    /// The response of `GET /iterate/prefix`.
    Keys {
        /// The keys, in byte order.
        data: Vec<String>,
    }

    /// Bytes in use.
    Usage {
        /// The bytes of keys and values in the Value Store.
        bytes_on_disk: u64,
        /// The bytes of keys and values in the Cache.
        bytes_in_memory: u64,
    }

    /// A new alias. Its secret is returned only once.
    Alias {
        /// The alias's secret.
        alias: String,
    }

    /// The caller's aliases.
    Aliases {
        /// The aliases' public ids.
        aliases: Vec<String>,
    }

    /// Confirms the deletion of an alias, or a change of the cluster.
    Status {
        /// Always `ok`.
        status: String,
    }

    /// A new API key. Its secret is returned only once.
    CreatedKey {
        /// The API key's name.
        key_name: String,
        /// The API key's secret.
        key: String,
        /// The API key's public id.
        key_uuid: String,
    }

    /// Confirms the deletion of an API key.
    Deleted {
        /// Always the string `true`.
        success: String,
    }

    /// The status of one member of a Raft group.
    ClusterMember {
        /// The member's role.
        role: Role,
        /// In the cache group, a number that rises each time the node rejoins as a new member. 0 in the `values` group.
        incarnation: u64,
        /// The Cache's generation, which rises each time the Cache is lost. 0 in the `values` group.
        generation: u64,
        /// The member's Raft term. Absent if the node does not respond.
        term: Option<u64>,
        /// The last index of its log; absent when the node does not answer.
        last_index: Option<u64>,
        /// The last index that it has applied; absent when the node does not answer.
        applied_index: Option<u64>,
        /// The hash of its state at `applied_index`. Members with the same applied index have the same hash. Absent if
        /// the node does not respond.
        state_hash: Option<String>,
        /// How many entries its log is behind the leader's. Absent if the leader has not reported it.
        lag: Option<u64>,
        /// How long ago it last answered the leader, in milliseconds; absent for the leader itself, and if the leader
        /// has not reported it.
        last_contact_ms: Option<u64>,
    }

    /// One node of the cluster.
    ClusterNode {
        /// The node's id.
        node: String,
        /// The node's peer address.
        address: String,
        /// Whether the node responded to the status request.
        reachable: bool,
        /// The node's version of `insid`. Absent if the node does not respond.
        version: Option<String>,
        /// The node's status in the Value Store's Raft group.
        values: ClusterMember,
        /// The node's status in the Cache's Raft group, if it is a member.
        cache: Option<ClusterMember>,
    }

    /// The cluster as one node sees it.
    Cluster {
        /// The id of the responding node.
        node: String,
        /// The leader of the Value Store's group, when one is known.
        leader: Option<String>,
        /// The leader of the cache group, when one is known.
        cache_leader: Option<String>,
        /// The running generation of the cache.
        cache_generation: u64,
        /// Every node.
        nodes: Vec<ClusterNode>,
    }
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
