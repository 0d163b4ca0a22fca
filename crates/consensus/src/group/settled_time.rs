//! Makes the present time durable while the disks are full, so that reads can report a key as expired.
//!
//! A key may count as expired only at a time before which no later entry is stamped. A log entry usually proves that. Without disk space
//! the voters' time files do, which are overwritten in place. Such a time is *settled*:
//!
//! 1. The leader reads its time, and waits until all entries that it has stamped before are applied. An appointment for an earlier
//!    moment counts as missed.
//! 2. A quorum measures the leader's time again, and saves it.
//! 3. The leader confirms that it still leads in the same term. So each later leader polls its quorum after those saves, and starts no earlier
//!    (`group_time/reading.rs`).

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream::FuturesUnordered};
use storage::Engine;
use timing::REQUEST_TIME_MAX;
use tokio::time::{Instant, timeout_at};

use super::Group;
use crate::{
    Error,
    group_time::ANSWER_WAIT_MAX,
    transport::message::{Answer, Question},
    types::{MemberId, Membership, is_quorum},
};

impl<E: Engine> Group<E> {
    /// Settles the present time, and returns it. It holds for each linearizable read that begins afterwards.
    ///
    /// # Errors
    /// [`Error::DiskFull`] if an entry waits for disk space, or no quorum can save the time. Otherwise as [`Group::read`].
    pub async fn settle_time(&self, deadline: Instant) -> Result<u64, Error> {
        let Some((leader, peer)) = self.other_leader() else { return self.settle_time_here(deadline).await };
        let wait_max = deadline.saturating_duration_since(Instant::now());
        match self.inner.peers.ask(leader, &peer, &Question::SettleTime, wait_max).await {
            Ok(Answer::SettledTime(settled)) => settled,
            Ok(_) | Err(_) => Err(Error::NoLeader),
        }
    }

    pub(crate) async fn settle_time_for_follower(&self) -> Result<u64, Error> {
        self.settle_time_here(Instant::now() + REQUEST_TIME_MAX).await
    }

    async fn settle_time_here(&self, deadline: Instant) -> Result<u64, Error> {
        let term = self.confirm_leadership(deadline).await.ok_or(Error::NoLeader)?.term;
        let (time_ms, membership) = (self.time().seal(), self.contact().membership().ok_or(Error::NoLeader)?);
        let is_saved = self.proposals().drain(deadline.saturating_duration_since(Instant::now())).await
            && timeout_at(deadline, self.save_on_quorum(&membership, term, time_ms)).await == Ok(true);
        if !is_saved {
            return Err(Error::DiskFull);
        }
        let is_unchanged = self.confirm_leadership(deadline).await.is_some_and(|confirmed| confirmed.term == term)
            && self.contact().membership() == Some(membership);
        if is_unchanged { Ok(time_ms) } else { Err(Error::NoLeader) }
    }

    async fn save_on_quorum(&self, membership: &Membership, term: u64, time_ms: u64) -> bool {
        let save = async |id: MemberId| {
            let reading = if id == self.member() {
                self.time().save_from(time_ms).await
            } else {
                match self
                    .inner
                    .peers
                    .ask(id, membership.get_node(&id)?, &Question::SaveTime(time_ms), ANSWER_WAIT_MAX)
                    .await
                {
                    Ok(Answer::Time(reading)) => reading,
                    Ok(_) | Err(_) => None,
                }
            };
            (reading?.term == term).then_some(id)
        };
        let (mut saves, mut savers) = (FuturesUnordered::new(), BTreeSet::new());
        membership.voter_ids().for_each(|id| saves.push(save(id)));
        while !is_quorum(membership, &savers) {
            let Some(saver) = saves.next().await else { return false };
            savers.extend(saver);
        }
        true
    }
}
