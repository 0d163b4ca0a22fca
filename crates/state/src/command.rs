//! The commands of the log: every change of state, as one closed enum.
//!
//! [`encoding`](crate::encoding) defines the bytes of [`Command`]. For the types here that derive `Serialize`, the
//! order of variants and fields **is the format** of the log and of the peers' messages. New variants go to the end and
//! need a new feature level. Nothing is removed.

use serde::{Deserialize, Serialize};

pub use self::{
    admin::{Admin, AdminOnce, KeyRef},
    patch::Patch,
    write::{Condition, Counter, Expiry, Write},
    writes::{Atomic, Eviction, Mode, Once, Receipt, Writes},
};
pub use crate::api_keys::Seed;
use crate::{
    history,
    ids::{ApiKeyId, NodeId, Position, ScopeId, Slot},
    kv::Key,
    moves::Move,
    restore,
    settings::Declare,
    space::Space,
};

mod admin;
mod patch;
mod write;
mod writes;

/// One log entry's payload: the commands that were proposed together, applied one after another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The group's time when the leader proposed the batch, in milliseconds. The state machine has no other clock. A
    /// stamp that is earlier than a previous one counts as the previous one.
    pub time_unix_ms: u64,
    /// The commands, in the order in which they take effect.
    pub commands: Vec<Command>,
}

/// One change of state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// A tenant's writes.
    Writes(Writes),
    /// Deletes all keys of a scope.
    Flush(Flush),
    /// Ends all keys of a scope, and may leave their rows to [`Cleanup::Reap`]. The proposer bounds the
    /// bytes of the keys.
    FlushLazily(Flush),
    /// Changes API keys, aliases or limits (`values` group only).
    Admin(Admin),
    /// A change that issues a secret, deduplicated by its idempotency key (`values` group only).
    AdminOnce(Box<AdminOnce>),
    /// One bounded step of a deleted scope's removal.
    Cleanup(Cleanup),
    /// Changes the cache group's registry (`values` group only); see `registry.rs`.
    Registry(Registry),
    /// Refuses later writes whose callers were checked before a change of API keys or limits (`cache` group only).
    Fence(Fence),
    /// Raises the cluster's feature level in the `values` group, or passes it on to the `cache` group.
    RaiseLevel(RaiseLevel),
    /// One bounded step of the removal of expired keys.
    Expire(Expire),
    /// Raises the access counts of keys that were read (`cache` group only, below feature level 11).
    Accessed(Accessed),
    /// Evicts keys of a scope because the node's memory is full (`cache` group only, below feature level 6).
    Evict(Evict),
    /// Evicts keys of a scope because the node's memory is full (`cache` group only, feature levels 6 to 10).
    Reclaim(Reclaim),
    /// Records that a scheduled backup was stored (`values` group only).
    NoteBackup(LastBackup),
    /// Records a node's settings (`values` group only).
    Declare(Box<Declare>),
    /// One step of a tenant's move between two clusters.
    Move(Box<Move>),
    /// One step of the archive or of a scrub (`values` group only).
    History(Box<history::Step>),
    /// One step of a tenant's restore.
    Restore(Box<restore::Step>),
    /// Evicts the keys that it names (`cache` group only, feature level 11).
    EvictKeys(EvictKeys),
}

/// Records that every member supports a feature level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseLevel {
    /// The level.
    pub level: u32,
    /// The log position of the membership whose members reported their feature levels. The command is refused if the
    /// membership has changed since.
    pub membership: Position,
}

/// One step of the removal of a scope's expired keys. Like every entry, it also advances the time of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expire {
    /// The scope.
    pub scope: ScopeId,
    /// The time slot that was due. Its index row is removed once the slot has passed, and the scope has no key or
    /// idempotency record left that expires by its end.
    pub slot: Slot,
    /// The most keys to remove in this step.
    pub keys_max: u32,
}

