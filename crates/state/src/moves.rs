//! Moves one tenant from a *source* cluster to a *target* cluster. `insic keys move` carries every message
//! of the move between them, and keeps no state of its own.
//!
//! | step | cluster | its [`Residence`] afterwards | who serves the tenant |
//! | --- | --- | --- | --- |
//! | [`Move::Expect`] | target | `Arriving` | the source |
//! | [`Move::Leave`] | source | `Leaving` | the source |
//! | [`Move::Receive`], many times | target | `Arriving` | the source |
//! | [`Move::Freeze`] | source | `Frozen` | nobody |
//! | [`Move::Receive`] with a [`Handover`] | target | none | the target |
//! | [`Move::Finish`] | source | `Moved` | the target |
//!
//! # Why at most one cluster serves
//!
//! 1. The target issues the [`MoveId`], and never issues it again. The source freezes only for the move that it is
//!    leaving by, and writes a handover only while that freeze is in force on all its nodes.
//! 2. The target takes over only with the handover of its running move.
//! 3. The source lifts a freeze ([`Move::Stay`]) only after the target has accepted [`Move::Cancel`], which ends the
//!    move there. The target refuses that for ever once it has taken over, even if the tenant is deleted later.
//!
//! # Why the copy is exact
//!
//! The source reads each [`Chunk`] from one view (`pack.rs`). It has the next keys, and the present state of all
//! copied keys that have changed. The target stores the source's [`Progress`] with each chunk, and accepts only the
//! chunk that continues from it. A second pass compares hashes of all keys (`pack/digest.rs`).

use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use crate::api_keys::Absence;
use crate::{
    hash::StateHash,
    ids::{ApiKeyHash, ApiKeyId, RequestId, ScopeId},
    kv::{Key, Value},
    member::Edit,
    outcome::RequestRecord,
    tenant::Tenant,
};

/// A step of a move. `legacy/moves.rs` has its bytes. The order of fields in the types below is the
/// format of the log and of rows.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "a command has its step in a box")]
pub enum Move {
    /// At the target: creates the API key with an empty, new scope, and begins a move. Replaces an arriving copy.
    Expect(Identity, ScopeId),
    /// At the source: binds the API key to a move.
    Leave(ApiKeyId, MoveId),
    /// At the target: applies the next chunk. Any other chunk of the same move is accepted and ignored.
    Receive(Chunk),
    /// At the source: stops serving the tenant.
    Freeze(ApiKeyId, MoveId),
    /// In the target's Cache: lets the scope's revisions begin above this one.
    StartCache(ScopeId, u64),
    /// At the source: notes that the target, which has these URLs, has taken over.
    Finish(ApiKeyId, MoveId, Vec<String>),
    /// At the target: ends the move, unless it has taken over.
    Cancel {
        /// The API key.
        key: ApiKeyId,
        /// The move's [`MoveId::index`].
        index: u64,
        /// Whether the arriving API key is deleted too.
        deletes: bool,
    },
    /// At the source: forgets the move, and serves the tenant again.
    Stay(ApiKeyId, MoveId),
    /// At the source: sets or removes the tenant's relay. An existing relay keeps its token.
    Relay(ApiKeyId, Option<Relay>),
    /// At the target: accepts the tenant's connections from the relay whose token has this hash.
    Admit(ApiKeyId, ApiKeyHash),
}

/// Where the source passes the Redis connections of a tenant that has moved.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relay {
    /// The target. The relay is not used after a move to another cluster.
    pub cluster: Uuid,
    /// The URLs of the target's Redis ports.
    pub urls: Vec<String>,
    /// The certificates that are trusted at those URLs, in PEM. `None` for those of the system.
    pub ca_pem: Option<String>,
    /// Shows the target that a connection comes from the source, and not from a client that names a false address.
    pub token: String,
}

/// Identifies one attempt to move a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveId {
    /// The target cluster.
    pub cluster: Uuid,
    /// The index of [`Move::Expect`] in the target's log.
    pub index: u64,
}

/// A tenant's part in a move. A tenant without one is served.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Residence {
    /// It is served, and is being copied.
    Leaving(MoveId),
    /// It is not served, and the target may have taken over.
    Frozen(MoveId),
    /// The target, which has these URLs, has taken over.
    Moved(MoveId, Vec<String>),
    /// It is not served here yet.
    Arriving(Arrival),
}

