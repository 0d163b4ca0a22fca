//! One scope's token bucket on one node.
//!
//! The bucket counts in *virtual time*, in which one token is worth `1 / limit` seconds. Virtual time passes at the
//! node's share of real time: with a share of one third, at a third of the clock's speed. The state is two words: the
//! slope of virtual time, which only a new share replaces, and the virtual time up to which tokens are spent. The time
//! from there to now is the bucket's content, capped at its size. Taking a token advances the spent time. So there is
//! no timer, a new limit applies from the next request, and a new share creates no tokens.
//!
//! This is the generic cell rate algorithm (ITU-T I.371) with a clock of variable speed.

use std::{
    num::NonZeroU64,
    sync::{
        Arc,
        atomic::{AtomicU8, AtomicU64, Ordering},
    },
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use state::ids::ScopeId;
use tokio::sync::mpsc::UnboundedSender;

use super::Share;

pub(super) const SECOND_NS: u64 = 1_000_000_000;
/// The origin of virtual time. It is far enough from 0 that subtractions cannot underflow.
const BEGIN_NS: u64 = 1 << 36;

/// The `Retry-After` for a limit of 0, in seconds. It is long because only a new limit can help the client.
const RETRY_AFTER_REFUSE_ALL_S: u64 = 60;
/// The longest `Retry-After` for any other limit, in seconds. By then the demand has earned the node a share.
const RETRY_AFTER_MAX_S: u64 = 3;

/// How long after the start of a shortage requests wait for a larger share, in nanoseconds.
const EXCHANGE_WAIT_MAX_NS: u64 = 300_000_000;

/// The share task does not track this bucket. The next request notifies the task.
const UNTRACKED: u8 = 0;
/// The bucket is tracked and has enough tokens.
const TRACKED: u8 = 1;
/// The bucket has run low since the last report.
const LOW: u8 = 2;
/// The last report said that the bucket was low. If it runs low again, that can wait for the next regular report.
const REPORTED_LOW: u8 = 3;

/// A request was refused because the bucket was empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limited {
    /// The limit that was in force: requests per second, and the burst.
    pub per_second: u64,
    /// When to try again: whole seconds, at least 1.
    pub retry_after_s: u64,
}

/// Why there is no token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// The scope has used its limit, or this node's share of it.
    Limited(Limited),
    /// This node has no share of the limit. Either its shares have expired, or a new leader has not assigned any yet.
    NoShare,
}

/// The state that all buckets of a node share.
#[derive(Debug)]
pub(super) struct Source {
    /// When the node's shares expire, in nanoseconds of the boot clock.
    pub(super) valid_until_ns: AtomicU64,
    /// Notifies the share task of a scope. `None` on a node without peers.
    pub(super) notifier: Option<UnboundedSender<ScopeId>>,
}

/// Maps real time to virtual time.
#[derive(Clone, Copy, Debug)]
struct Slope {
    share: Share,
    from_ns: u64,
    from_limit_ns: u64,
}

impl Slope {
    /// The virtual time at the real time `now_ns`.
    fn at(&self, now_ns: u64) -> u64 {
        self.from_limit_ns.saturating_add(self.share.of(now_ns.saturating_sub(self.from_ns)))
    }
}

/// A period in which requests found the bucket empty, less than a second apart.
#[derive(Clone, Copy, Debug)]
struct Shortage {
    began_ns: u64,
    last_ns: u64,
    /// The share at `last_ns`.
    share: Share,
}

/// A token bucket.
#[derive(Debug)]
pub struct Bucket {
    scope: ScopeId,
    source: Arc<Source>,
    slope: ArcSwap<Slope>,
    /// The virtual time up to which tokens have been spent.
    spent_until_ns: AtomicU64,
    /// The limit that the latest request passed in, or 0 before the first request.
    per_second: AtomicU64,
    /// The virtual time that overflowed before the first request. Until then the size of a token is unknown, so the
    /// bucket cannot reserve one.
    overflow_ns: AtomicU64,
    asked: AtomicU64,
    tracking: AtomicU8,
    shortage: Mutex<Option<Shortage>>,
}

/// The value of one token in virtual time. It is rounded up to a nanosecond, so the rate never exceeds the limit.
fn token_ns(per_second: NonZeroU64) -> u64 {
    SECOND_NS.div_ceil(per_second.get())
}

