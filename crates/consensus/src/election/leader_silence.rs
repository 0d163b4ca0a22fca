//! Silences a leader that has lost its quorum.
//!
//! A leader that can send but not receive keeps its followers from electing another leader, because every append resets
//! their election timers. So once its lease has expired, it alternates between silence and sending, each for one
//! [`turn`]. A silent turn is long enough for a follower to time out and win an election. During a sending turn the
//! leader discovers whether its quorum is back.
//!
//! openraft applies this rule to heartbeats (`quorum_loss_probe_interval`), but not to entries. It resends
//! unacknowledged entries whenever their stream times out, about once a second, even during a silent turn.
//! [`SendTurns`] applies the same schedule to streams and snapshots.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, timeout};

use crate::transport::contact::Contact;

/// Returns the length of one silent or sending turn of a leader without a quorum.
///
/// A lease is twice the minimum election timeout. A follower that last heard the leader at the end of its lease waits
/// one lease for its promise to expire, and up to another before it requests votes. The remaining time covers the
/// election and one retry.
pub(crate) const fn turn(election_timeout: Duration) -> Duration {
    Duration::from_millis(election_timeout.as_millis() as u64 * 6)
}

/// The schedule of a leader's silent turns.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderSilence {
    lease: Duration,
    turn: Duration,
}

impl LeaderSilence {
    /// Derives the schedule from the minimum election timeout.
    pub(crate) const fn new(election_timeout: Duration) -> Self {
        Self { lease: Duration::from_millis(election_timeout.as_millis() as u64 * 2), turn: turn(election_timeout) }
    }

    /// Returns how much longer a leader must stay silent if its last quorum was `quorum_age` ago, or `None` if it may
    /// send.
    fn remaining(self, quorum_age: Duration) -> Option<Duration> {
        let over = quorum_age.checked_sub(self.lease)?.as_nanos();
        let turn = self.turn.as_nanos();
        let within = (over % turn) as u64;
        (over / turn).is_multiple_of(2).then(|| self.turn - Duration::from_nanos(within))
    }
}

/// Delays a leader's messages on one link during its silent turns.
#[derive(Clone)]
pub(crate) struct SendTurns {
    contact: Arc<Contact>,
    silence: LeaderSilence,
    /// When the link was created. A leader that never had a quorum counts its turns from here.
    since: Instant,
}

impl SendTurns {
    /// Creates the schedule for a new link.
    pub(crate) fn new(contact: Arc<Contact>, silence: LeaderSilence) -> Self {
        Self { contact, silence, since: Instant::now() }
    }

    /// Returns when the leader may send.
    pub(crate) async fn await_turn(&self) {
        let mut changes = self.contact.changes();
        loop {
            let quorum_age = self.contact.own_quorum_age().unwrap_or_else(|| self.since.elapsed());
            let Some(remaining) = self.silence.remaining(quorum_age) else { return };
            // Regaining a quorum ends the silence early.
            drop(timeout(remaining, changes.changed()).await);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_silent_behind_its_lease_and_speaks_every_second_turn() {
        let silence = LeaderSilence::new(Duration::from_millis(100));
        let remaining = |ms| silence.remaining(Duration::from_millis(ms)).map(|left| left.as_millis());
        assert_eq!(remaining(0), None);
        assert_eq!(remaining(199), None);
        assert_eq!(remaining(200), Some(600));
        assert_eq!(remaining(799), Some(1));
        assert_eq!(remaining(800), None);
        assert_eq!(remaining(1_399), None);
        assert_eq!(remaining(1_400), Some(600));
        assert_eq!(remaining(1_999), Some(1));
        assert_eq!(remaining(2_000), None);
    }
}
