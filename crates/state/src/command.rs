//! What the log holds: every change of state there is, as one closed enum.
//!
//! The order of variants and fields in this file **is the format** of the log and of the peers' messages
//! (postcard numbers variants in order). New variants go to the end, behind a feature level; nothing is removed.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

pub use self::{
    admin::{Admin, AdminOnce, KeyRef, Seed},
    write::{Condition, Expiry, Write},
};
use crate::{
    ids::{ApiKeyId, NodeId, Position, RequestId, ScopeId, Slot},
    kv::Key,
    listing::Listing,
};

mod admin;
mod write;

/// One log entry's payload: the commands that were proposed together, applied one after another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The leader's clock when it proposed the batch, in milliseconds since the Unix epoch. The only time there
    /// is in the state machine; it never runs backwards there (an earlier stamp counts as the latest one seen).
    pub time_unix_ms: u64,
    /// The commands, in the order in which they take effect.
    pub commands: Vec<Command>,
}

/// One change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// A tenant's write.
    Data(Data),
    /// A change of keys, aliases or limits (`values` group only).
    Admin(Admin),
    /// One bounded step of a deleted scope's removal.
    Cleanup(Cleanup),
    /// A change of the cache group's registry (`values` group only); see `registry.rs`.
    Registry(Registry),
    /// A tenant's write to the Cache, with what its caller was let in by (`cache` group only).
    Admitted(Admitted),
    /// An end to the writes of callers that were let in before a change of keys or limits (`cache` group only).
    Fence(Fence),
    /// From here on the log may hold what came with a later feature level (`values` group only).
    RaiseLevel(RaiseLevel),
    /// One bounded step of the removal of keys whose time has passed.
    Expire(Expire),
    /// A tenant's writes, each of which is answered.
    Transaction(Transaction),
    /// A tenant's writes, done once however often they are sent, or with room made for them. In a box, since the others are
    /// smaller and are moved more often.
    Execute(Box<Execute>),
    /// Keys that were read, of a scope that makes room (`cache` group only).
    Sighted(Sighted),
    /// Makes room in a scope (`cache` group only).
    Evict(Evict),
    /// A tenant's writes, each of which is done or refused on its own.
    Pipeline(Box<Pipeline>),
    /// A tenant's writes that depend on which keys there are.
    Guarded(Box<Guarded>),
    /// Notes that a scheduled backup was stored (`values` group only).
    NoteBackup(LastBackup),
    /// A change that issues a secret, applied once however often it is sent (`values` group only).
    AdminOnce(Box<AdminOnce>),
    /// Evicts keys of a scope because the node's memory is full (`cache` group only, feature level 6).
    Reclaim(Reclaim),
    /// Deletes all keys of a scope.
    Flush(Flush),
}

/// A tenant's write: all of `writes` or, when one is refused, none. Each write sees what those before it did, its quota
/// check included.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Data {
    /// Whose data.
    pub scope: ScopeId,
    /// The key that asked: the owner's or one of its aliases'.
    pub api_key: ApiKeyId,
    /// Always absent: what is repeated is an [`Execute`].
    pub request: Option<RequestId>,
    /// The quota in force, in bytes, for the `cache` keyspace, whose limits live in another group; `None` is no
    /// quota. The `values` keyspace looks up its own and ignores this.
    pub quota_bytes: Option<u64>,
    /// The writes, in order.
    pub writes: Vec<Write>,
}

/// A tenant's write to the Cache. Keys and limits live in the `values` group: its log's index says under which of them
/// the caller was let in, and so which [`Fence`]s it stands behind. A plain [`Command::Data`] stands before them all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admitted {
    /// The write.
    pub data: Data,
    /// The node that let the caller in had applied the `values` group's log up to this index.
    pub control_index: u64,
}

/// Tells the state that every member knows what came with a level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseLevel {
    /// The level.
    pub level: u32,
    /// The entry with the membership whose members were asked. After a change of members this command is refused.
    pub membership: Position,
}