/// The bucket's capacity in virtual time: its share of the burst plus 0.9 of a token, and at least one token
/// (`rate_limit.rs` says why).
fn size_ns(share: Share, per_second: u64) -> u64 {
    match NonZeroU64::new(per_second) {
        None => share.of(SECOND_NS),
        Some(limit) => {
            let token_ns = token_ns(limit);
            let burst_ns = share.of(token_ns.saturating_mul(limit.get()));
            burst_ns.saturating_add(token_ns / 10 * 9).max(token_ns)
        }
    }
}

impl Bucket {
    /// A bucket with this share, full or empty.
    pub(super) fn new(scope: ScopeId, source: Arc<Source>, share: Share, is_full: bool) -> Self {
        let spent_until_ns = if is_full { 0 } else { BEGIN_NS };
        Self {
            scope,
            source,
            slope: ArcSwap::from_pointee(Slope { share, from_ns: 0, from_limit_ns: BEGIN_NS }),
            spent_until_ns: spent_until_ns.into(),
            per_second: AtomicU64::default(),
            overflow_ns: AtomicU64::default(),
            asked: AtomicU64::default(),
            tracking: AtomicU8::new(UNTRACKED),
            shortage: Mutex::default(),
        }
    }

    /// A bucket for `scope` with the share and the content of this one.
    pub(super) fn copy_for(&self, scope: ScopeId) -> Self {
        let copy = Self::new(scope, self.source.clone(), Share::NONE, true);
        copy.slope.store(self.slope.load_full());
        copy.spent_until_ns.store(self.spent_until_ns.load(Ordering::Acquire), Ordering::Release);
        copy.overflow_ns.store(self.overflow_ns.load(Ordering::Relaxed), Ordering::Relaxed);
        copy
    }

    /// Takes one token at the moment `now_ns`, under a limit of `per_second`.
    ///
    /// # Errors
    /// When no token is available. A refused request consumes no token, but counts as demand unless the limit is 0.
    pub fn take(&self, now_ns: u64, per_second: u64) -> Result<(), Refused> {
        self.asked.fetch_add(u64::from(per_second > 0), Ordering::Relaxed);
        self.take_again(now_ns, per_second)
    }

    /// As [`Bucket::take`], for a request that was refused and already counts as demand.
    ///
    /// # Errors
    /// As [`Bucket::take`].
    pub fn take_again(&self, now_ns: u64, per_second: u64) -> Result<(), Refused> {
        let limited = |retry_after_s| Refused::Limited(Limited { per_second, retry_after_s });
        let Some(limit) = NonZeroU64::new(per_second) else { return Err(limited(RETRY_AFTER_REFUSE_ALL_S)) };
        if self.per_second.load(Ordering::Relaxed) != per_second {
            self.per_second.store(per_second, Ordering::Relaxed);
            let kept_ns = self.overflow_ns.swap(0, Ordering::Relaxed).min(token_ns(limit));
            self.spent_until_ns.fetch_sub(kept_ns, Ordering::AcqRel);
        }
        if now_ns >= self.source.valid_until_ns.load(Ordering::Acquire) {
            self.note(true);
            return Err(Refused::NoShare);
        }
        let token_ns = token_ns(limit);
        let mut is_low = false;
        let mut wait = (0, Share::NONE);
        let taken = self.spent_until_ns.fetch_update(Ordering::AcqRel, Ordering::Acquire, |spent_until_ns| {
            // Reload the slope on every retry, since a new share also changes `spent_until_ns`.
            let slope = self.slope.load();
            let limit_now_ns = slope.at(now_ns);
            let size_ns = size_ns(slope.share, per_second);
            let next_ns = spent_until_ns.max(limit_now_ns.saturating_sub(size_ns)).saturating_add(token_ns);
            wait = (next_ns.saturating_sub(limit_now_ns), slope.share);
            is_low = limit_now_ns.saturating_sub(next_ns) < size_ns / 2;
            (next_ns <= limit_now_ns).then_some(next_ns)
        });
        self.note(is_low);
        match taken {
            Ok(_) => Ok(()),
            // A new leader has assigned no share yet. This does not mean that the scope has reached its limit.
            Err(_) if wait.1 == Share::NONE => Err(Refused::NoShare),
            Err(_) => Err(limited(retry_after_s(wait.0, wait.1))),
        }
    }

