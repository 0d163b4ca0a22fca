//! The invariants of every run, under any faults. The submodules check contents, leaders, quotas, states and views. The
//! world and the clients check the rest.

use std::fmt;

pub(crate) mod contents;
pub(crate) mod leaders;
pub(crate) mod quotas;
pub(crate) mod states;
pub(crate) mod views;

/// A broken invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Which invariant.
    pub invariant: Invariant,
    /// The observation that breaks it.
    pub detail: String,
}

/// A property that every run must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Invariant {
    /// Each key of each store behaves as one register. So an acknowledged write stays until the next one, no write is
    /// applied twice, and a deleted key never reappears. An older Cache generation answers no request that was sent
    /// after a newer one had answered.
    Linearizable,
    /// A term has one leader.
    OneLeader,
    /// Members that have applied the same entries have the same state.
    EqualStates,
    /// A view shows the same rows for as long as it is held.
    StableViews,
    /// No accepted write raises usage above the quota that it was admitted under.
    Quota,
    /// All nodes return the same data, usage matches a recount, and a listing has exactly the keys that exist.
    Contents,
    /// Each acknowledged element of a list is still there, was delivered once, or is explained by a pop of unknown
    /// outcome. The usage of collections matches a recount.
    Collections,
    /// No response reveals another tenant's keys or a deleted tenant's keys, or shows usage above a quota.
    Answers,
    /// Each watcher gets each committed change of its keys once and in order, or a reset. Each subscriber gets a
    /// publisher's messages in order and without a gap. [`insidb_oracle::streams`] has the details.
    Streams,
    /// Each added entry is in its Redis stream once, and ids only rise. Each entry of a consumer group is undelivered,
    /// pending or acknowledged. [`insidb_oracle::jobs`] has the details.
    Jobs,
    /// The ranks, counts and ranges of a sorted set agree with the scores of its members.
    Ranks,
    /// Each moment of the window can be restored, and yields what the tenant had then. A revoked key stays revoked. The archive has
    /// no hole, and replays to the cluster's states.
    History,
    /// After the faults, the cluster serves again within a bound.
    ServesAgain,
    /// After any fill and any fault, deleting everything lets writes in again, unaided. Each ledger has all files of its volume.
    Volume,
    /// During a lasting fault, a majority that can talk serves both stores and keeps the Cache. No client waits in
    /// silence, and the status names the nodes that do not serve.
    Live,
    /// A copy of a running node's directory that is started elsewhere serves no client, and reports that it is a copy
    /// when it exits.
    CopiesStayOut,
    /// A removed learner exits at every start, and does not become a member again.
    RemovedStayOut,
    /// No thread panics, and a node exits by itself only if it was removed, its disk has failed or is corrupt, or its
    /// first start found no disk space.
    NoPanic,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.invariant, self.detail)
    }
}

impl std::error::Error for Violation {}

/// Returns a violation of `invariant` if `is` is false.
pub(crate) fn holds(is: bool, invariant: Invariant, detail: impl FnOnce() -> String) -> Result<(), Violation> {
    if is { Ok(()) } else { Err(Violation { invariant, detail: detail() }) }
}