/// The target's record of a move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    /// The move's [`MoveId::index`]. `None` once it is cancelled.
    pub index: Option<u64>,
    /// The progress after the last chunk.
    pub progress: Progress,
    /// The number of ids that large collections have got.
    pub(crate) collections: u64,
}

/// How far the source has got. Only the source interprets it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The number of chunks.
    pub(crate) chunks: u64,
    /// The source's revision up to which changes were sent. `None` before the first chunk.
    pub revision: Option<u64>,
    /// How many members of the next change were sent.
    pub(crate) members_sent: usize,
    /// The source's log index from which idempotency records are not sent yet.
    pub(crate) request_index: u64,
    /// The large collections that are not whole yet.
    pub(crate) backlog: Vec<Place>,
    /// The next place of the present pass.
    pub(crate) place: Place,
    /// The present pass.
    pub stage: Stage,
}

/// The passes over a tenant's keys. The source's changes are sent during all of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// The keys are being sent.
    #[default]
    Copying,
    /// Their hashes are being compared.
    Comparing,
    /// Both passes are done.
    Following,
}

/// A position among a scope's keys and members.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Place {
    #[serde(with = "serde_bytes")]
    pub(crate) key: Vec<u8>,
    /// The row key of a member, after the collection's id. Empty for the key itself.
    #[serde(with = "serde_bytes")]
    pub(crate) member: Vec<u8>,
}

/// A tenant as the target knows it until the handover: enough to recognize its secrets. It is encoded as every release reads it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity(pub Box<Tenant>);

/// A chunk on its way between two clusters, with the whole record of its handover.
pub struct Parcel(pub Chunk);

/// A bounded part of a tenant's data, as of one view of the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunk {
    /// The API key.
    pub key: ApiKeyId,
    /// The move.
    pub move_id: MoveId,
    /// The progress after this chunk.
    pub progress: Progress,
    /// Whether the copy then has every change of the view.
    pub is_current: bool,
    /// The end of the move.
    pub handover: Option<Handover>,
    /// The scope's revision in the view.
    pub(crate) revision: u64,
    pub(crate) items: Vec<Item>,
    pub(crate) records: Vec<(RequestId, RequestRecord)>,
    /// The hash that the copy must have after this chunk, from a place on and over so many bytes.
    pub(crate) digest: Option<(Place, usize, StateHash)>,
}

/// The source's permission to take over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    /// The scope's revision in the source's Cache.
    pub cache_revision: u64,
    /// The whole record. A step or a [`Parcel`] encodes the rest of it after the chunk.
    pub identity: Identity,
    /// The keys and bytes that the copy must have.
    pub(crate) usage: (u64, u64),
}

/// The state of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Item {
    pub(crate) key: Key,
    pub(crate) revision: u64,
    /// The time that the key had left at the source. It starts again at the target, so no key expires early.
    pub(crate) ttl_ms: Option<u64>,
    pub(crate) content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Content {
    Absent,
    Value(Value),
    /// All members of a collection that keeps them in its head.
    Inline(#[serde(deserialize_with = "Edit::decode")] Box<Edit>),
    /// Some members of a collection whose members have rows.
    Rows(#[serde(deserialize_with = "Edit::decode")] Box<Edit>),
}

impl Move {
    /// As [`Command::weight_bytes`](crate::command::Command::weight_bytes).
    pub(crate) fn weight_bytes(&self) -> usize {
        postcard::experimental::serialized_size(self).expect("a move holds nothing that postcard refuses")
    }
}

impl Identity {
    /// The tenant's public id, which it keeps.
    pub fn id(&self) -> ApiKeyId {
        self.0.id
    }
}

impl Residence {
    /// Why the tenant is not served. `None` if it is.
    pub fn absence(self) -> Option<Absence> {
        match self {
            Self::Leaving(_) => None,
            Self::Frozen(_) => Some(Absence::Frozen),
            Self::Moved(_, urls) => Some(Absence::Moved(urls)),
            Self::Arriving(_) => Some(Absence::Arriving),
        }
    }

    /// The move by which the tenant leaves.
    pub fn departure(&self) -> Option<MoveId> {
        match self {
            Self::Leaving(id) | Self::Frozen(id) | Self::Moved(id, _) => Some(*id),
            Self::Arriving(_) => None,
        }
    }
}

impl std::fmt::Debug for Relay {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Relay").field("urls", &self.urls).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for Place {
    /// Prints no key, because tenants' data must not reach a log.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Place(..)")
    }
}