    /// Notes that a request found no token at `now_ns`. Returns whether it should wait for the exchange with the
    /// leader.
    ///
    /// At the start of a shortage, this node's share may be out of date while the scope is far below its limit. A
    /// shortage that lasts means that the limit is reached, and requests are refused at once.
    pub fn awaits_exchange(&self, now_ns: u64) -> bool {
        let share = self.slope.load().share;
        let mut shortage = self.shortage.lock();
        // If the share has since been halved, it went to another node, and this counts as a new shortage.
        let ongoing = shortage.filter(|known| now_ns < known.last_ns + SECOND_NS && share.0 > known.share.0 / 2);
        let began_ns = ongoing.map_or(now_ns, |known| known.began_ns);
        *shortage = Some(Shortage { began_ns, last_ns: now_ns, share });
        share < Share::WHOLE && now_ns < began_ns + EXCHANGE_WAIT_MAX_NS
    }

    /// Notifies the share task when an untracked bucket is used, or when a bucket starts to run low.
    fn note(&self, is_low: bool) {
        let Some(notifier) = &self.source.notifier else { return };
        let tracking = self.tracking.load(Ordering::Acquire);
        let (next, sends) = match (tracking, is_low) {
            (UNTRACKED, false) => (TRACKED, true),
            (UNTRACKED | TRACKED, true) => (LOW, true),
            (REPORTED_LOW, true) => (LOW, false),
            _ => return,
        };
        let changed = self.tracking.compare_exchange(tracking, next, Ordering::AcqRel, Ordering::Acquire);
        if changed.is_ok() && sends {
            // Sending fails only while the node is shutting down.
            let _ = notifier.send(self.scope);
        }
    }

    /// Returns whether the bucket has run low since the previous report, and resets that flag. Called once per report.
    pub(super) fn report_short(&self) -> bool {
        let next = |tracking| match tracking {
            LOW => Some(REPORTED_LOW),
            REPORTED_LOW => Some(TRACKED),
            _ => None,
        };
        self.tracking.fetch_update(Ordering::AcqRel, Ordering::Acquire, next) == Ok(LOW)
    }

    /// Whether the bucket has run low since the last report.
    pub(super) fn is_short(&self) -> bool {
        self.tracking.load(Ordering::Acquire) == LOW
    }

    /// Marks the bucket as untracked, so that its next request notifies the share task again.
    pub(super) fn untrack(&self) {
        self.asked.store(0, Ordering::Relaxed);
        self.tracking.store(UNTRACKED, Ordering::Release);
    }

    /// Returns the number of requests, granted or refused, since the bucket was last untracked, and the latest
    /// request's limit.
    pub(super) fn asked(&self) -> (u64, u64) {
        (self.asked.load(Ordering::Relaxed), self.per_second.load(Ordering::Relaxed))
    }

    /// Changes the share and adds `gift_ns` of tokens. Returns the tokens that the bucket gives up. Both amounts are in
    /// nanoseconds of virtual time. Calls must not overlap.
    pub(super) fn set_share(&self, now_ns: u64, share: Share, gift_ns: u64) -> u64 {
        let old = self.slope.load_full();
        let limit_now_ns = old.at(now_ns);
        let per_second = self.per_second.load(Ordering::Relaxed);
        // Discard the overflow first, so that a larger bucket does not turn it into tokens.
        let full_ns = limit_now_ns.saturating_sub(size_ns(old.share, per_second));
        let overflow_ns = full_ns.saturating_sub(self.spent_until_ns.fetch_max(full_ns, Ordering::AcqRel));
        if per_second == 0 {
            self.overflow_ns.fetch_add(overflow_ns.min(SECOND_NS), Ordering::Relaxed);
        }
        self.slope.store(Arc::new(Slope { share, from_ns: now_ns, from_limit_ns: limit_now_ns }));
        self.spent_until_ns.fetch_sub(gift_ns.min(SECOND_NS), Ordering::AcqRel);
        // A lowered share gives up the same fraction of its tokens, so that the node whose share is raised gets tokens
        // at once. The bucket keeps its last token.
        let last_ns = NonZeroU64::new(per_second).map_or(0, token_ns);
        let spare_ns = limit_now_ns.saturating_sub(self.spent_until_ns.load(Ordering::Acquire)).saturating_sub(last_ns);
        let given_up_ns = Share::ratio(old.share.minus(share).0.into(), old.share.0.into()).of(spare_ns);
        let kept_ns = size_ns(share, per_second).min(last_ns + spare_ns - given_up_ns);
        let floor_ns = limit_now_ns.saturating_sub(kept_ns);
        let before_ns = self.spent_until_ns.fetch_max(floor_ns, Ordering::AcqRel);
        floor_ns.saturating_sub(before_ns)
    }

