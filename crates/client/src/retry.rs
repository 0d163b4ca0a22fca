//! The retry policy. It is deterministic except for the jitter.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use api::code::Code;

use crate::error::Error;
use crate::refusal::RateLimit;

/// The limits on retries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    /// The maximum number of attempts per call, or of rounds over all nodes, including the first ([`Policy::pause`]).
    pub(crate) tries_max: u32,
    /// The pause after the first round; it doubles with each.
    pub(crate) backoff: Duration,
    /// The longest pause. If the server asks for a longer one, the error is returned instead.
    pub(crate) wait_max: Duration,
}

impl Policy {
    /// How long to pause after attempt number `tried` (from 1) failed with `error`; `None` to give up.
    ///
    /// After a failure that concerns only one node, the next node is tried without a pause. Trying each node once is a
    /// round, and there are `tries_max` rounds. Any other failure pauses after every attempt, and ends after
    /// `tries_max` attempts or one for each node. Rate limit errors and slow-body timeouts are safe to retry, but that
    /// is left to the caller.
    pub(crate) fn pause(&self, tried: u32, nodes: usize, error: &Error) -> Option<Duration> {
        let nodes = u32::try_from(nodes).unwrap_or(u32::MAX).max(1);
        let is_callers =
            error.refusal().is_some_and(|refusal| refusal.status == 429 || refusal.code == Some(Code::BodyTimeout));
        let is_nodes = is_one_nodes_trouble(error);
        let tries_max = if is_nodes { self.tries_max.saturating_mul(nodes) } else { self.tries_max.max(nodes) };
        if !error.is_retry_safe() || is_callers || tried >= tries_max {
            return None;
        }
        if is_nodes && !tried.is_multiple_of(nodes) {
            return Some(Duration::ZERO);
        }
        let backoff = jitter(self.doubled(tried.div_ceil(nodes)).min(self.wait_max));
        let asked = error.retry_after().unwrap_or_default();
        (asked <= self.wait_max).then(|| backoff.max(asked))
    }

    /// How long a stream pauses after `rounds` failed rounds over the nodes. A stream never gives up, so it pauses even
    /// with a `wait_max` of zero.
    pub(crate) fn reconnect_pause(&self, rounds: u32) -> Duration {
        jitter(self.doubled(rounds).min(self.wait_max).max(self.backoff))
    }

    /// The back-off after round number `round`, from 1.
    fn doubled(&self, round: u32) -> Duration {
        self.backoff.saturating_mul(1 << (round - 1).min(16))
    }
}

/// The settings for waiting and retrying when a call is rate limited.
#[derive(Clone)]
pub(crate) struct RateLimitWait {
    /// The maximum total wait of one call.
    pub(crate) total_max: Duration,
    /// A callback that is called before each pause.
    pub(crate) tell: Arc<dyn Fn(Duration) + Send + Sync>,
}

impl RateLimitWait {
    /// How long to pause after `error`, given that the call has already `waited`. `None` if waiting would not help or
    /// would take too long.
    pub(crate) fn pause(&self, waited: Duration, error: &Error) -> Option<Duration> {
        let refusal = error.refusal().filter(|refusal| refusal.status == 429)?;
        // `Retry-After` counts whole seconds. Wait at least one.
        let pause = refusal.retry_after?.max(Duration::from_secs(1));
        if refusal.rate_limit.is_some_and(RateLimit::refuses_all) || waited.saturating_add(pause) > self.total_max {
            return None;
        }
        (self.tell)(pause);
        Some(pause)
    }
}

/// Whether the error is specific to one node, so that another node can be tried immediately. The node may be
/// unreachable, cut off from the others (no leader or no lease), or out of disk space. Its `Retry-After` applies only
/// to itself.
fn is_one_nodes_trouble(error: &Error) -> bool {
    match error {
        Error::Unreachable { .. } => true,
        Error::Refused(_) => matches!(error.code(), Some(Code::NoLeader | Code::NoQuorum | Code::DiskFull)),
        Error::Config(_)
        | Error::Interrupted { .. }
        | Error::OutcomeUnknown { .. }
        | Error::UnexpectedAnswer { .. } => false,
    }
}

/// A random time between half of `pause` and all of it, so that clients that failed together do not retry together.
fn jitter(pause: Duration) -> Duration {
    // A hasher's seed is the only source of randomness in std.
    let sample = RandomState::new().hash_one(0_u8) >> 32;
    pause.mul_f64(0.5 + sample as f64 / f64::from(u32::MAX) / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: Policy =
        Policy { tries_max: 4, backoff: Duration::from_millis(100), wait_max: Duration::from_millis(300) };

    fn unreachable() -> Error {
        Error::Unreachable { node: String::new(), reason: String::new() }
    }

    fn interrupted() -> Error {
        Error::Interrupted { node: String::new(), reason: String::new() }
    }

    #[test]
    fn pauses_double_up_to_their_bound_and_end() {
        for (tried, longest_ms) in [(1, 100), (2, 200), (3, 300)] {
            let pause = POLICY.pause(tried, 1, &interrupted()).expect("tries are left");
            let longest = Duration::from_millis(longest_ms);
            assert!(longest / 2 <= pause && pause <= longest, "{tried}: {pause:?}");
        }
        assert_eq!(POLICY.pause(4, 1, &interrupted()), None);
    }

    #[test]
    fn every_node_is_tried_before_the_first_pause_and_rounds_end() {
        for tried in (1..20).filter(|tried| tried % 5 != 0) {
            assert_eq!(POLICY.pause(tried, 5, &unreachable()), Some(Duration::ZERO), "{tried}");
        }
        for (tried, longest_ms) in [(5, 100), (10, 200), (15, 300)] {
            let pause = POLICY.pause(tried, 5, &unreachable()).expect("rounds are left");
            assert!(pause >= Duration::from_millis(longest_ms / 2), "{tried}: {pause:?}");
        }
        assert_eq!(POLICY.pause(20, 5, &unreachable()), None);
        // A failure that may take the whole timeout gets fewer tries.
        assert_eq!(POLICY.pause(5, 5, &interrupted()), None);
    }

    #[test]
    fn a_stream_pauses_longer_after_each_round_up_to_the_bound() {
        for (rounds, longest_ms) in [(1, 100), (2, 200), (3, 300), (u32::MAX, 300)] {
            let (pause, longest) = (POLICY.reconnect_pause(rounds), Duration::from_millis(longest_ms));
            assert!(longest / 2 <= pause && pause <= longest, "{rounds}: {pause:?}");
        }
        assert!(!Policy { wait_max: Duration::ZERO, ..POLICY }.reconnect_pause(1).is_zero());
    }

    #[test]
    fn what_may_have_been_done_is_not_tried_again() {
        let unknown = Error::OutcomeUnknown { node: String::new(), reason: String::new(), refusal: None };
        assert_eq!(POLICY.pause(1, 3, &unknown), None);
    }
}
