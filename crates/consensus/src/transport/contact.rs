//! Tracks what a member learns about the others: whether the leader has a quorum, and whether a log
//! has lost entries.
//!
//! A leader includes the age of its last quorum in each append, and a follower adds the time since that append arrived.
//! This lets the members of the cache group distinguish a working leader from one that can send but has no quorum
//! (`ARCHITECTURE.md`, "The volatile group", rule 6).

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use openraft::{
    Instant as _, RaftMetrics, ServerState, async_runtime::watch::WatchReceiver as _,
    type_config::alias::WatchReceiverOf,
};
use parking_lot::Mutex;
use timing::QUORUM_AGE_MAX;

use crate::{
    clock::{Clock, Moment},
    types::{LogId, MemberId, Membership, TypeConfig},
};

pub(crate) type Metrics = WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>;

/// The leader's last append.
#[derive(Clone, Copy, Debug)]
struct Heard {
    at: Moment,
    /// A lower bound on the age of the leader's last quorum at `at`, or `None` if it never had one.
    quorum_age: Option<Duration>,
}

/// What the leader's responses to this member's read index requests have shown.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    /// When a response last found this member up to date, or advancing.
    at: Option<Moment>,
    /// The entry that this member had applied at the last response.
    applied: Option<LogId>,
}

/// One member's knowledge of the others.
pub(crate) struct Contact {
    clock: Arc<Clock>,
    /// Set once the group is running. The network needs this struct earlier.
    metrics: OnceLock<Metrics>,
    heard: Mutex<Option<Heard>>,
    progress: Mutex<Progress>,
    /// This member's last quorum as the leader.
    led: Mutex<Option<Moment>>,
    /// When this member has last seen that the leader lacked a quorum.
    lacked_quorum: Mutex<Option<Moment>>,
    /// The members whose log has lost acknowledged entries, and when that was last seen.
    reverted: Mutex<BTreeMap<MemberId, Moment>>,
}

impl Contact {
    /// Creates the tracker for a group that has not started yet.
    pub(crate) fn new(clock: Arc<Clock>) -> Self {
        Self {
            clock,
            metrics: OnceLock::new(),
            heard: Mutex::default(),
            progress: Mutex::default(),
            led: Mutex::default(),
            lacked_quorum: Mutex::default(),
            reverted: Mutex::default(),
        }
    }

    /// Attaches the metrics of the running group.
    pub(crate) fn follow(&self, metrics: Metrics) {
        // `set` cannot fail, because a group starts only once.
        let _ = self.metrics.set(metrics);
    }

    /// Records an append from the leader. A new leader has had no quorum yet, in which case the last known quorum is
    /// kept and continues to age.
    pub(crate) fn heard(&self, quorum_age_ms: Option<u64>) {
        let mut heard = self.heard.lock();
        let known = heard.and_then(|before| before.quorum_age.map(|age| age + self.clock.age_of(before.at)));
        known.into_iter().for_each(|age| self.note_quorum_age(age));
        let quorum_age = quorum_age_ms.map(Duration::from_millis).or(known);
        *heard = Some(Heard { at: Moment::now(), quorum_age });
    }

    /// Returns how long ago this member last heard from the leader, or `None` if it never did. On the leader this is
    /// the age of its last quorum, because it may have been deposed without knowing it.
    pub(crate) fn staleness(&self) -> Option<Duration> {
        let as_leader = if self.leads() { self.own_quorum_age() } else { None };
        as_leader.or_else(|| self.heard.lock().map(|heard| self.clock.age_of(heard.at)))
    }

    /// Records the leader's response to a read index request.
    pub(crate) fn answered(&self, read_index: Option<LogId>) {
        let applied = self.metrics.get().and_then(|metrics| metrics.borrow_watched().last_applied);
        let mut progress = self.progress.lock();
        if applied >= read_index || applied > progress.applied {
            progress.at = Some(Moment::now());
        }
        progress.applied = applied;
    }

    /// See [`Group::touch_age`](crate::Group::touch_age).
    pub(crate) fn touch_age(&self) -> Option<Duration> {
        let as_leader = if self.leads() { self.own_quorum_age() } else { None };
        as_leader.or_else(|| {
            let progress_at = self.progress.lock().at;
            let as_follower = progress_at.and_then(|at| Some(self.staleness()?.max(self.clock.age_of(at))));
            // A leader that has just handed over has not asked its successor yet.
            let led = *self.led.lock();
            as_follower.into_iter().chain(led.map(|at| self.clock.age_of(at))).min()
        })
    }