    /// Whether the bucket is full. A full bucket can be dropped, since a new one would be identical.
    pub(super) fn is_full(&self, now_ns: u64) -> bool {
        let slope = self.slope.load();
        let size_ns = size_ns(slope.share, self.per_second.load(Ordering::Relaxed));
        self.spent_until_ns.load(Ordering::Acquire) <= slope.at(now_ns).saturating_sub(size_ns)
    }
}

fn retry_after_s(limit_ns: u64, share: Share) -> u64 {
    let wait_ns = (u128::from(limit_ns) << 30).div_ceil(u128::from(share.0.max(1)));
    u64::try_from(wait_ns.div_ceil(u128::from(SECOND_NS))).unwrap_or(u64::MAX).clamp(1, RETRY_AFTER_MAX_S)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn full() -> Bucket {
        with_share(Share::WHOLE, true)
    }

    fn with_share(share: Share, is_full: bool) -> Bucket {
        let source = Source { valid_until_ns: u64::MAX.into(), notifier: None };
        Bucket::new(ScopeId::ROOT, Arc::new(source), share, is_full)
    }

    /// How many of the requests made at the moments `at_ns` are granted under a constant limit.
    fn granted(bucket: &Bucket, at_ns: impl IntoIterator<Item = u64>, per_second: u64) -> u64 {
        at_ns.into_iter().filter(|now_ns| bucket.take(*now_ns, per_second).is_ok()).count() as u64
    }

    fn at_once(bucket: &Bucket, now_ns: u64, per_second: u64) -> u64 {
        granted(bucket, std::iter::repeat_n(now_ns, 1_000), per_second)
    }

    #[test]
    fn burst_is_the_limit_and_the_bucket_refills_at_the_limit() {
        let bucket = full();
        assert_eq!(at_once(&bucket, 0, 25), 25);
        assert_eq!(at_once(&bucket, SECOND_NS / 5, 25), 5);
        assert_eq!(at_once(&bucket, 60 * SECOND_NS, 25), 25);
    }

    #[test]
    fn zero_refuses_all() {
        let refused = full().take(5, 0).expect_err("no token can be there");
        assert_eq!(refused, Refused::Limited(Limited { per_second: 0, retry_after_s: RETRY_AFTER_REFUSE_ALL_S }));
    }

    #[test]
    fn a_changed_limit_is_in_force_with_the_next_request() {
        let bucket = full();
        assert_eq!(at_once(&bucket, 0, 2), 2);
        assert!(bucket.take(0, 0).is_err());
        assert_eq!(at_once(&bucket, SECOND_NS, 100), 100);
        assert_eq!(granted(&bucket, [2 * SECOND_NS, 2 * SECOND_NS], 1), 1);
    }

    #[test]
    fn a_share_is_a_part_of_the_rate_and_of_the_burst() {
        let bucket = with_share(Share::ratio(2, 5), true);
        assert_eq!(at_once(&bucket, 0, 100), 40);
        assert_eq!(at_once(&bucket, SECOND_NS / 2, 100), 20);
        let none = with_share(Share::NONE, true);
        assert_eq!(at_once(&none, 0, 100), 1, "one request, and no more");
        assert_eq!(at_once(&none, 60 * SECOND_NS, 100), 0);
        assert_eq!(none.take(60 * SECOND_NS, 100), Err(Refused::NoShare), "that is no word about the scope");
    }

    #[test]
    fn a_changed_share_moves_tokens_and_makes_none() {
        let (half, whole) = (Share::even(2), Share::WHOLE);
        let bucket = with_share(half, true);
        assert_eq!(granted(&bucket, [0; 10], 100), 10);
        assert_eq!(bucket.set_share(0, whole, 0), 0);
        assert_eq!(at_once(&bucket, 0, 100), 40, "what it had");
        assert_eq!(bucket.set_share(0, whole, SECOND_NS / 5), 0);
        assert_eq!(at_once(&bucket, 0, 100), 20, "what it was given");
        let returned_ns = bucket.set_share(SECOND_NS, Share::ratio(1, 10), 0);
        assert!(returned_ns.abs_diff(SECOND_NS / 10 * 9) < SECOND_NS / 100, "{returned_ns}");
        bucket.set_share(SECOND_NS, whole, 0);
        assert_eq!(at_once(&bucket, SECOND_NS, 100), 10, "what it handed in is gone");
    }

    #[test]
    fn a_lowered_share_hands_in_its_part_of_a_bucket_that_is_not_full() {
        let bucket = full();
        assert_eq!(granted(&bucket, [0; 50], 100), 50);
        let returned_ns = bucket.set_share(0, Share::ratio(4, 5), 0);
        assert!(returned_ns.abs_diff(SECOND_NS / 10) < SECOND_NS / 1_000, "{returned_ns}");
        assert_eq!(at_once(&bucket, 0, 100), 40);
    }

    #[test]
    fn an_unused_bucket_keeps_one_request_when_its_share_goes_to_another_node() {
        for per_second in [1, 5, 25] {
            let bucket = with_share(Share::even(3), false);
            bucket.set_share(10 * SECOND_NS, Share::ratio(3, 100), 0);
            assert_eq!(at_once(&bucket, 10 * SECOND_NS, per_second), 1, "under a limit of {per_second}");
        }
        let empty = with_share(Share::even(3), false);
        empty.set_share(0, Share::ratio(3, 100), 0);
        assert_eq!(at_once(&empty, 0, 25), 0, "no token is created");
    }

    #[test]
    fn requests_wait_for_the_exchange_only_at_the_start_of_a_shortage() {
        let bucket = with_share(Share::even(3), false);
        let waits = |at_ms: u64| bucket.awaits_exchange(at_ms * 1_000_000);
        assert_eq!([0, 299, 300, 1_200, 2_100].map(waits), [true, true, false, false, false]);
        assert_eq!([3_100, 3_400].map(waits), [true, false], "after a second without a refusal");
        bucket.set_share(3_500_000_000, Share::ratio(3, 100), 0);
        assert_eq!([3_600, 3_900].map(waits), [true, false], "after the share has gone to another node");
        assert!(!full().awaits_exchange(0), "no exchange adds to the whole limit");
    }

    #[test]
    fn a_request_that_waits_counts_once_as_demand() {
        let bucket = with_share(Share::even(3), false);
        assert!(bucket.take(0, 25).is_err() && bucket.take_again(1, 25).is_err());
        assert_eq!(bucket.take_again(SECOND_NS, 25), Ok(()));
        assert_eq!(bucket.asked(), (1, 25));
    }

    #[test]
    fn nothing_is_granted_when_the_share_has_run_out() {
        let bucket = full();
        bucket.source.valid_until_ns.store(SECOND_NS, Ordering::Release);
        assert!(bucket.take(SECOND_NS - 1, 9).is_ok());
        assert_eq!(bucket.take(SECOND_NS, 9), Err(Refused::NoShare));
    }

    proptest! {
        /// No more than the burst, the rate, and a part of a request.
        #[test]
        fn never_more_than_the_limit(
            per_second in 1_u64..5_000,
            gaps_ns in prop::collection::vec(0_u64..2_000_000, 1..4_000),
        ) {
            let bucket = full();
            let mut now_ns = 0;
            let moments: Vec<u64> = gaps_ns.iter().map(|gap_ns| { now_ns += gap_ns; now_ns }).collect();
            let granted = granted(&bucket, moments, per_second);
            let refilled = u128::from(now_ns) * u128::from(per_second) / u128::from(SECOND_NS);
            prop_assert!(u128::from(granted) <= u128::from(per_second) + refilled + 1);
        }

        /// `docs/api.md` section 5: under steady demand a client gets at least 0.9 of its limit, however small that is,
        /// and whether it asks for a hair more than that or for much more. The burst is not counted.
        #[test]
        fn steady_demand_gets_the_limit(per_second in prop_oneof![1_u64..8, 1_u64..2_000], demand_permille in 1_000_u64..3_000) {
            let bucket = full();
            let gap_ns = SECOND_NS * 1_000 / (per_second * demand_permille);
            at_once(&bucket, 0, per_second);
            let seconds = 100;
            let requests = seconds * SECOND_NS / gap_ns;
            let granted = granted(&bucket, (1..=requests).map(|n| n * gap_ns), per_second);
            prop_assert!(granted * 10 >= per_second * seconds * 9, "{granted} of {}", per_second * seconds);
        }

        /// A client that waits for `Retry-After` gets a token.
        #[test]
        fn retry_after_is_enough(per_second in 1_u64..2_000, taken in 0_u64..5_000, now_ns in 0..SECOND_NS, nodes in 1_usize..4) {
            let bucket = with_share(Share::even(nodes), true);
            granted(&bucket, std::iter::repeat_n(0, taken as usize), per_second);
            if let Err(Refused::Limited(limited)) = bucket.take(now_ns, per_second) {
                prop_assert!(limited.retry_after_s >= 1);
                prop_assert!(bucket.take(now_ns + limited.retry_after_s * SECOND_NS, per_second).is_ok());
            }
        }
    }
}
