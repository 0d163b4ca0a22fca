//! The task that maintains one member's time. It measures and saves the time, and starts a term's time when the member
//! becomes the leader.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use openraft::{Raft, RaftMetrics, async_runtime::watch::WatchReceiver as _};
use storage::Engine;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::{
    apply::state_machine::Machine,
    env::{self, Env},
    group_time::{
        ANSWER_WAIT_MAX, GroupTime, TimeFile,
        file::Record,
        reading::{self, Reading, Source},
    },
    leadership::Leadership,
    read::follower::FollowerReads,
    scheduler::Scheduler,
    transport::{
        message::{Answer, Question},
        peer_client::PeerClient,
    },
    types::{MemberId, Peer, TypeConfig, is_quorum},
};

/// How often a follower measures the time.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before a failed measurement or a poll of the voters is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// How long a new leader waits for unresponsive voters before it trusts a wall clock. They may have a better reading.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The time is saved when the log's newest timestamp is so far past the record. `reading::best` discounts that distance for clock drift.
const SAVE_INTERVAL_MS: u64 = 10_000;
/// How often the time is saved while nothing is logged.
const IDLE_SAVE_INTERVAL_MS: u64 = 60_000;
/// The time is also saved when the wall clock is stepped by this much.
const CLOCK_STEP_MS: u64 = 100;

/// The state of the timekeeping task.
pub(crate) struct Keeper<E: Engine> {
    pub(crate) raft: Raft<TypeConfig, Machine<E>>,
    pub(crate) peers: PeerClient,
    pub(crate) reads: FollowerReads,
    pub(crate) time: Arc<GroupTime>,
    pub(crate) env: Arc<dyn Env>,
    pub(crate) file: Option<TimeFile>,
}

/// The readings of a quorum of voters, advanced to the present.
struct Poll {
    readings: Vec<Reading>,
    /// Whether every voter has answered.
    is_complete: bool,
}

/// The last attempt to save the time.
struct Saved {
    record: Record,
    has_failed: bool,
}

impl<E: Engine> Keeper<E> {
    /// Runs until the group stops.
    pub(crate) async fn run(self, scheduler: Scheduler, mut leadership: Leadership) {
        let (mut saved, mut is_wanted) = (None, false);
        loop {
            let (term, leader) = leadership.current();
            let leads = leader == Some(*self.raft.node_id());
            let is_elected = leads && self.time.leading_term() < term;
            if is_elected {
                self.while_leading(&leadership, term, self.start_term(term)).await;
            } else if leader.is_some() && !leads {
                self.measure(term).await;
            }
            self.save(&mut saved, is_wanted).await;
            if is_elected {
                self.while_leading(&leadership, term, self.poll_voters(term, |_| true)).await;
                self.time.note_announced(term);
            }
            let is_behind = leader.is_some() && !self.time.has_measured(term);
            let next = if is_behind { Instant::now() + RETRY_PAUSE } else { scheduler.next_tick(MEASURE_INTERVAL) };
            is_wanted = tokio::select! {
                biased;
                goes_on = timeout_at(next, leadership.changed()) => if goes_on == Ok(false) { return } else { false },
                () = self.time.wanted.notified() => true,
            };
        }
    }

    /// Asks the leader for the time, as each linearizable read does.
    async fn measure(&self, term: u64) {
        let Ok(read) = self.reads.enqueue(None) else { return };
        // A new leader is waiting for this member's measurement, so return as soon as it arrives, without waiting to
        // apply the log.
        let is_awaited = !self.time.has_measured(term);
        tokio::select! {
            _ = timeout(ANSWER_WAIT_MAX, read) => {}
            () = self.time.await_measured(term), if is_awaited => {}
        }
    }

    /// Saves the time if that is due. A failure does not stop the member: the others save the time too.
    async fn save(&self, saved: &mut Option<Saved>, is_wanted: bool) {
        let Some(reading) = self.time.reading().filter(|reading| reading.source == Source::BootClock) else { return };
        let record = Record::new(reading, &*self.env);
        let is_due = saved.as_ref().is_none_or(|Saved { record: former, has_failed }| {
            is_wanted
                || *has_failed
                || former.term != record.term
                || former.time_ms + SAVE_INTERVAL_MS <= self.time.stamp().time_ms
                || former.time_ms + IDLE_SAVE_INTERVAL_MS <= record.time_ms
                || former.unix_offset_ms().abs_diff(record.unix_offset_ms()) >= CLOCK_STEP_MS
        });
        if let Some(file) = self.file.as_ref().filter(|_| is_due) {
            let own = file.clone();
            let written = env::blocking(&*self.env, move || own.save(&record)).await;
            if let Err(error) = &written
                && saved.as_ref().is_none_or(|saved| !saved.has_failed)
            {
                tracing::warn!(file = %file.path().display(), %error, "cannot save the time");
            }
            written.iter().for_each(|()| self.time.note_on_disk(reading));
            *saved = Some(Saved { record, has_failed: written.is_err() });
        }
        self.time.note_saved(record.term);
    }