/// One step of the removal of a scope's keys whose time has passed. Since each entry carries the time, it also tells every
/// member how late it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expire {
    /// The scope.
    pub scope: ScopeId,
    /// The slot in which something was due. It is forgotten when nothing is left of it.
    pub slot: Slot,
    /// The most keys to remove in this step.
    pub keys_max: u32,
}

/// A tenant's writes to either store. Their quota is judged by the result of all of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The writes.
    pub data: Data,
    /// As in [`Admitted`]; the `values` group ignores it.
    pub control_index: u64,
}

/// A tenant's writes to either store, as [`Transaction`] does them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Execute {
    /// The writes.
    pub data: Data,
    /// As in [`Admitted`]; the `values` group ignores it.
    pub control_index: u64,
    /// The request that asks for them, where it may be sent again.
    pub once: Option<Once>,
    /// Which other keys of the scope are removed when the writes exceed the quota.
    pub eviction: Eviction,
}

/// Which keys are removed for a write that exceeds its scope's quota. Expired keys always go first, and the `values` group
/// removes no others.
///
/// The first two variants are encoded like `false` and `true`, which earlier releases write in this position. The others need
/// feature level 6.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Eviction {
    /// Only expired keys.
    Off,
    /// Keys that were not used lately, however new they are.
    ByUse,
    /// Only expired keys. Unlike [`Eviction::Off`], it [keeps the order](Eviction::keeps_order) of a pipeline.
    ExpiredOnly,
    /// Keys that were neither used nor created lately.
    ByUseAndAge,
}

impl Eviction {
    /// Whether keys are removed that have not expired.
    pub fn evicts(self) -> bool {
        match self {
            Self::Off | Self::ExpiredOnly => false,
            Self::ByUse | Self::ByUseAndAge => true,
        }
    }

    /// Whether a [`Pipeline`] stops at a write that needs another step of removal. That write and all later ones are then
    /// refused with [`RoomUnfinished`](crate::outcome::Rejection::RoomUnfinished), and can be proposed again in their order.
    pub fn keeps_order(self) -> bool {
        match self {
            Self::Off | Self::ByUse => false,
            Self::ExpiredOnly | Self::ByUseAndAge => true,
        }
    }
}

/// A tenant's writes to either store that were sent together and have nothing to do with each other. Each sees what those
/// before it did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pipeline {
    /// The writes.
    pub data: Data,
    /// As in [`Admitted`]; the `values` group ignores it.
    pub control_index: u64,
    /// As in [`Execute`].
    pub eviction: Eviction,
}

/// A tenant's writes that are refused unless the scope still has the keys that their proposer listed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guarded {
    /// The writes.
    pub execute: Execute,
    /// What the proposer saw.
    pub listing: Listing,
}

/// Deletes all keys of a scope, or none. Needs [`FEATURE_LEVEL_BULK`](crate::applied::FEATURE_LEVEL_BULK).
///
/// It is refused with [`NotReady`](crate::outcome::Rejection::NotReady) if the scope's keys exceed
/// [`DELETE_KEYS_MAX`](crate::bounds::DELETE_KEYS_MAX) or [`DELETE_KEY_BYTES_MAX`](crate::bounds::DELETE_KEY_BYTES_MAX).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flush {
    /// The scope.
    pub scope: ScopeId,
    /// As in [`Data`].
    pub api_key: ApiKeyId,
    /// As in [`Admitted`]; the `values` group ignores it.
    pub control_index: u64,
}

/// The cluster's newest scheduled backup. The next leader goes by it, so that a cluster makes each backup once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBackup {
    /// The moment that it shows, by the wall clock of its node, in milliseconds since the Unix epoch.
    pub created_unix_ms: u64,
    /// Its size.
    pub bytes: u64,
    /// The node that made it.
    pub node: NodeId,
}

/// A request that is carried out once. Sent again, it gets the first answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Once {
    /// What the client calls the request, hashed.
    pub request: RequestId,
    /// What it asks for, hashed: another request must not have the same name.
    pub fingerprint: [u8; 16],
}