/// Deletes all keys of a scope, or none.
///
/// It is refused with [`NotReady`](crate::outcome::Rejection::NotReady) if the scope's keys exceed
/// [`DELETE_KEYS_MAX`](crate::bounds::DELETE_KEYS_MAX) or
/// [`DELETE_KEY_BYTES_MAX`](crate::bounds::DELETE_KEY_BYTES_MAX). A [lazy](Command::FlushLazily) one at level 11 is not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flush {
    /// The scope.
    pub scope: ScopeId,
    /// As in [`Writes`].
    pub api_key: ApiKeyId,
    /// As in [`Writes`].
    pub control_index: u64,
    /// The space whose keys end.
    #[serde(skip)]
    pub space: Space,
    /// The [sequenced](Once::sequenced) name under which it takes effect once.
    #[serde(skip)]
    pub once: Option<Once>,
}

/// The cluster's newest scheduled backup. A new leader reads it, so that a cluster makes each backup once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBackup {
    /// The time of its snapshot, by the wall clock of its node, in milliseconds since the Unix epoch.
    pub created_unix_ms: u64,
    /// Its size.
    pub bytes: u64,
    /// The node that made it.
    pub node: NodeId,
}

/// Keys of the Cache that were read lately. Reads are reported through the log so that all replicas evict the same
/// keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accessed {
    /// The scope.
    pub scope: ScopeId,
    /// The keys.
    pub keys: Vec<Key>,
}

/// One bounded step of eviction in a scope of the Cache.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evict {
    /// The scope.
    pub scope: ScopeId,
    /// How many bytes of keys and values to remove. `Command::Evict` removes nothing if the keys that are not spared
    /// hold fewer.
    pub bytes: u64,
    /// Keys that must not be evicted.
    pub spared: Vec<Key>,
}

/// One step of [`Eviction::ByUseAndAge`] in a scope of the Cache, possibly for another scope's write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reclaim {
    /// The scope, the bytes to remove and the spared keys. If the other keys hold fewer bytes, the step evicts as many
    /// of them as its bounds allow.
    pub step: Evict,
    /// The index of the `values` group's log at which the scope allowed eviction. A later [`Fence`] refuses the
    /// command.
    pub control_index: u64,
}

/// One step of eviction in a scope of the Cache, with the victims that its proposer has chosen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvictKeys {
    /// The scope.
    pub scope: ScopeId,
    /// As in [`Reclaim`].
    pub control_index: u64,
    /// No further key is evicted once the scope uses no more than this. So two nodes that evict at once do not both free the memory.
    pub usage_bytes_max: u64,
    /// The keys, in the order of their eviction.
    pub victims: Vec<Victim>,
}

/// A key to evict.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Victim {
    /// The key.
    pub key: Key,
    /// The revision of its last write. A key that was written again stays.
    pub revision: u64,
}

/// Refuses all later writes to a scope that have a lower [`Writes::control_index`]. It is committed before a change of
/// the scope's API keys or limits is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fence {
    /// The scope.
    pub scope: ScopeId,
    /// The `values` log index that a node must have applied for its writes to the scope to be accepted.
    pub control_index: u64,
}

/// The steps that remove a deleted scope. The `values` group applies `Purge` until it reports done. The `cache` group
/// applies `CloseScope`, then `Purge` until done. Finally the `values` group applies `Finish`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cleanup {
    /// Refuses all later writes to the scope. The `cache` group needs this because it does not see the deletion of API
    /// keys.
    CloseScope(ScopeId),
    /// Removes up to `rows_max` of the scope's rows. Refused for a scope that is not closed or being deleted.
    Purge {
        /// The scope.
        scope: ScopeId,
        /// The most rows to remove in this step.
        rows_max: u32,
    },
    /// Removes the record of the scope, once it is empty in both stores (`values` group).
    Finish(ScopeId),
    /// Removes up to `rows_max` rows of the collections and flushed keys that have ended in a scope, which need not be
    /// deleted.
    Reap {
        /// The scope.
        scope: ScopeId,
        /// The most rows to remove in this step.
        rows_max: u32,
    },
    /// One step by which a sorted set of feature level 6 gets its tree of ranks.
    Rank {
        /// The scope.
        scope: ScopeId,
        /// The collection's id.
        id: u64,
        /// The most rows to read in this step.
        rows_max: u32,
    },
    /// One step by which a stream of feature level 7 gets its index of pending entries.
    IndexPending {
        /// The scope.
        scope: ScopeId,
        /// The collection's id.
        id: u64,
        /// The most rows to read in this step.
        rows_max: u32,
    },
    /// One step of the removal of a tenant's scripts (`values` group).
    ForgetScripts {
        /// The scope.
        scope: ScopeId,
        /// The [number](crate::query::Scripts::next) of the first script that stays, so that a late step removes no later one.
        before: u64,
    },
    /// The same for the loaded scripts.
    ForgetLoadedScripts {
        /// The scope.
        scope: ScopeId,
        /// As in [`Cleanup::ForgetScripts`].
        before: u64,
    },
    /// Completes the summaries of the spaces of a scope from before feature level 11 (`values` group). A second one has no effect.
    CompleteSummaries {
        /// The scope, or its twin.
        scope: ScopeId,
        /// The [rest](crate::query::SummaryScan) of the summaries, which no later write changes.
        rest: Box<crate::summary::Summaries>,
    },
}

