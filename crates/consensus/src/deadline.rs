//! The one place that moves a command's deadline, and the wait that follows such moves.

use std::{pin::pin, time::Duration};

use timing::{DELETE_STEP_TIME_MAX, REQUEST_TIME_MAX, STALL_DELAY_MAX, TRIAL_TIME_MAX};
use tokio::time::{Instant, timeout_at};

/// Why a deadline moves.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Delay {
    /// The command gets the whole time of a request again: all earlier replies are sent, or its patience allows a new attempt.
    Renewal,
    /// A long entry has kept writes waiting until then.
    Stall(Instant),
    /// A script was tried as a read for so long.
    Trial(Duration),
    /// A lone command has waited so long for a thread.
    Thread(Duration),
    /// A patient command has waited so long for other commits, and has paid for that with its patience.
    Queue(Duration),
    /// A delete of many keys needs so much more time.
    Delete(Duration),
    /// A long delete or trim begins its next step.
    Step,
}

impl Delay {
    /// The new deadline, which is never earlier.
    pub fn apply(self, deadline: Instant) -> Instant {
        deadline.max(match self {
            Self::Renewal => Instant::now() + REQUEST_TIME_MAX,
            Self::Stall(end) => (end + REQUEST_TIME_MAX).min(deadline + STALL_DELAY_MAX),
            Self::Trial(time) => deadline + time.min(TRIAL_TIME_MAX),
            Self::Thread(time) => deadline + time.min(STALL_DELAY_MAX),
            Self::Queue(time) => deadline + time,
            Self::Delete(time) => deadline.max(Instant::now()) + time,
            Self::Step => Instant::now() + DELETE_STEP_TIME_MAX,
        })
    }
}

/// Awaits a future until a deadline, which `extend` may move each time that it comes.
pub async fn within<F: Future>(deadline: Instant, extend: impl Fn(Instant) -> Instant, future: F) -> Option<F::Output> {
    let (mut future, mut until) = (pin!(future), deadline);
    loop {
        match timeout_at(until, &mut future).await {
            Ok(output) => return Some(output),
            Err(_) => until = Some(extend(deadline)).filter(|later| *later > until)?,
        }
    }
}
