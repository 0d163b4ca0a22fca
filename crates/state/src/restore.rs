//! Takes one tenant back to an earlier state, as a job that any leader can finish.
//!
//! A scope's keys are stored under its own id or under that of its *twin*. One of the two is *live*, and the other is its *spare*.
//! Commands and readers name the scope, and `layout/twins.rs` finds the live id. So the past is copied into the spare while the
//! tenant is served, and one entry then swaps the two. Idempotency records, fences, API keys and limits belong to neither, and stay.
//!
//! | step | store | [`Stage`] afterwards | the tenant's clients see |
//! | --- | --- | --- | --- |
//! | [`Action::Begin`] | Value Store | `Waiting` | the present |
//! | [`Action::Claim`], by each leader anew | Value Store | `Reading` | the present |
//! | [`Work::Fill`], many times | Value Store | `Copying` | the present |
//! | [`Work::Commit`] | Value Store | `Switching`: it can no longer fail or be cancelled | the present |
//! | [`Action::EmptyCache`] | Cache | | an empty Cache, whose writes wait |
//! | [`Action::Switch`] | Value Store | `Switched` | the past |
//! | [`Action::OpenCache`] | Cache | | the past, and a Cache that takes writes |
//! | [`Action::Finish`], once the switch is archived | Value Store | `Done` | |
//!
//! The order of variants and fields here is the format of the log and of rows.

pub mod missing;

use serde::{Deserialize, Serialize};

use self::missing::{Merge, Request};
use crate::{
    history::{Moment, Point},
    ids::{ApiKeyId, ScopeId},
    limits::Limits,
    moves::Item,
};

/// The upper half of an attempt's number, since the release of feature level 9. See [`Job::is_stuck`].
const ATTEMPT_TAG: u64 = 0x4c76_6c39;

/// The number of a new attempt.
pub fn attempt_number(random: u64) -> u64 {
    ATTEMPT_TAG << 32 | random >> 32
}

/// A step of the job of one scope. A scope has one job at a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The scope that gets the past. For a dry run, the scope that is compared.
    pub scope: ScopeId,
    /// The [`Job::id`], or 0 for the steps that belong to none.
    pub job: u64,
    /// What to do.
    pub action: Action,
}

/// See the table in the [module's documentation](self).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Begins a job, unless one is unfinished. A repeat of the same order is accepted.
    Begin(Order),
    /// Begins an attempt with this [number](attempt_number), and discards the copy of the attempt before.
    Claim(u64),
    /// A step of the attempt with this number.
    Work(u64, Work),
    /// Gives the scope an empty Cache, and pauses its writes there.
    EmptyCache,
    /// Makes the spare live.
    Switch,
    /// Ends the pause. A generation of the Cache that has not seen [`Action::EmptyCache`] is emptied first.
    OpenCache,
    /// Ends a job that has switched.
    Finish,
    /// Ends a job that is not committed. The new tenant of a [`Kind::Copy`] is deleted.
    Cancel,
    /// Removes up to so many rows of a spare that is no longer needed, in either store.
    Discard(u32),
    /// Cancels a job that [is stuck](Job::is_stuck).
    GiveUp,
    /// As [`Action::Begin`], for the two kinds that concern [absent keys](crate::restore::missing).
    BeginMissing(Order, Box<Request>),
}

/// A step of one attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Work {
    /// Notes the percentage of the archive that is read.
    Read(u8),
    /// Notes the past that the archive has yielded.
    Found(Past),
    /// Stores the page with this number in the spare. A repeat is accepted.
    Fill(u64, Page),
    /// Checks that the spare is whole and fits the tenant, and decides the job.
    Commit(Fit),
    /// Ends a dry run.
    Compared(Difference),
    /// Ends the job as [`Action::Cancel`] does, for this reason.
    Fail(String),
    /// Before the first page: gives the past revisions above this one, which a fork may have issued.
    SkipRevisions(u64),
    /// Applies the step of [`Kind::Missing`] with this number, and notes the percentage that is done. The last one ends the job.
    Merge(u64, Box<Merge>, u8),
}

/// What an admin has asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// What happens with the past.
    pub kind: Kind,
    /// The tenant whose past is wanted.
    pub source: (ApiKeyId, ScopeId),
    /// The API key of the job's scope.
    pub key: ApiKeyId,
    /// The state that is wanted.
    pub at: Moment,
    /// Tells a repeat of the order from another one.
    pub nonce: u64,
}