impl Once {
    /// The request that its client calls `name`, and that asks for `writes`.
    pub fn new(name: &[u8], writes: &[Write]) -> Self {
        let asked = postcard::to_stdvec(writes).expect("writes hold nothing that postcard refuses, and a Vec grows");
        Self { request: RequestId(xxh3_128(name).to_le_bytes()), fingerprint: xxh3_128(&asked).to_le_bytes() }
    }
}

/// Keys of the Cache that were read lately. The state must know, since all replicas remove the same keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sighted {
    /// The scope.
    pub scope: ScopeId,
    /// The keys.
    pub keys: Vec<Key>,
}

/// Makes room in a scope of the Cache, in a bounded step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evict {
    /// The scope.
    pub scope: ScopeId,
    /// How many bytes of keys and values to remove.
    pub bytes: u64,
    /// Keys that stay.
    pub spared: Vec<Key>,
}

/// One step of [`Eviction::ByUseAndAge`] in a scope of the Cache, possibly for another scope's write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reclaim {
    /// The scope, the bytes to remove and the keys that stay. A scope that holds fewer bytes loses all other keys.
    pub step: Evict,
    /// The index of the `values` group's log at which the scope allowed eviction. A later [`Fence`] refuses the command.
    pub control_index: u64,
}

/// Ends the writes to a scope whose callers were let in under keys and limits older than `control_index`: each that is
/// applied later is refused. Made before a change of the scope's keys or limits is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fence {
    /// The scope.
    pub scope: ScopeId,
    /// The index of the `values` group's log up to which a node must have applied.
    pub control_index: u64,
}

/// The removal of a deleted scope. The `values` group does `Purge` until it answers done; the `cache` group does
/// `CloseScope`, then `Purge` until done; then the `values` group does `Finish`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cleanup {
    /// Refuses all later writes of the scope (`cache` group: it does not see keys being deleted).
    CloseScope(ScopeId),
    /// Removes up to `rows_max` of the scope's rows. Refused for a scope that is not closed or being deleted.
    Purge {
        /// The scope.
        scope: ScopeId,
        /// The most rows to remove in this step.
        rows_max: u32,
    },
    /// Forgets the scope: nothing of it is left in either store (`values` group).
    Finish(ScopeId),
}

/// The cache group's registry: the rules of `ARCHITECTURE.md`, the volatile group.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Registry {
    /// A process declares its former cache member ended and takes a new incarnation (rule 1). A compare-and-set
    /// on `previous`, so that a late duplicate is refused.
    Register {
        /// The node.
        node: NodeId,
        /// The incarnation that the node last held; `None` for one that never registered.
        previous: Option<u64>,
        /// Random, so that the process knows the answer to its own proposal.
        nonce: u64,
    },
    /// Begins the next, empty generation (rule 4). Accepted only when `generation` is the running one's successor
    /// and a majority of the node set are out.
    Reset {
        /// The generation to begin.
        generation: u64,
    },
    /// Takes a node's process into the running generation, before it becomes a learner of the group (rule 3). Refused
    /// unless generation and incarnation are current.
    Join {
        /// The node.
        node: NodeId,
        /// Its process's incarnation.
        incarnation: u64,
        /// The generation.
        generation: u64,
    },
    /// Adds a node to the node set, as unregistered (rule 5).
    AddNode(NodeId),
    /// Removes a node from the node set, for good (rule 5).
    RemoveNode(NodeId),
    /// The leader of the running generation reports that its voters are committed, uniform, and the nodes of the set
    /// (rule 5): the next change of the set may come.
    Settle {
        /// The generation.
        generation: u64,
        /// The change, by its number.
        change: u64,
    },
}

