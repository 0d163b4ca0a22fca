//! The results of commands. A refusal is a result, the same on every node. A [`Fault`] stops the node.
//!
//! [`encoding`](crate::encoding) defines the bytes of [`Outcome`]. For the types here that derive `Serialize`, the
//! order of variants and fields is the format of the peers' messages. [`WriteOutcome`] is also stored in idempotency
//! records.

use serde::{Deserialize, Serialize};

use crate::{
    api_keys::Seed,
    ids::{NodeId, ScopeId},
};

/// The result of one [`Command`](crate::command::Command).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A tenant's writes were accepted or refused.
    Writes(WritesOutcome),
    /// Another command was applied.
    Done(Done),
    /// Another command was refused, or the command is for the other group. Nothing changed.
    Refused(Rejection),
}

/// The result of [`Writes`](crate::command::Writes).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WritesOutcome {
    /// The scope's revision in this store after the command. A repeated request gets the revision of its first outcome.
    pub revision: u64,
    /// The results, or the reason why no write was applied. Independent writes are refused only one by one.
    pub result: Result<Accepted, Refusal>,
}

/// The results of writes that were not refused as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Accepted {
    /// The result of each write, in order. It is empty for [`Mode::Plain`](crate::command::Mode::Plain), and has errors
    /// only for [`Mode::Independent`](crate::command::Mode::Independent).
    pub results: Vec<Result<WriteOutcome, Rejection>>,
    /// The counter's new value, if the last write is an addition.
    pub sum: Option<i64>,
    /// Whether the first write's key was absent before the command. Valid only with
    /// [`Atomic::reports_absence`](crate::command::Atomic::reports_absence).
    pub was_absent: bool,
    /// Whether the request was a repetition, and these results come from its idempotency record.
    pub is_replay: bool,
}

impl Accepted {
    /// The outcome of plain writes.
    pub fn plain(sum: Option<i64>) -> Self {
        Self { results: Vec::new(), sum, was_absent: false, is_replay: false }
    }

    /// The outcome of writes with these results.
    pub fn of(results: Vec<Result<WriteOutcome, Rejection>>) -> Self {
        let sum = results.last().and_then(|last| last.ok()?.sum);
        Self { results, sum, was_absent: false, is_replay: false }
    }

    /// The results of the writes that were applied. For atomic writes these are all results.
    pub fn applied(&self) -> impl Iterator<Item = WriteOutcome> {
        self.results.iter().flatten().copied()
    }
}

/// The result of one applied write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteOutcome {
    /// The scope's revision after this write.
    pub revision: u64,
    /// The counter's new value, if the write is an addition. The message's position, if it publishes one.
    pub sum: Option<i64>,
    /// Whether it changed anything. A delete of an absent key does not.
    pub changed: bool,
}

/// The reason why no write of a command was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// The position of the refused write, from 0. `None` if no single write is the cause, and for plain writes.
    pub write: Option<u32>,
    /// The cause.
    pub rejection: Rejection,
}

impl From<Rejection> for Refusal {
    fn from(rejection: Rejection) -> Self {
        Self { write: None, rejection }
    }
}

/// The result of an applied command other than a tenant's writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Done {
    /// The command was applied and has no further result.
    Accepted,
    /// The API key or alias was deleted. For an API key, the removal of its scope has begun.
    KeyDeleted {
        /// The scope.
        scope: ScopeId,
    },
    /// One step of a scope's removal, or of reaping, was applied.
    Purged {
        /// How many rows it removed.
        rows: u32,
        /// Whether no row is left for further steps.
        done: bool,
    },
    /// The process is registered.
    Registered {
        /// The node.
        node: NodeId,
        /// The process's new incarnation.
        incarnation: u64,
        /// The nonce of the proposal that this answers.
        nonce: u64,
    },
    /// The generation has begun.
    GenerationBegun {
        /// Its number.
        generation: u64,
        /// Its first voters, with their incarnations.
        voters: Vec<(NodeId, u64)>,
    },
    /// The registry changed: a node joined the generation, was added to or removed from the node set, or a change of
    /// the set was settled.
    RegistryChanged,
    /// One step of the removal of expired keys.
    Expired {
        /// How many keys it removed.
        keys: u32,
        /// Whether the scope has no expired key and no expired idempotency record left.
        done: bool,
    },
    /// One step of eviction in a scope of the Cache.
    Evicted {
        /// Bytes of the keys and values that it removed.
        bytes: u64,
    },
    /// An [`AdminOnce`](crate::command::AdminOnce) was applied before, with this seed. Nothing has changed.
    Repeated(Seed),
}

/// The idempotency record of a tenant's request: its original outcome, which a retry receives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RequestRecord {
    /// See [`crate::command::Once`].
    pub(crate) fingerprint: [u8; 16],
    /// The index of the log entry that applied the request. That entry's `layout::RequestList` includes the request.
    pub(crate) index: u64,
    /// The state machine's time at that entry.
    pub(crate) at_ms: u64,
    /// The scope's revision after the request's writes. A restore raises it together with the scope's revision.
    pub(crate) revision: u64,
    pub(crate) was_absent: bool,
    pub(crate) writes: Vec<WriteOutcome>,
}

