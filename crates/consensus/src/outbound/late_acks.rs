//! Keeps a late acknowledgement from extending the leader's lease.
//!
//! A follower's promise begins when it receives an append, so the leader must count its lease from when it sent that
//! append. openraft 0.10.0-alpha.37 finds the append by the acknowledged log id, and takes the newest one that ends
//! there. An append that only announces a commit ends at the same log id as the append before it. A late answer to the
//! first would thus count for the second, which the follower may never receive, and the leader would answer reads after
//! another has been elected. openraft 0.10.2 takes the oldest append, and does not need this module.
//!
//! 1. Each append of a stream is recorded when openraft creates it. The answers come in the same order.
//! 2. An answer is withheld if an unanswered append ends at the same log id and is more than [`CREDIT_ERROR_MAX`]
//!    newer. No progress is lost: the answer to the newer append acknowledges the same entries.
//! 3. openraft creates no append while it processes an answer, since step 2 would miss that append.
//! 4. The leader trusts its lease for [`CREDIT_ERROR_MAX`] less than its followers promise.

use std::{
    collections::VecDeque,
    sync::Arc,
    task::{Poll, Waker, ready},
};

use futures_util::{Stream, StreamExt, stream};
use openraft::{Instant as _, raft::AppendEntriesRequest};
use parking_lot::Mutex;

use super::append_answers::AppendResults;
use crate::{
    clock::{Clock, Moment},
    read::lease_read::CREDIT_ERROR_MAX,
    types::{LogId, TypeConfig},
};

/// Filters the answers of one stream of appends. Clones share its state.
#[derive(Clone, Default)]
pub(super) struct LateAcks(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The last log id of each unanswered append, and when it was created; the oldest first.
    unanswered: VecDeque<(Option<LogId>, Moment)>,
    is_processing_answer: bool,
    /// The task that waits for the next append while an answer is processed.
    sender: Option<Waker>,
}

/// Pauses the appends until it is dropped.
struct Processing(LateAcks);

impl Drop for Processing {
    fn drop(&mut self) {
        let sender = {
            let mut state = self.0.0.lock();
            state.is_processing_answer = false;
            state.sender.take()
        };
        if let Some(sender) = sender {
            sender.wake();
        }
    }
}

impl LateAcks {
    /// Records openraft's appends, and passes them on.
    pub(super) fn record<S>(self, mut appends: S) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
    {
        stream::poll_fn(move |context| {
            // The lock is held while openraft creates the append, so that no answer is judged without it.
            let mut state = self.0.lock();
            if state.is_processing_answer {
                state.sender = Some(context.waker().clone());
                return Poll::Pending;
            }
            let append = ready!(appends.poll_next_unpin(context));
            if let Some(append) = &append {
                let last = append.entries.last().map(|entry| entry.log_id).or(append.prev_log_id);
                state.unanswered.push_back((last, Moment::now()));
            }
            Poll::Ready(append)
        })
    }

    /// Passes the answers on to openraft, except the acknowledgements that it would credit to a much newer append.
    pub(super) fn filter(self, answers: AppendResults, clock: Arc<Clock>) -> AppendResults {
        stream::unfold((answers, self, clock, None), |(mut answers, acks, clock, previous)| async move {
            // openraft asks for an answer when it has processed the previous one.
            drop::<Option<Processing>>(previous);
            loop {
                let answer = answers.next().await?;
                let is_late = {
                    let mut state = acks.0.lock();
                    let is_late = state.pop_is_late(&clock) && matches!(answer, Ok(Ok(_)));
                    state.is_processing_answer = !is_late;
                    is_late
                };
                if !is_late {
                    let processing = Processing(acks.clone());
                    return Some((answer, (answers, acks, clock, Some(processing))));
                }
            }
        })
        .boxed()
    }
}

impl State {
    /// Removes the oldest append, and returns whether a much newer one ends at the same log id.
    fn pop_is_late(&mut self, clock: &Clock) -> bool {
        let Some((last, created)) = self.unanswered.pop_front() else { return false };
        let newest = self.unanswered.iter().take_while(|(other, _)| *other == last).last();
        // Ages count a suspension of the machine between the two appends. The instants alone would not.
        newest.is_some_and(|(_, newest)| clock.age_of(*newest) + CREDIT_ERROR_MAX < clock.age_of(created))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt as _;
    use openraft::{EntryPayload, vote::leader_id_std::LeaderId};
    use state::ids::Position;

    use super::*;
    use crate::{
        env::System,
        types::{Entry, MemberId, Vote, log_id},
    };

    fn at(index: u64) -> LogId {
        log_id(Position { term: 1, index })
    }

    /// An append of the entries after `previous`, up to `last`.
    fn append(previous: u64, last: u64) -> AppendEntriesRequest<TypeConfig> {
        let entry = |index| Entry { log_id: at(index), payload: EntryPayload::Blank };
        AppendEntriesRequest {
            vote: Vote { leader_id: LeaderId { term: 1, voted_for: MemberId::from(1) }, committed: true },
            prev_log_id: Some(at(previous)),
            entries: (previous + 1..=last).map(entry).collect(),
            leader_commit: None,
        }
    }

    fn filtered(acks: LateAcks, acknowledged: Vec<u64>) -> AppendResults {
        let answers = stream::iter(acknowledged).map(|index| Ok(Ok(Some(at(index)))));
        acks.filter(answers.boxed(), Arc::new(Clock::new(Arc::new(System::new()))))
    }

    #[tokio::test(start_paused = true)]
    async fn an_acknowledgement_is_withheld_while_a_much_newer_append_ends_at_the_same_entry() {
        let (soon, late) = (CREDIT_ERROR_MAX / 2, CREDIT_ERROR_MAX * 2);
        for (later_appends, is_passed_on) in [
            (vec![], true),
            (vec![(soon, append(5, 5))], true),
            (vec![(late, append(5, 6))], true),
            (vec![(late, append(5, 5))], false),
            (vec![(soon, append(5, 5)), (late, append(5, 5))], false),
            (vec![(late, append(5, 5)), (soon, append(5, 6))], false),
        ] {
            let acks = LateAcks::default();
            let first = (Duration::ZERO, append(4, 5));
            for (pause, append) in std::iter::once(first).chain(later_appends.clone()) {
                tokio::time::advance(pause).await;
                acks.clone().record(stream::iter([append])).next().await.unwrap();
            }
            assert_eq!(filtered(acks, vec![5]).next().await.is_some(), is_passed_on, "{later_appends:?}");
        }
    }

    #[tokio::test]
    async fn no_append_is_created_while_an_answer_is_processed() {
        let acks = LateAcks::default();
        let mut appends = acks.clone().record(stream::iter([append(4, 5), append(5, 5), append(5, 6)]));
        let mut answers = filtered(acks, vec![5, 5]);
        appends.next().await.unwrap();
        assert!(answers.next().await.is_some());
        assert!(appends.next().now_or_never().is_none());

        let sender = tokio::spawn(appends.count());
        tokio::task::yield_now().await;
        assert!(!sender.is_finished());
        drop(answers);
        assert_eq!(sender.await.unwrap(), 2);
    }
}
