//! How long the commands of a pipeline may wait, and for how long they are skipped after a failure.
//!
//! Some clients give up after a second and send again. So every answer is there sooner, and what waits for a leader or for a
//! token of the rate has to share that time with everything before it. Only deletes of many keys get more time.

use std::time::Duration;

use state::bounds::DELETE_KEYS_MAX;
use tokio::time::Instant;

/// From the oldest reply that waits to the answer of the store.
const STORE_TIME_MAX: Duration = Duration::from_millis(750);
/// The extra time for each key that a command deletes.
const DELETE_TIME_PER_KEY: Duration = Duration::from_micros(50);
/// What the commands of a pipeline may wait for tokens and places, all together.
const ADMISSION_TIME_MAX: Duration = Duration::from_millis(300);
/// After this time replies are sent, whatever follows.
const REPLY_AGE_MAX: Duration = Duration::from_millis(50);
/// A client that has sent nothing for so long has sent its whole pipeline.
pub(super) const PIPELINE_GAP: Duration = Duration::from_millis(5);
/// Some clients never pause. Commands that arrive so long after the failure belong to a new pipeline.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(1);

/// The extra time that a command gets for deleting so many keys atomically.
pub(super) fn delete_time(keys: usize) -> Duration {
    DELETE_TIME_PER_KEY * keys.min(DELETE_KEYS_MAX) as u32
}

/// The time that is left for the commands of a pipeline.
#[derive(Debug)]
pub(super) struct Patience {
    /// When the first command came whose reply has not been sent.
    since: Instant,
    /// The time budget of the current command, counted from `since`.
    time_max: Duration,
    waited_for_admission: Duration,
    /// When the first command of this pipeline failed in a way that lets the client send it again.
    refused_at: Option<Instant>,
}

impl Patience {
    pub(super) fn new() -> Self {
        Self { since: Instant::now(), time_max: STORE_TIME_MAX, waited_for_admission: Duration::ZERO, refused_at: None }
    }

    /// More has come from the client, `silence` after it was waited for.
    pub(super) fn received(&mut self, silence: Duration) {
        let refused_at = self.refused_at.filter(|at| silence < PIPELINE_GAP && at.elapsed() < REFUSAL_TIME_MAX);
        *self = Self { refused_at, ..Self::new() };
    }

    /// All replies have been sent.
    pub(super) fn sent(&mut self) {
        self.since = Instant::now();
    }

    /// Whether replies have waited long enough.
    pub(super) fn is_reply_old(&self) -> bool {
        self.since.elapsed() > REPLY_AGE_MAX
    }

    /// When the store must have answered.
    pub(super) fn deadline(&self) -> Instant {
        self.since + self.time_max
    }

    /// Gives the current command `extra` time beyond the usual budget. Returns the deadline of its write, which gets at least
    /// `extra` from now.
    pub(super) fn extend(&mut self, extra: Duration) -> Instant {
        self.time_max = STORE_TIME_MAX + extra;
        self.deadline().max(Instant::now() + extra)
    }

    /// The next command has the usual budget again.
    pub(super) fn end_command(&mut self) {
        self.time_max = STORE_TIME_MAX;
    }

    /// Whether a command may wait for `pause` to be admitted, which then counts.
    pub(super) fn admits(&mut self, pause: Duration) -> bool {
        self.waited_for_admission += pause;
        self.waited_for_admission <= ADMISSION_TIME_MAX
    }

    /// A command has failed, and the client may send it again with all that followed it. So the rest of the pipeline is skipped.
    pub(super) fn refuse_rest(&mut self) {
        self.refused_at.get_or_insert_with(Instant::now);
    }

    /// Whether the rest of the pipeline is skipped.
    pub(super) fn refuses_rest(&self) -> bool {
        self.refused_at.is_some()
    }

    /// The client has sent its whole pipeline. Its next command is served.
    pub(super) fn end_pipeline(&mut self) {
        self.refused_at = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_commands_do_not_prolong_the_refusal() {
        let mut patience = Patience { refused_at: Some(Instant::now() - REFUSAL_TIME_MAX), ..Patience::new() };
        patience.refuse_rest();
        assert!(patience.refuses_rest());
        patience.received(Duration::ZERO);
        assert!(!patience.refuses_rest());
    }
}
