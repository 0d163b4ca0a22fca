//! The checkpoint policy: when a checkpoint is due, how much unwritten data the engine may hold, and when to throttle.

use std::time::Duration;

use storage::Backlog;

/// The thresholds for checkpoints and for backpressure.
#[derive(Clone, Copy, Debug)]
pub struct CheckpointPolicy {
    /// A checkpoint is due after this many bytes of applied commands, or when the engine holds this many dirty bytes.
    pub applied_bytes: u64,
    /// A checkpoint is due after this time, if anything was applied.
    pub interval: Duration,
    /// The limit on the engine's dirty bytes, which no completed checkpoint covers. Proposals start to wait before it
    /// is reached, so that memory remains for the writes that arrive during a checkpoint.
    pub dirty_bytes_max: u64,
}

impl CheckpointPolicy {
    /// Whether the engine has memory for more writes.
    ///
    /// The frozen data stays in memory until its checkpoint ends. New writes may use at most half of `dirty_bytes_max`
    /// meanwhile, so that the next checkpoint also leaves memory for new writes. A quarter of that allowance is
    /// available at once, and the rest is released in proportion to the checkpoint's progress. So a client that writes
    /// faster than the disk is slowed a little on each write, instead of stalling for seconds.
    pub(crate) fn has_capacity(&self, backlog: &Backlog) -> bool {
        let Backlog { active_bytes, frozen_bytes, written_bytes, .. } = *backlog;
        let half_bytes = self.dirty_bytes_max / 2;
        if frozen_bytes == 0 {
            // No checkpoint is running. Proposals may wait only if one is due, because only a checkpoint frees memory.
            return active_bytes < half_bytes.max(self.applied_bytes);
        }
        let left_bytes = self.dirty_bytes_max.saturating_sub(frozen_bytes).min(half_bytes);
        let paced_bytes = left_bytes - left_bytes / 4;
        let accepted_bytes = u128::from(paced_bytes) * u128::from(written_bytes) / u128::from(frozen_bytes);
        u128::from(active_bytes) < u128::from(left_bytes / 4) + accepted_bytes
    }

    /// The size of the *reserve*: the memory for small writes, while the tenants that write much wait for a checkpoint.
    pub(crate) fn reserve_bytes(&self) -> u64 {
        self.dirty_bytes_max / 16
    }

    /// Whether only the reserve is left of the engine's memory for more writes, and a checkpoint will free more.
    pub(crate) fn is_scarce(&self, backlog: &Backlog) -> bool {
        let active_bytes = backlog.active_bytes.saturating_add(self.reserve_bytes());
        (backlog.frozen_bytes > 0 || backlog.active_bytes >= self.applied_bytes)
            && !self.has_capacity(&Backlog { active_bytes, ..*backlog })
    }

    /// Whether a checkpoint may be throttled, given that `new_bytes` were applied since it began.
    ///
    /// It should finish by the time `new_bytes` reaches half of [`CheckpointPolicy::applied_bytes`], and may be
    /// throttled while it is ahead of that schedule. Freeing the frozen memory afterwards may be throttled until the
    /// next checkpoint is due.
    pub(crate) fn has_time(&self, new_bytes: u64, backlog: &Backlog) -> bool {
        let Backlog { frozen_bytes, written_bytes, .. } = *backlog;
        if frozen_bytes == 0 {
            return new_bytes < self.applied_bytes;
        }
        let new = u128::from(new_bytes).saturating_mul(u128::from(frozen_bytes)).saturating_mul(2);
        new < u128::from(self.applied_bytes).saturating_mul(u128::from(written_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backlog(active_bytes: u64, frozen_bytes: u64, written_bytes: u64) -> Backlog {
        Backlog { active_bytes, frozen_bytes, written_bytes }
    }

    /// Returns the smallest size of the active layer at which proposals must wait.
    fn most(policy: &CheckpointPolicy, frozen_bytes: u64, written_bytes: u64) -> u64 {
        let has_capacity =
            |active_bytes: &u64| policy.has_capacity(&backlog(*active_bytes, frozen_bytes, written_bytes));
        (0..2_000).find(|active_bytes| !has_capacity(active_bytes)).unwrap_or(u64::MAX)
    }

    #[test]
    fn a_quarter_of_the_allowance_is_available_at_once_and_the_rest_with_progress() {
        let policy = CheckpointPolicy { applied_bytes: 100, interval: Duration::MAX, dirty_bytes_max: 1_000 };
        assert_eq!(most(&policy, 0, 0), 500, "no checkpoint runs");
        assert_eq!([0, 100, 200].map(|written| most(&policy, 200, written)), [125, 312, 500]);
        assert_eq!([0, 800].map(|written| most(&policy, 800, written)), [50, 200]);
        assert_eq!([1_000, 1_500].map(|frozen| most(&policy, frozen, 700)), [0, 0]);
        let late = CheckpointPolicy { applied_bytes: 1_000, ..policy };
        assert_eq!(most(&late, 0, 0), 1_000, "proposals that waited before a checkpoint is due would wait for ever");
        let unbounded = CheckpointPolicy { dirty_bytes_max: u64::MAX, ..policy };
        assert!(unbounded.has_capacity(&backlog(1 << 50, 1 << 50, 0)));
    }

    #[test]
    fn a_checkpoint_is_throttled_while_it_is_ahead_of_new_writes() {
        let policy = CheckpointPolicy { applied_bytes: 100, interval: Duration::MAX, dirty_bytes_max: 1_000 };
        // The smallest `new_bytes` that ends the throttling of a checkpoint of 60 bytes.
        let least = |written: u64| (0..200).find(|new_bytes| !policy.has_time(*new_bytes, &backlog(0, 60, written)));
        assert_eq!([0, 15, 30, 45, 60].map(least), [Some(0), Some(13), Some(25), Some(38), Some(50)]);
        assert!(policy.has_time(99, &Backlog::default()) && !policy.has_time(100, &Backlog::default()));
        let never = CheckpointPolicy { applied_bytes: u64::MAX, ..policy };
        assert!(never.has_time(1 << 30, &backlog(0, 1 << 30, 1 << 20)));
        assert!(!policy.has_time(u64::MAX, &backlog(0, u64::MAX, u64::MAX)));
    }

    /// Even writes that arrive much faster than the disk are not blocked for a whole checkpoint.
    #[test]
    fn checkpoints_settle_at_half_of_the_memory_limit() {
        let policy = CheckpointPolicy { applied_bytes: 250, interval: Duration::MAX, dirty_bytes_max: 1_000 };
        let mut frozen_bytes = most(&policy, 0, 0);
        for _ in 0..4 {
            assert!(most(&policy, frozen_bytes, 0) >= 100, "beside {frozen_bytes}");
            frozen_bytes = most(&policy, frozen_bytes, frozen_bytes);
            assert_eq!(frozen_bytes, 500);
        }
    }
}
