//! Lengthens the wait before a campaign after repeated elections.
//!
//! On machines that lack processor time, an election can take longer than the election timeout, and each campaign then ends the
//! one before it. The timeout itself must stay, because leases derive from it. Not to campaign is always safe.

use std::time::Duration;

use tokio::time::Instant;

/// This many terms in a row cause no wait. A failover with a split vote takes two.
const FREE_TERMS: u32 = 3;
/// The wait doubles with each further term, up to eight election timeouts.
const DOUBLINGS_MAX: u32 = 3;
/// A term that lasts this many election timeouts ends the row.
const STABLE_TIMEOUTS: u32 = 16;

/// Follows a member's terms.
pub(crate) struct Backoff {
    election_timeout: Duration,
    term: u64,
    began: Instant,
    terms_in_a_row: u32,
}

impl Backoff {
    pub(crate) fn new(election_timeout: Duration) -> Self {
        Self { election_timeout, term: 0, began: Instant::now(), terms_in_a_row: 0 }
    }

    /// Whether a member that is in `term` may campaign now.
    pub(crate) fn allows(&mut self, term: u64, now: Instant) -> bool {
        if term != self.term {
            let was_stable = now >= self.began + STABLE_TIMEOUTS * self.election_timeout;
            let terms_in_a_row = if was_stable { 1 } else { self.terms_in_a_row.saturating_add(1) };
            *self = Self { term, began: now, terms_in_a_row, ..*self };
        }
        let doublings = self.terms_in_a_row.saturating_sub(FREE_TERMS).min(DOUBLINGS_MAX);
        doublings == 0 || now >= self.began + self.election_timeout * (1 << doublings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_doubles_up_to_a_cap_and_ends_with_a_stable_term() {
        let timeout = Duration::from_secs(100);
        let (mut backoff, mut now) = (Backoff::new(timeout), Instant::now());
        for (term, expected) in (1..).zip([0, 0, 0, 2, 4, 8, 8]) {
            assert_eq!((0..).find(|waited| backoff.allows(term, now + timeout * *waited)), Some(expected));
            now += timeout * (expected + 1);
        }
        assert!(backoff.allows(8, now + STABLE_TIMEOUTS * timeout));
    }
}