impl Command {
    /// Whether it is one write under a condition, so that [`Reader::refusal`](crate::query::Reader::refusal) may tell its outcome.
    pub fn is_conditional(&self) -> bool {
        match self {
            Self::Data(data) | Self::Admitted(Admitted { data, .. }) => data.conditional().is_some(),
            Self::Admin(_)
            | Self::AdminOnce(_)
            | Self::Cleanup(_)
            | Self::Registry(_)
            | Self::Fence(_)
            | Self::RaiseLevel(_)
            | Self::Expire(_)
            | Self::Transaction(_)
            // Who sends a request again asks for its first answer, which only the log knows.
            | Self::Execute(_)
            | Self::Sighted(_)
            | Self::Evict(_)
            | Self::Reclaim(_)
            | Self::Pipeline(_)
            | Self::Guarded(_)
            | Self::Flush(_)
            | Self::NoteBackup(_) => false,
        }
    }

    /// Whose data it writes; none for what operators and the groups themselves change.
    pub fn scope(&self) -> Option<ScopeId> {
        if let Self::Flush(flush) = self { Some(flush.scope) } else { self.data().map(|data| data.scope) }
    }

    /// A tenant's writes; none for other commands.
    pub fn data(&self) -> Option<&Data> {
        match self {
            Self::Data(data) | Self::Admitted(Admitted { data, .. }) | Self::Transaction(Transaction { data, .. }) => {
                Some(data)
            }
            Self::Execute(execute) => Some(&execute.data),
            Self::Pipeline(pipeline) => Some(&pipeline.data),
            Self::Guarded(guarded) => Some(&guarded.execute.data),
            Self::Admin(_)
            | Self::Flush(_)
            | Self::AdminOnce(_)
            | Self::Cleanup(_)
            | Self::Registry(_)
            | Self::Fence(_)
            | Self::RaiseLevel(_)
            | Self::Expire(_)
            | Self::Sighted(_)
            | Self::Evict(_)
            | Self::Reclaim(_)
            | Self::NoteBackup(_) => None,
        }
    }

    /// About how many bytes the command takes in memory and in the log: what queues and batches count.
    pub fn weight_bytes(&self) -> usize {
        /// Ids, lengths and the like, rounded up.
        const OVERHEAD_BYTES: usize = 128;
        match self {
            Self::Data(data) | Self::Admitted(Admitted { data, .. }) | Self::Transaction(Transaction { data, .. }) => {
                OVERHEAD_BYTES + data.writes.iter().map(Write::weight_bytes).sum::<usize>()
            }
            Self::Execute(execute) => {
                OVERHEAD_BYTES + execute.data.writes.iter().map(Write::weight_bytes).sum::<usize>()
            }
            Self::Pipeline(pipeline) => {
                OVERHEAD_BYTES + pipeline.data.writes.iter().map(Write::weight_bytes).sum::<usize>()
            }
            Self::Sighted(Sighted { keys, .. })
            | Self::Evict(Evict { spared: keys, .. })
            | Self::Reclaim(Reclaim { step: Evict { spared: keys, .. }, .. }) => {
                OVERHEAD_BYTES + keys.iter().map(|key| key.as_bytes().len()).sum::<usize>()
            }
            Self::Guarded(guarded) => {
                let writes = &guarded.execute.data.writes;
                OVERHEAD_BYTES + guarded.listing.weight_bytes() + writes.iter().map(Write::weight_bytes).sum::<usize>()
            }
            Self::AdminOnce(once) => 2 * OVERHEAD_BYTES + once.admin.weight_bytes(),
            Self::Admin(admin) => OVERHEAD_BYTES + admin.weight_bytes(),
            Self::NoteBackup(_)
            | Self::Flush(_)
            | Self::Cleanup(_)
            | Self::Registry(_)
            | Self::Fence(_)
            | Self::RaiseLevel(_)
            | Self::Expire(_) => OVERHEAD_BYTES,
        }
    }
}

impl Data {
    /// The key and the condition of a single write under one.
    pub(crate) fn conditional(&self) -> Option<(&Key, &Condition)> {
        match &*self.writes {
            [write] => write.condition().map(|condition| (write.key(), condition)),
            _ => None,
        }
    }
}
