//! The context of the command whose turn it is on a connection: its deadline, its patience, and whether its client is still served.
//!
//! Some clients give up after a second and send again. So every reply is sent within a second. A command that waits for a
//! leader or for the rate limit shares that time with all earlier commands whose replies are unsent. Only a [`Delay`](consensus::deadline::Delay) gives it more.
//!
//! A command's [patience](crate::Patience) runs from its first wait, and all its waits share it. Its [lap](fair::Lap) has their causes.

use std::{sync::Arc, time::Duration};

use timing::{ADMISSION_TIME_MAX, REQUEST_TIME_MAX};
use tokio::time::Instant;

use crate::{mailbox::Mailbox, request::Response};

/// Buffered replies are sent after this time, even if more commands are waiting.
const REPLY_AGE_MAX: Duration = Duration::from_millis(50);
/// A client that has sent nothing for so long has sent its whole pipeline.
pub const PIPELINE_GAP: Duration = Duration::from_millis(5);
/// Some clients never pause. Commands that arrive so long after the failure belong to a new pipeline.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(1);

/// The time that is left for a command.
pub struct Context {
    /// It counts from when input last arrived or replies were last sent.
    deadline: Instant,
    waited_for_admission: Duration,
    /// When the command began to use its patience.
    patient_since: Option<Instant>,
    /// When the client went, or a command of this pipeline failed in a way that lets the client send it again.
    failed_at: Option<Instant>,
    /// The mailbox of the last request, and one that is ready for the next.
    pub(crate) used_mailbox: Option<Arc<Mailbox>>,
    pub(crate) next_mailbox: Option<Arc<Mailbox>>,
}

impl Context {
    /// The context of a command that arrives `now`.
    pub fn new(now: Instant) -> Self {
        Self::until(now + REQUEST_TIME_MAX)
    }

    /// The context of a request that has a deadline of its own.
    pub fn until(deadline: Instant) -> Self {
        let (waited_for_admission, patient_since, failed_at, used_mailbox, next_mailbox) = Default::default();
        Self { deadline, waited_for_admission, patient_since, failed_at, used_mailbox, next_mailbox }
    }

    /// Lets the next request use the buffers of a response that has been read.
    pub fn recycle(&mut self, response: Response) {
        if let Some(mut mailbox) = self.used_mailbox.take()
            && let Some(unshared) = Arc::get_mut(&mut mailbox)
        {
            unshared.reset(response);
            self.next_mailbox = Some(mailbox);
        }
    }

    /// Frees those buffers.
    pub fn rest(&mut self) {
        (self.used_mailbox, self.next_mailbox) = (None, None);
    }

    /// Begins a new deadline when input arrives. The connection has waited for it since `silent_since`.
    pub fn received(&mut self, silent_since: Instant, now: Instant) {
        self.failed_at = self.failed_at.filter(|at| now - silent_since < PIPELINE_GAP && now - *at < REFUSAL_TIME_MAX);
        // The command may have waited for the memory of its first part.
        self.patient_since = self.patient_since.map(|since| since + (now - silent_since));
        (self.deadline, self.waited_for_admission) = (now + REQUEST_TIME_MAX, Duration::ZERO);
    }

    /// Gives the turn to the next command, or to the next step of a long one. It has all of its patience.
    #[inline]
    pub fn next_turn(&mut self) {
        self.patient_since = None;
    }

    /// Renews the deadline, as after all replies were sent.
    pub fn renew(&mut self) {
        self.renew_at(Instant::now());
    }

    /// As [`Context::renew`], with a recent reading of the clock.
    pub fn renew_at(&mut self, now: Instant) {
        self.deadline = self.deadline.max(now + REQUEST_TIME_MAX);
    }

    /// Renews the deadline and the patience.
    pub fn restart(&mut self) {
        self.renew();
        self.next_turn();
    }

    /// When the command began to use its patience. That is now, if this is its first wait.
    pub fn patient_since(&mut self) -> Instant {
        *self.patient_since.get_or_insert_with(fair::now)
    }

    /// Whether the buffered replies are so old that they must be sent now.
    #[inline]
    pub fn is_reply_old(&self, now: Instant) -> bool {
        now + (REQUEST_TIME_MAX - REPLY_AGE_MAX) > self.deadline
    }

    /// When the store must have answered.
    #[inline]
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Charges `pause` to the time for admission. Returns whether the command may wait that long.
    pub fn admits(&mut self, pause: Duration) -> bool {
        self.waited_for_admission += pause;
        self.waited_for_admission <= ADMISSION_TIME_MAX
    }

    /// Skips the rest of the pipeline, after an error that lets the client resend the failed command and all later ones.
    pub fn skip_rest(&mut self) {
        self.failed_at.get_or_insert_with(Instant::now);
    }

    /// Whether the rest of the pipeline is skipped.
    #[inline]
    pub fn skips_rest(&self) -> bool {
        self.failed_at.is_some()
    }

    /// The client has sent its whole pipeline. Its next command is served.
    pub fn end_pipeline(&mut self) {
        self.failed_at = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_commands_do_not_prolong_the_refusal() {
        let mut context =
            Context { failed_at: Some(Instant::now() - REFUSAL_TIME_MAX), ..Context::new(Instant::now()) };
        context.skip_rest();
        assert!(context.skips_rest());
        let now = Instant::now();
        context.received(now, now);
        assert!(!context.skips_rest());
    }
}