/// A deterministic refusal. The refused command or write has no effect, but a refused write may have removed expired or
/// evicted keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Rejection {
    /// `setnx` found that the key exists.
    #[error("the key exists")]
    KeyExists,
    /// `cas` found a different value, or no key.
    #[error("the value differs")]
    ValueDiffers,
    /// The write would bring the scope above its quota.
    #[error("quota exceeded")]
    QuotaExceeded {
        /// The scope's current usage, in bytes.
        used_bytes: u64,
        /// Its quota, in bytes.
        quota_bytes: u64,
    },
    /// An addition found a stored value that is not an integer.
    #[error("the stored value is not an integer")]
    NotAnInteger,
    /// The sum would exceed `i64::MAX`, or a signed counter would fall below `i64::MIN`.
    #[error("the sum is out of range")]
    SumOutOfRange,
    /// The scope is deleted, or was never made.
    #[error("the scope does not exist")]
    ScopeGone,
    /// The API key, alias or operator does not exist.
    #[error("no such key")]
    NoSuchKey,
    /// The alias exists but belongs to another key.
    #[error("the alias belongs to another key")]
    NotItsAlias,
    /// The API key already has the maximum number of aliases.
    #[error("too many aliases")]
    TooManyAliases,
    /// The random id or hash of a new API key is already in use.
    #[error("the id is in use")]
    IdInUse,
    /// A cleanup step found that its scope is not being removed or is not empty yet, a flush found too many keys, or a
    /// change of the node set found the previous change unsettled.
    #[error("the scope is not ready for this step")]
    NotReady,
    /// The change conflicts with the registry's current state.
    #[error("the registry has moved on")]
    RegistryConflict,
    /// The command was sent to the wrong Raft group.
    #[error("not a command for this group")]
    WrongGroup,
    /// The caller's API key or alias was deleted after the request was admitted, or the secret that requests an alias
    /// is not its owner's current one.
    #[error("the key has been deleted")]
    KeyGone,
    /// The scope's API keys or limits have changed since the caller was checked.
    #[error("keys or limits have changed")]
    Fenced,
    /// A condition on the key's revision or expiry does not hold, or the listing that guards the writes has changed.
    #[error("the revision differs")]
    RevisionDiffers,
    /// `touch` found no such key.
    #[error("the key does not exist")]
    KeyAbsent,
    /// The write exceeds the quota until more keys are expired or evicted than one step removes. A retry continues the
    /// removal. A write to the Cache also gets this during the pause of a [restore](crate::restore).
    #[error("room is being made")]
    EvictionUnfinished,
    /// The members have changed since they were asked for their feature levels.
    #[error("the members have changed")]
    MembersChanged,
    /// The idempotency key was used for a different request.
    #[error("another request has the same name")]
    RequestReused,
    /// Another operator, or another alias of the same entity key, has the name.
    #[error("the name is in use")]
    NameInUse,
    /// The cluster already has the maximum number of operators.
    #[error("too many operators")]
    TooManyOperators,
    /// The key holds a collection instead of a value, a value instead of a collection, or another type of collection.
    #[error("the key holds another type")]
    WrongType,
    /// The scope's large collections have too many members, or too many of its removed ones are not reaped yet.
    #[error(
        "the API key's large collections may have {members_max} members, and removed ones count until they are freed"
    )]
    TooManyMembers {
        /// The bound.
        members_max: u64,
    },
    /// The tenant is frozen for a move, has moved away, or has not arrived yet.
    #[error("this cluster does not serve the API key")]
    NotServed,
    /// A step does not fit the state of the tenant's move, or belongs to another move.
    #[error("the step does not fit the move")]
    MoveConflict,
    /// A chunk is invalid, or the copy's hash or usage differs from the source's.
    #[error("the copy differs from the source")]
    CopyDiffers,
    /// A move cannot be cancelled, because this cluster has taken the tenant over.
    #[error("this cluster has taken over")]
    TookOver,
    /// The write exceeds the quota until its proposer has evicted other keys.
    #[error("keys must be evicted first")]
    NeedsEviction {
        /// The most bytes that the scope may use before the write.
        usage_bytes_max: u64,
    },
}

impl Rejection {
    /// Whether the proposer submits the write again, once more keys are removed.
    pub fn is_unfinished(self) -> bool {
        matches!(self, Self::EvictionUnfinished | Self::NeedsEviction { .. })
    }
}

/// A failure to apply a command. The state may be wrong afterwards, so the node stops.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// The engine failed.
    #[error(transparent)]
    Storage(#[from] storage::Error),
    /// A stored row or a command cannot be decoded: damage, or a later version's format.
    #[error("cannot decode {what}: {detail}")]
    Decode {
        /// What was being decoded.
        what: &'static str,
        /// Why it failed.
        detail: String,
    },
    /// An entry was applied out of order.
    #[error("entry {found} applied after entry {applied}")]
    OutOfOrder {
        /// The last applied index.
        applied: u64,
        /// The index of the entry that was to be applied.
        found: u64,
    },
    /// The usage accounting is inconsistent: usage would fall below zero, or a counter would overflow.
    #[error("the usage of scope {scope} does not balance")]
    Unbalanced {
        /// The scope.
        scope: ScopeId,
    },
}