/// What happens with a tenant's past.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// It is compared with the present.
    DryRun,
    /// It goes into a new tenant.
    Copy,
    /// It replaces the present.
    InPlace,
    /// Its keys that are absent now [come back](crate::restore::missing).
    Missing,
    /// Those keys are only counted.
    MissingDryRun,
}

impl Kind {
    /// Whether it changes nothing.
    pub fn is_dry_run(self) -> bool {
        matches!(self, Self::DryRun | Self::MissingDryRun)
    }

    /// Whether it concerns only absent keys.
    pub fn is_of_missing(self) -> bool {
        matches!(self, Self::Missing | Self::MissingDryRun)
    }
}

/// A scope's newest job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The scope.
    pub scope: ScopeId,
    /// The entry that began it.
    pub began: Point,
    /// What was asked for.
    pub order: Order,
    /// How far it has come.
    pub stage: Stage,
    /// How much of the stage is done.
    pub percent: u8,
    /// The past, once it is read.
    pub past: Option<Past>,
    /// The result of a dry run, or of [`Kind::Missing`].
    pub difference: Option<Difference>,
    /// The index of [`Action::Switch`].
    pub switched_at: Option<u64>,
    pub(crate) attempt: u64,
}

/// How far a job has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// No leader has begun it.
    Waiting,
    /// The archive is being read.
    Reading,
    /// The past is being copied into the spare, or compared.
    Copying,
    /// It is decided.
    Switching,
    /// The Value Store has the past.
    Switched,
    /// It has succeeded.
    Done,
    /// It has changed nothing, for this reason.
    Failed(String),
    /// It has changed nothing.
    Cancelled,
}

/// A tenant's state at the wanted moment, without the keys that have expired since.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Past {
    /// The last entry that it includes.
    pub point: Point,
    /// The number of keys.
    pub keys: u64,
    /// The bytes that they count against the quota.
    pub bytes: u64,
    /// The number of keys that are left out.
    pub expired_keys: u64,
}

/// Some keys and members of the past, with their deadlines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page(pub(crate) Vec<Item>);

/// How the past is made to fit the tenant that gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fit {
    /// The tenant keeps its limits. The proposer has checked its databases in this [epoch](crate::databases::Databases::epoch).
    Keep(u64),
    /// The new tenant takes the limits and the databases of the past.
    Adopt(Box<Limits>),
}

/// What a restore in place would change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// The keys that only the past has.
    pub returning: Keys,
    /// The keys whose content or deadline differs.
    pub changing: Keys,
    /// The keys that only the present has.
    pub going: Keys,
    /// Why that restore would be refused.
    pub obstacle: Option<String>,
}

/// A number of keys, and the first few.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    /// Their number.
    pub count: u64,
    /// The database and the start of the name of each of the first.
    pub first: Vec<(u8, Vec<u8>)>,
}

impl Job {
    /// Identifies the job within its scope. Jobs of several scopes share an id only if a leader of an earlier release has begun them.
    pub fn id(&self) -> u64 {
        self.began.index
    }

    /// Whether a leader of an earlier release has decided the job, and has not switched it. That release can leave a job so for good, and
    /// report it as done. A late switch would discard all writes since.
    pub fn is_stuck(&self) -> bool {
        self.stage == Stage::Switching && self.order.kind == Kind::InPlace && self.attempt >> 32 != ATTEMPT_TAG
    }

    /// Whether nothing is left to do.
    pub fn has_ended(&self) -> bool {
        matches!(self.stage, Stage::Done | Stage::Failed(_) | Stage::Cancelled)
    }

    /// Whether it can still fail or be cancelled.
    pub fn is_open(&self) -> bool {
        matches!(self.stage, Stage::Waiting | Stage::Reading | Stage::Copying)
    }
}

impl Step {
    /// As [`Command::weight_bytes`](crate::command::Command::weight_bytes).
    pub(crate) fn weight_bytes(&self) -> usize {
        postcard::experimental::serialized_size(self).expect("a step holds nothing that postcard refuses")
    }
}

impl std::fmt::Debug for Keys {
    /// Prints no key, because tenants' data must not reach a log.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keys").field("count", &self.count).finish_non_exhaustive()
    }
}