    /// Runs `work` until it is done, or this member no longer leads in `term`.
    async fn while_leading(&self, leadership: &Leadership, term: u64, work: impl Future) {
        tokio::select! {
            _ = work => {}
            _ = leadership.until(|now| now != (term, Some(*self.raft.node_id()))) => {}
        }
    }

    /// Starts the time of this member's term from the readings of a quorum.
    async fn start_term(&self, term: u64) {
        // Apply all entries of earlier terms first, because they hold the last timestamp.
        let has_applied = |it: &RaftMetrics<TypeConfig>| it.last_applied.is_some_and(|id| id.leader_id.term >= term);
        if self.raft.wait(None).metrics(has_applied, "an entry of this term").await.is_err() {
            return;
        }
        let (env, last) = (&self.env, self.time.stamp());
        let silent_until = env.boottime() + SILENCE_MAX;
        let is_enough = |readings: &[Reading]| reading::suffice(readings, last) || env.boottime() >= silent_until;
        let readings = loop {
            match self.poll_voters(0, is_enough).await {
                Some(poll) if poll.is_complete || is_enough(&poll.readings) => break poll.readings,
                _ => sleep(RETRY_PAUSE).await,
            }
        };
        // Without a reading, a new group starts at the time of day, and an existing group continues from its last
        // timestamp.
        let otherwise_ms = if last.time_ms == 0 { env.unix_ms() } else { last.time_ms };
        self.time.lead(term, reading::best(&readings, last).map_or(otherwise_ms, |best| best.time_ms));
    }

    /// Asks each voter for its reading, which it sends once it has saved the time of `saved_term` or has timed out
    /// waiting for that. Returns early once a quorum has responded and `is_enough` accepts the readings. Returns `None`
    /// without a quorum.
    async fn poll_voters(&self, saved_term: u64, is_enough: impl Fn(&[Reading]) -> bool) -> Option<Poll> {
        let stored = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let (membership, own) = (stored.membership(), *self.raft.node_id());
        let others = membership.voter_ids().filter(|id| *id != own);
        let mut asked: FuturesUnordered<_> =
            others.filter_map(|id| Some(self.ask(id, membership.get_node(&id)?, saved_term))).collect();
        let (mut answered, mut arrived) = (BTreeSet::from([own]), Vec::new());
        loop {
            let has_quorum = is_quorum(membership, &answered);
            let now = self.env.boottime();
            let advance = |&(reading, at): &(Reading, Duration)| {
                let since_ms = u64::try_from(now.saturating_sub(at).as_millis()).unwrap_or(u64::MAX);
                Reading { time_ms: reading.time_ms.saturating_add(since_ms), ..reading }
            };
            let readings: Vec<Reading> = arrived.iter().map(advance).chain(self.time.reading()).collect();
            if asked.is_empty() || (has_quorum && is_enough(&readings)) {
                let is_complete = membership.voter_ids().all(|id| answered.contains(&id));
                return has_quorum.then_some(Poll { readings, is_complete });
            }
            if let Some((id, reading)) = asked.next().await.flatten() {
                answered.insert(id);
                arrived.extend(reading.map(|reading| (reading, self.env.boottime())));
            }
        }
    }

    /// Asks one voter for its reading. Returns `None` if no response arrives in time.
    async fn ask(&self, id: MemberId, peer: &Peer, saved_term: u64) -> Option<(MemberId, Option<Reading>)> {
        let asked_at = self.env.boottime();
        let answer = self.peers.ask(id, peer, &Question::Time { saved_term }, ANSWER_WAIT_MAX).await;
        let Ok(Answer::Time(reading)) = answer else { return None };
        // Discard a late response, because this process may have been paused after it arrived.
        (self.env.boottime().saturating_sub(asked_at) <= ANSWER_WAIT_MAX).then_some((id, reading))
    }
}