/// A change to the cache group's registry. Rule numbers refer to "The volatile group" in `ARCHITECTURE.md`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Registry {
    /// A process declares that its previous cache member has stopped, and gets a new incarnation (rule 1). This is a
    /// compare-and-set on `previous`, so a delayed duplicate is refused.
    Register {
        /// The node.
        node: NodeId,
        /// The incarnation that the node last held; `None` for one that never registered.
        previous: Option<u64>,
        /// Random, so that the process recognizes the outcome of its own proposal.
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
    /// The current generation's leader reports that its voter set is committed, is not joint, and equals the node set
    /// (rule 5). This allows the next change of the node set.
    Settle {
        /// The generation.
        generation: u64,
        /// The sequence number of the node set change.
        change: u64,
    },
}

impl Command {
    /// The scope of a tenant's command; `None` for the commands of operators and of the groups themselves.
    pub fn scope(&self) -> Option<ScopeId> {
        if let Self::Flush(flush) | Self::FlushLazily(flush) = self {
            Some(flush.scope)
        } else {
            self.writes().map(|writes| writes.scope)
        }
    }

    /// The tenant's writes, if this is [`Command::Writes`].
    pub fn writes(&self) -> Option<&Writes> {
        if let Self::Writes(writes) = self { Some(writes) } else { None }
    }

    /// Whether the command must come before the related commands of its log entry. The entry's index identifies a restore or a move. The
    /// index before it undoes a flush, a large delete, a switch or a tenant's deletion, and so must include every earlier write.
    pub fn is_landmark(&self) -> bool {
        match self {
            Self::Writes(Writes { writes, mode, .. }) => {
                let has_listed = matches!(mode, Mode::Atomic(Atomic { listing: Some(_), .. }));
                let deletes_min = if has_listed { 1 } else { history::LARGE_DELETE_KEYS };
                writes.len() >= deletes_min && writes.iter().filter(|write| write.is_delete()).count() >= deletes_min
            }
            Self::Flush(_) | Self::FlushLazily(_) | Self::Admin(Admin::DeleteKey(_)) => true,
            Self::Restore(step) => matches!(
                step.action,
                restore::Action::Begin(_) | restore::Action::BeginMissing(..) | restore::Action::Switch
            ),
            Self::Move(step) => matches!(**step, Move::Expect(..)),
            _ => false,
        }
    }

    /// Whether the command flushes a database, by itself or in a transaction.
    pub fn is_flush(&self) -> bool {
        match self {
            Self::Writes(Writes { writes, mode: Mode::Atomic(Atomic { listing: Some(listing), .. }), .. }) => {
                writes.iter().any(|write| write.is_delete() && listing.covers(write.key().space()))
            }
            other => matches!(other, Self::Flush(_) | Self::FlushLazily(_)),
        }
    }

    /// Whether the command removes data, or is one of the few and small ones by which operators and nodes keep a cluster working. A full volume
    /// does not refuse these.
    pub fn frees_space(&self) -> bool {
        match self {
            Self::Writes(writes) => writes.frees_space(),
            Self::Cleanup(step) => !matches!(step, Cleanup::Rank { .. } | Cleanup::IndexPending { .. }),
            Self::Move(step) => !matches!(**step, Move::Receive(_)),
            Self::Restore(step) => {
                !matches!(step.action, restore::Action::Work(_, restore::Work::Fill(..) | restore::Work::Merge(..)))
            }
            Self::Accessed(_) => false,
            Self::Flush(_)
            | Self::FlushLazily(_)
            | Self::Admin(_)
            | Self::AdminOnce(_)
            | Self::Registry(_)
            | Self::Fence(_)
            | Self::RaiseLevel(_)
            | Self::Expire(_)
            | Self::Evict(_)
            | Self::Reclaim(_)
            | Self::EvictKeys(_)
            | Self::NoteBackup(_)
            | Self::Declare(_)
            | Self::History(_) => true,
        }
    }

