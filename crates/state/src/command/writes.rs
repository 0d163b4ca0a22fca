//! The command for a tenant's writes to either store, and its options.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::Write;
use crate::{
    ids::{ApiKeyId, RequestId, ScopeId},
    kv::Value,
    link::Link,
    listing::Listing,
};

/// A tenant's writes. They are applied in order, and each sees the effect of those before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Writes {
    /// The scope that is written.
    pub scope: ScopeId,
    /// The API key of the caller: the scope's owner or one of its aliases.
    pub api_key: ApiKeyId,
    /// For the Cache: the index of the `values` log that the proposer had applied when it checked the caller. A
    /// [`Fence`](super::Fence) with a higher index refuses the command. The Value Store looks up the API key itself, and
    /// gets the [epoch](crate::databases::Databases::epoch) of the tenant's databases.
    pub control_index: u64,
    /// For the Cache: the scope's quota in bytes, if it has one. The Value Store looks up its own quota. From
    /// feature level 8 on, the writes may exceed that by so many bytes.
    pub quota_bytes: Option<u64>,
    /// The writes. They are shared, so that a proposer can keep the command for a retry without copying it.
    pub writes: Arc<[Write]>,
    /// How the writes depend on each other, with the options of that mode.
    pub mode: Mode,
}

/// How the writes of a command depend on each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mode {
    /// All writes are applied or none, and each must fit the quota. The outcome has no per-write results, which saves
    /// an allocation. This is the mode for a single write without options.
    Plain,
    /// All writes are applied or none. Only their combined effect must fit the quota.
    Atomic(Atomic),
    /// Each write is applied or refused on its own, as in a Redis pipeline.
    Independent(Eviction),
}

/// The options of [`Mode::Atomic`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Atomic {
    /// The request's idempotency key. A repetition of an accepted request gets the first outcome and writes nothing, as
    /// long as the idempotency record is kept. A refused request leaves no record, unless it is
    /// [sequenced](Once::sequenced). Such a request has no other option.
    pub once: Option<Once>,
    /// The keys that the proposer listed. The writes are refused if the same listing would now give other keys.
    pub listing: Option<Box<Listing>>,
    /// Stored with the writes, which are refused if one of them exists already.
    pub receipts: Box<[Receipt]>,
    /// The place in a chain of commands. Such a command has no `once`.
    pub link: Option<Box<Link>>,
    /// Which other keys are removed if the writes exceed the quota.
    pub eviction: Eviction,
    /// Whether the proposer needs [`Accepted::was_absent`](crate::outcome::Accepted::was_absent). It selects the
    /// encoding and has no effect on the state.
    pub reports_absence: bool,
}

/// Which keys are removed for a write that exceeds its scope's quota. Expired keys always go first, and the `values`
/// group removes no others.
///
/// The order of the variants is the format of the log. The first two are encoded like `false` and `true`, which earlier
/// releases write in this position. The next two need feature level 6.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Eviction {
    /// Only expired keys are removed.
    #[default]
    Off,
    /// Evicts keys that were not used recently, even newly created ones.
    ByUse,
    /// Only expired keys. Unlike [`Eviction::Off`], it [keeps the order](Eviction::keeps_order) of independent writes.
    ExpiredOnly,
    /// Prefers to evict keys that were neither used nor written recently.
    ByUseAndAge,
    /// Only expired keys are removed. If evicting others would suffice, the write is refused with
    /// [`NeedsEviction`](crate::outcome::Rejection::NeedsEviction). This needs feature level 11.
    ByProposer,
}

/// Identifies a request that is not applied again while its idempotency record is kept. The order of the fields is the
/// format of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Once {
    /// The hash of the idempotency key.
    pub request: RequestId,
    /// The hash of the request's content. A request with the same key and another fingerprint is refused.
    pub fingerprint: [u8; 16],
}

impl Once {
    /// A request that a node has named: the one with this number, from 1, of a producer.
    pub fn sequenced(producer: RequestId, sequence: u64) -> Self {
        Self { request: producer, fingerprint: u128::from(sequence).to_le_bytes() }
    }

    /// The number of a [sequenced](Self::sequenced) request. No hash is so small.
    pub fn sequence(self) -> Option<u64> {
        u128::from_le_bytes(self.fingerprint).try_into().ok().filter(|sequence| *sequence > 0)
    }

    /// Names the long replies of a sequenced request.
    pub(crate) fn replies_id(self) -> RequestId {
        RequestId(xxhash_rust::xxh3::xxh3_128([self.request.0, self.fingerprint].as_flattened()).to_le_bytes())
    }
}

