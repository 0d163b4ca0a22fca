//! The steps by which `insic keys move` moves a tenant between two clusters. `docs/scaling.md` gives their order.
//!
//! Identities, bookmarks and parcels are opaque base64 texts that one cluster writes and the other reads.

use serde::{Deserialize, Serialize};

use crate::macros::{request, response};

/// The most bytes of [`Move::urls`], which the source sends in a header.
pub const URLS_BYTES_MAX: usize = 2_048;
/// The most bytes of [`Move::ca_pem`].
pub const CA_BYTES_MAX: usize = 65_536;

/// One step of a move. Each may be repeated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum MoveStep {
    /// Changes nothing.
    #[default]
    Status,
    /// At the target, with `identity`: creates the API key without serving it, and begins a move.
    Expect,
    /// At the source, with `move_id`: binds the API key to that move.
    Leave,
    /// At the source, with `bookmark`: returns the next parcel.
    Read,
    /// As `read`, but first stops serving the tenant. A current parcel then lets the target take over.
    Freeze,
    /// At the target, with `parcel`: stores it.
    Write,
    /// At the source, with `move_id` and `urls`, after the target has taken over: refers clients to the target.
    Finish,
    /// At the target, with `move_id`: commits that it will never take over by this move, unless it has done so.
    Cancel,
    /// As `cancel`, and deletes the target's copy.
    Discard,
    /// At the source, with `move_id`, after the target has cancelled: serves the tenant again.
    Stay,
    /// At the source, with `cluster_id` and `urls`: checks that these Redis ports answer and belong to that cluster.
    Probe,
    /// As `probe`, and relays the tenant's Redis connections there after `finish`. Without `urls` it removes the relay.
    Relay,
    /// At the target, with `relay_proof`, after `expect`: accepts the source's relay.
    Admit,
    /// As `relay`, with `move_id`, for a cluster that was restored from a backup of the target, and has taken over by that move.
    Follow,
}

request! {
    /// Asks for one step.
    Move {
        /// The API key's secret.
        key?: String,
        /// The key's public id, or its name if no other key has that name.
        key_uuid?: String,
        /// The step.
        step: MoveStep,
        /// From the source's status.
        identity?: String,
        /// From the status of either cluster.
        move_id?: String,
        /// From the target's status.
        bookmark?: String,
        /// From the source's answer to `read` or `freeze`.
        parcel?: String,
        /// The URLs at which the tenant's clients reach the target. For `probe`, `relay` and `follow`, those of its Redis ports.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        urls: Vec<String>,
        /// From the target's status.
        cluster_id?: String,
        /// The certificates that the relay trusts, in PEM. Absent: those that the source's nodes trust.
        ca_pem?: String,
        /// From the source's status.
        relay_proof?: String,
    }
}

/// A tenant's part in a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum MoveState {
    /// This cluster serves the tenant, while it is copied to another.
    Leaving,
    /// This cluster has stopped serving the tenant. The target may have taken over.
    Frozen,
    /// Another cluster has taken over.
    Moved,
    /// This cluster gets a copy, and does not serve it yet.
    Arriving,
}

response! {
    /// A cluster's status after a step.
    MoveStatus {
        /// The cluster's id.
        cluster_id: String,
        /// The answering node's `max_value_size`.
        max_value_size: u64,
        /// The cluster's feature level.
        feature_level?: u32,
        /// The API key's public id. Absent if this cluster does not have the API key.
        key_uuid?: String,
        /// In the answer to `status`: `true` if the tenant's secret is a password, which works only in a cluster of feature level 10.
        has_password?: bool,
        /// The tenant's keys in the Value Store.
        keys: u64,
        /// Absent if the tenant is served and is not moving.
        state?: MoveState,
        /// The running or completed move: the target's `cluster_id`, a colon, and a number.
        move_id?: String,
        /// After `status`: the API key with the hashes of its secrets, its aliases, rights and limits.
        identity?: String,
        /// How far an arriving copy has got.
        bookmark?: String,
        /// After `read` and `freeze`. Absent if the source no longer has the changes since the bookmark: the copy must then
        /// begin again.
        parcel?: String,
        /// Whether all keys are copied and compared with this parcel, and no change is outstanding.
        is_current: bool,
        /// After `write`, `cancel` and `discard`: whether this cluster has taken over.
        has_taken_over: bool,
        /// After `status`: the number in the id of the last move by which this cluster has taken the API key over.
        last_takeover?: u64,
        /// After `relay`: the URLs of the target's Redis ports.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        relay_urls: Vec<String>,
        /// After `relay`: what the target recognizes the relay by.
        relay_proof?: String,
    }
}