    /// Estimates the work of logging and applying the command, as the bytes of a value that would take as long.
    pub fn cost_bytes(&self) -> usize {
        self.weight_bytes() + self.row_cost_bytes()
    }

    /// The part of that cost beyond its [size](Command::weight_bytes).
    pub fn row_cost_bytes(&self) -> usize {
        const ROW_BYTES: usize = 256;
        /// Members are not counted, because that means decoding them. Short ones cost the most for their size.
        const MEMBER_BYTES: usize = 16;
        let rows = |write: &Write| match write {
            Write::Edit { edit, .. } => 1 + edit.weight_bytes() / MEMBER_BYTES,
            Write::Patch { patch, .. } => 1 + patch.runs.len() * (crate::bounds::PAGE_BYTES / ROW_BYTES),
            _ => 1,
        };
        let rows = match self {
            Self::Cleanup(
                Cleanup::Purge { rows_max, .. }
                | Cleanup::Reap { rows_max, .. }
                | Cleanup::Rank { rows_max, .. }
                | Cleanup::IndexPending { rows_max, .. },
            )
            | Self::Expire(Expire { keys_max: rows_max, .. }) => *rows_max as usize,
            Self::Cleanup(Cleanup::ForgetScripts { .. } | Cleanup::ForgetLoadedScripts { .. }) => {
                crate::bounds::PURGE_ROWS_MAX as usize
            }
            Self::EvictKeys(step) => step.victims.len(),
            Self::Restore(step) if let restore::Action::Discard(rows_max) = step.action => rows_max as usize,
            other => other.writes().map_or(0, |writes| writes.writes.iter().map(rows).sum()),
        };
        ROW_BYTES * rows
    }

    /// The approximate size of the command in memory and in the log, in bytes. Queues and batches are bounded by it.
    pub fn weight_bytes(&self) -> usize {
        /// A generous allowance for ids, lengths and other fixed fields.
        const OVERHEAD_BYTES: usize = 128;
        match self {
            Self::Writes(writes) => OVERHEAD_BYTES + writes.weight_bytes(),
            Self::Accessed(Accessed { keys, .. })
            | Self::Evict(Evict { spared: keys, .. })
            | Self::Reclaim(Reclaim { step: Evict { spared: keys, .. }, .. }) => {
                OVERHEAD_BYTES + keys.iter().map(|key| key.stored().len()).sum::<usize>()
            }
            Self::EvictKeys(EvictKeys { victims, .. }) => {
                OVERHEAD_BYTES + victims.iter().map(|it| size_of::<u64>() + it.key.stored().len()).sum::<usize>()
            }
            Self::AdminOnce(once) => 2 * OVERHEAD_BYTES + once.admin.weight_bytes(),
            Self::Admin(admin) => OVERHEAD_BYTES + admin.weight_bytes(),
            Self::Move(step) => OVERHEAD_BYTES + step.weight_bytes(),
            Self::History(step) => OVERHEAD_BYTES + step.weight_bytes(),
            Self::Restore(step) => OVERHEAD_BYTES + step.weight_bytes(),
            Self::Declare(declare) => {
                declare.declaration.texts.values().map(|text| OVERHEAD_BYTES + 2 * text.len()).sum()
            }
            Self::NoteBackup(_)
            | Self::Flush(_)
            | Self::FlushLazily(_)
            | Self::Cleanup(_)
            | Self::Registry(_)
            | Self::Fence(_)
            | Self::RaiseLevel(_)
            | Self::Expire(_) => OVERHEAD_BYTES,
        }
    }

    /// About the memory of the decoded command.
    pub fn memory_bytes(&self) -> usize {
        /// The allocator's overhead for a key and a value.
        const ALLOCATION_BYTES: usize = 48;
        self.weight_bytes() + self.writes().map_or(0, |it| it.writes.len() * (size_of::<Write>() + ALLOCATION_BYTES))
    }
}