/// Records that consecutive Redis commands of a request with an idempotency key were executed. The order of the fields is
/// the format of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// Names the request, and the first of the commands.
    pub once: Once,
    /// The number of commands.
    pub commands: u32,
    /// Their replies, as the proposer encodes them. Empty if they were dropped.
    pub replies: Value,
}

impl Writes {
    /// Writes of the root key to its own scope, which has no quota.
    pub fn of_root(writes: impl Into<Arc<[Write]>>, mode: Mode) -> Self {
        let (scope, api_key) = (ScopeId::ROOT, ApiKeyId::ROOT);
        Self { scope, api_key, control_index: 0, quota_bytes: None, writes: writes.into(), mode }
    }

    /// Whether [`Reader::refusal`](crate::query::Reader::refusal) may be able to tell the outcome without the log.
    pub fn is_conditional(&self) -> bool {
        let mode_allows = match &self.mode {
            Mode::Plain => self.writes.len() == 1,
            // An idempotency record, a listing, a receipt or a link is checked before the conditions, and can give another outcome.
            Mode::Atomic(Atomic { once, listing, receipts, link, .. }) => {
                once.is_none() && link.is_none() && listing.is_none() && receipts.is_empty() && self.writes.len() == 1
            }
            Mode::Independent(_) => !self.writes.is_empty(),
        };
        mode_allows && self.writes.iter().all(|write| write.condition().is_some())
    }

    /// As [`Command::frees_space`](super::Command::frees_space).
    pub fn frees_space(&self) -> bool {
        let frees = |write: &Write| match write {
            Write::Delete { .. } | Write::DeleteUpTo { .. } | Write::Touch { .. } | Write::Check { .. } => true,
            Write::Edit { edit, .. } => edit.frees_space(),
            Write::Put { .. }
            | Write::Add { .. }
            | Write::Publish { .. }
            | Write::Patch { .. }
            | Write::Rename { .. }
            | Write::Script { .. } => false,
        };
        self.writes.iter().all(frees)
    }

    pub(super) fn weight_bytes(&self) -> usize {
        let option_bytes = match &self.mode {
            Mode::Atomic(Atomic { listing, receipts, .. }) => {
                let receipts = receipts.iter().map(|receipt| size_of::<Receipt>() + receipt.replies.as_bytes().len());
                listing.as_ref().map_or(0, |listing| listing.weight_bytes()) + receipts.sum::<usize>()
            }
            Mode::Plain | Mode::Independent(_) => 0,
        };
        option_bytes + self.writes.iter().map(Write::weight_bytes).sum::<usize>()
    }
}

impl Mode {
    /// Which keys are removed if the writes exceed the quota.
    pub fn eviction(&self) -> Eviction {
        match self {
            Self::Plain => Eviction::Off,
            Self::Atomic(Atomic { eviction, .. }) | Self::Independent(eviction) => *eviction,
        }
    }

    /// Sets the eviction. [`Mode::Plain`] has no options, so it becomes [`Mode::Atomic`].
    pub fn set_eviction(&mut self, new: Eviction) {
        match self {
            Self::Plain => *self = Self::Atomic(Atomic { eviction: new, ..Atomic::default() }),
            Self::Atomic(Atomic { eviction, .. }) | Self::Independent(eviction) => *eviction = new,
        }
    }
}

impl Eviction {
    /// Whether this policy removes keys that have not expired.
    pub fn evicts(self) -> bool {
        match self {
            Self::Off | Self::ExpiredOnly => false,
            Self::ByUse | Self::ByUseAndAge | Self::ByProposer => true,
        }
    }

    /// Whether the state machine chooses the victims, and so counts accesses.
    pub(crate) fn has_cursor(self) -> bool {
        matches!(self, Self::ByUse | Self::ByUseAndAge)
    }

    /// Whether [`Mode::Independent`] stops at a write that needs another step of removal. That write and all later ones
    /// are then [unfinished](crate::outcome::Rejection::is_unfinished), and can be proposed again in their order.
    pub fn keeps_order(self) -> bool {
        match self {
            Self::Off | Self::ByUse => false,
            Self::ExpiredOnly | Self::ByUseAndAge | Self::ByProposer => true,
        }
    }
}

impl Once {
    /// Identifies the request that has the idempotency key `name` and consists of `writes`.
    pub fn new(name: &[u8], writes: &[Write]) -> Self {
        let content = postcard::to_stdvec(writes).expect("writes hold nothing that postcard refuses, and a Vec grows");
        Self { request: RequestId(xxh3_128(name).to_le_bytes()), fingerprint: xxh3_128(&content).to_le_bytes() }
    }
}
