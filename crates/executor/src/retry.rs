//! The one rule for trying again after an error that says that nothing was done.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::error::Error;

/// How long a command waits before it tries again for a leader, a rate token or an in-flight slot.
pub const PAUSE: Duration = Duration::from_millis(5);

/// The attempts of one operation.
pub struct Retry {
    pause: Duration,
    /// The last error that said more than an overload.
    outage: Option<Error>,
}

impl Default for Retry {
    fn default() -> Self {
        Self::every(PAUSE)
    }
}

impl Retry {
    /// Attempts with this pause between them.
    pub fn every(pause: Duration) -> Self {
        Self { pause, outage: None }
    }

    /// Waits for the next attempt, if the error is transient and that attempt can begin before `until`.
    ///
    /// # Errors
    /// The error that the operation ends with. If an outage or an exhausted share has used up the time, that is why the
    /// last attempt was too late or met a conflict, and it is reported instead.
    pub async fn after(&mut self, error: Error, until: Instant) -> Result<(), Error> {
        let is_crowded = matches!(error, Error::Service(service::Error::Overloaded) | Error::Contended);
        if !error.is_transient() || Instant::now() + self.pause >= until {
            return Err(self.outage.take().filter(|_| is_crowded).unwrap_or(error));
        }
        if !is_crowded {
            self.outage = Some(error);
        }
        sleep(self.pause).await;
        Ok(())
    }
}
