//! Sends a leader's heartbeats at a fixed interval.
//!
//! openraft sends a member its next heartbeat only after the last one was answered or timed out, and uses one setting
//! for both the interval and the timeout. With 50 ms for both, a longer round trip or a pause of the machine would cost
//! an idle leader its quorum, because late responses are ignored. So openraft is given the longest safe timeout, and
//! this module triggers heartbeats at the shorter interval.
//!
//! 1. The timeout stays below the minimum election timeout. A lost heartbeat delays the next one by that timeout. The
//!    followers still receive the next one before they start an election, because they wait for a whole lease (twice
//!    the election timeout) plus an election timeout.
//! 2. A heartbeat that becomes due while one is in flight replaces any that is queued. So a slow connection carries one
//!    heartbeat per round trip, sent at most one interval late. The leader's lease counts from the time of sending.

use std::time::Duration;

use openraft::Raft;
use storage::Engine;
use tokio::time::MissedTickBehavior;

use crate::{apply::state_machine::Machine, types::TypeConfig};

/// Returns the timeout for a heartbeat's response when one is due every `pace`: the longest that openraft allows, minus
/// a margin for its clock's granularity.
pub(crate) fn answer_wait_max(pace: Duration, election_timeout: Duration) -> Duration {
    election_timeout.saturating_sub(pace / 2).max(pace)
}

/// Makes the member send heartbeats whenever it leads. Ends when the group has stopped.
pub(crate) async fn keep_pace<E: Engine>(raft: Raft<TypeConfig, Machine<E>>, pace: Duration) {
    let mut due = tokio::time::interval(pace);
    // After a pause of the machine, send one heartbeat instead of all the missed ones.
    due.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        due.tick().await;
        if raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}