    /// How long ago the leader last had a quorum, as far as this member knows. None when it never heard.
    pub(crate) fn quorum_age(&self) -> Option<Duration> {
        let as_leader = if self.leads() { self.own_quorum_age() } else { None };
        as_leader.or_else(|| {
            let heard = (*self.heard.lock())?;
            heard.quorum_age.map(|age| age + self.clock.age_of(heard.at))
        })
    }

    /// How long ago the group was last without a leader that has a quorum. That is zero while it is.
    pub(crate) fn outage_age(&self) -> Option<Duration> {
        match self.quorum_age() {
            Some(age) if age < QUORUM_AGE_MAX => self.lacked_quorum.lock().map(|at| self.clock.age_of(at)),
            Some(_) | None => Some(Duration::ZERO),
        }
    }

    /// Returns the quorum age that this leader includes in an append.
    pub(crate) fn quorum_age_ms(&self) -> Option<u64> {
        self.own_quorum_age().map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX))
    }

    /// Returns the current membership, once the group is running.
    pub(crate) fn membership(&self) -> Option<Membership> {
        Some(self.metrics.get()?.borrow_watched().membership_config.membership().clone())
    }

    /// Returns how long ago this leader sent the last message that a member has acknowledged.
    pub(crate) fn ack_age(&self, id: MemberId) -> Option<Duration> {
        let metrics = self.metrics.get()?.borrow_watched();
        Some(metrics.heartbeat.as_ref()?.get(&id)?.as_ref()?.elapsed())
    }

    /// Handles a member's report that it lacks the entry `conflict`. Returns true if the member had acknowledged that
    /// entry to this leader, which means that its log has regressed. openraft assumes that this never happens.
    pub(crate) fn has_regressed(&self, id: MemberId, conflict: LogId) -> bool {
        let matched = self.matched(id);
        let has_regressed = matched.is_some_and(|matched| matched.index >= conflict.index);
        if has_regressed && self.reverted.lock().insert(id, Moment::now()).is_none() {
            tracing::error!(member = %id, acknowledged = matched.map(|log_id| log_id.index), missing = conflict.index,
                "a member's log has lost what it had acknowledged: an old copy of its directory, or a disk that lost writes");
        }
        has_regressed
    }

    /// Records that a member has the entry `log_id`. Its log no longer counts as regressed if it had acknowledged no
    /// later entry.
    pub(crate) fn has_it(&self, id: MemberId, log_id: LogId) {
        let mut reverted = self.reverted.lock();
        if reverted.contains_key(&id) && self.matched(id).is_some_and(|matched| matched.index <= log_id.index) {
            reverted.remove(&id);
        }
    }

    fn matched(&self, id: MemberId) -> Option<LogId> {
        let metrics = self.metrics.get()?.borrow_watched();
        metrics.replication.as_ref()?.get(&id).copied().flatten()
    }

    /// Returns how long ago a member's log was last seen to have regressed.
    pub(crate) fn log_regression_age(&self, id: MemberId) -> Option<Duration> {
        self.reverted.lock().get(&id).map(|at| self.clock.age_of(*at))
    }

    fn leads(&self) -> bool {
        self.metrics.get().is_some_and(|metrics| metrics.borrow_watched().state == ServerState::Leader)
    }

    /// How long ago this member, as the leader, last had a quorum.
    fn own_quorum_age(&self) -> Option<Duration> {
        let metrics = self.metrics.get()?.borrow_watched();
        if is_alone(&metrics) {
            return Some(Duration::ZERO);
        }
        let acked = *metrics.last_quorum_acked?;
        *self.led.lock() = Some(acked);
        Some(self.clock.age_of(acked)).inspect(|age| self.note_quorum_age(*age))
    }

    fn note_quorum_age(&self, age: Duration) {
        if age >= QUORUM_AGE_MAX {
            *self.lacked_quorum.lock() = Some(Moment::now());
        }
    }
}

/// Whether this member is the only voter, in both sets of a joint configuration.
pub(crate) fn is_alone(metrics: &RaftMetrics<TypeConfig>) -> bool {
    let voters = metrics.membership_config.membership().get_joint_config();
    !voters.is_empty() && voters.iter().all(|voters| voters.len() == 1 && voters.contains(&metrics.id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::System;

    #[test]
    fn a_leader_that_has_just_begun_leaves_what_was_known_of_the_group() {
        let contact = Contact::new(Arc::new(Clock::new(Arc::new(System::new()))));
        assert_eq!(contact.quorum_age(), None);
        contact.heard(None);
        assert_eq!(contact.quorum_age(), None, "it never had one, as far as is known");
        contact.heard(Some(40));
        contact.heard(None);
        let age = contact.quorum_age().unwrap();
        assert!(age >= Duration::from_millis(40) && age < Duration::from_secs(10), "{age:?}");
        contact.heard(Some(0));
        assert!(contact.quorum_age().unwrap() < age);
    }
}
