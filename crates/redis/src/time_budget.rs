//! How long the commands of a pipeline may wait, and for how long they are skipped after a failure.
//!
//! Some clients give up after a second and send again. So every reply is sent within a second. A command that waits for a
//! leader or for the rate limit shares that time with all earlier commands whose replies are unsent. Only deletes of many
//! keys get more time, the commands that wait for such a delete, and those with [patience](executor::Patience).

use std::time::Duration;

use timing::{ADMISSION_TIME_MAX, REQUEST_TIME_MAX};
use tokio::time::Instant;

/// Buffered replies are sent after this time, even if more commands are waiting.
const REPLY_AGE_MAX: Duration = Duration::from_millis(50);
/// A client that has sent nothing for so long has sent its whole pipeline.
pub(super) const PIPELINE_GAP: Duration = Duration::from_millis(5);
/// Some clients never pause. Commands that arrive so long after the failure belong to a new pipeline.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(1);

/// The time that is left for the commands of a pipeline.
#[derive(Debug)]
pub(super) struct TimeBudget {
    /// The start of the budget: when input last arrived or replies were last sent.
    since: Instant,
    waited_for_admission: Duration,
    /// How long a patient command has waited for its admission before the start.
    pub(super) spent_patience: Duration,
    /// When the first command of this pipeline failed in a way that lets the client send it again.
    failed_at: Option<Instant>,
}

impl TimeBudget {
    pub(super) fn new(since: Instant) -> Self {
        Self { since, waited_for_admission: Duration::ZERO, spent_patience: Duration::ZERO, failed_at: None }
    }

    /// Starts a new budget when input arrives. The connection has waited for it since `silent_since`.
    pub(super) fn received(&mut self, silent_since: Instant, now: Instant) {
        let failed_at = self.failed_at.filter(|at| now - silent_since < PIPELINE_GAP && now - *at < REFUSAL_TIME_MAX);
        *self = Self { failed_at, ..Self::new(now) };
    }

    /// Restarts the budget, as after all replies were sent.
    pub(super) fn restart(&mut self) {
        (self.since, self.spent_patience) = (Instant::now(), Duration::ZERO);
    }

    /// Restarts the budget after a wait that counts against the command's patience.
    pub(super) fn resume(&mut self, waited_since: Instant) {
        self.restart();
        self.spent_patience = self.since - waited_since;
    }

    /// Whether the buffered replies are so old that they must be sent now.
    pub(super) fn is_reply_old(&self, now: Instant) -> bool {
        now > self.since + REPLY_AGE_MAX
    }

    /// When the store must have answered.
    pub(super) fn deadline(&self) -> Instant {
        self.since + REQUEST_TIME_MAX
    }

    /// The deadline of a write that needs `extra` time beyond the usual budget. It gets at least that from now.
    pub(super) fn deadline_with(&self, extra: Duration) -> Instant {
        self.deadline().max(Instant::now()) + extra
    }

    /// Charges `pause` to the time for admission. Returns whether the command may wait that long.
    pub(super) fn admits(&mut self, pause: Duration) -> bool {
        self.waited_for_admission += pause;
        self.waited_for_admission <= ADMISSION_TIME_MAX
    }

    /// Skips the rest of the pipeline, after an error that lets the client resend the failed command and all later ones.
    pub(super) fn skip_rest(&mut self) {
        self.failed_at.get_or_insert_with(Instant::now);
    }

    /// Whether the rest of the pipeline is skipped.
    pub(super) fn skips_rest(&self) -> bool {
        self.failed_at.is_some()
    }

    /// The client has sent its whole pipeline. Its next command is served.
    pub(super) fn end_pipeline(&mut self) {
        self.failed_at = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_commands_do_not_prolong_the_refusal() {
        let mut budget =
            TimeBudget { failed_at: Some(Instant::now() - REFUSAL_TIME_MAX), ..TimeBudget::new(Instant::now()) };
        budget.skip_rest();
        assert!(budget.skips_rest());
        let now = Instant::now();
        budget.received(now, now);
        assert!(!budget.skips_rest());
    }
}
