//! Timeouts and retries of requests to a bucket.
//!
//! The S3 client's own retries are turned off. They have one timeout for all attempts, log no cause, and give up on the
//! `400 RequestTimeout` with which S3 answers a stalled part.

use std::time::Duration;

use anyhow::anyhow;
use object_store::Error;
use tokio::time::{Instant, sleep, timeout};

use crate::cause;

/// The first timeout of a request is this fraction of `backup_time_max_ms`, so that time remains to send it again.
const TIMEOUT_DIVISOR: u32 = 16;
/// The bounds of the first timeout.
const FIRST_TIMEOUT_MIN: Duration = Duration::from_secs(1);
const FIRST_TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// The timeout doubles up to this value.
const TIMEOUT_MAX: Duration = Duration::from_secs(300);
/// The first and the longest pause between two attempts.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// Sends requests one at a time, and retries those that fail with a transient error.
#[derive(Clone, Copy)]
pub(crate) struct Retrier {
    /// Doubles whenever it expires, and keeps that value for later requests: the link may be slow rather than stalled.
    timeout: Duration,
}

impl Retrier {
    pub(crate) fn new(backup_time_max: Duration) -> Self {
        Self { timeout: (backup_time_max / TIMEOUT_DIVISOR).clamp(FIRST_TIMEOUT_MIN, FIRST_TIMEOUT_MAX) }
    }

    pub(crate) fn with_timeout(timeout: Duration) -> Self {
        Self { timeout }
    }

    /// Repeats `request` until it succeeds, the bucket refuses it, or `budget` has passed since its first failure. `action`
    /// completes the words "cannot …".
    pub(crate) async fn send<T, F>(
        &mut self,
        action: &str,
        budget: Duration,
        request: impl Fn() -> F,
    ) -> anyhow::Result<T>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let (mut first_failure, mut pause) = (None, PAUSE_MIN);
        loop {
            let (error, is_transient) = match timeout(self.timeout, request()).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(error)) => {
                    // Refusals such as 403 and 404 have variants of their own.
                    let is_transient = matches!(error, Error::Generic { .. });
                    (error.into(), is_transient)
                }
                Err(_) => {
                    let error = anyhow!("the bucket did not answer within {:?}", self.timeout);
                    self.timeout = TIMEOUT_MAX.min(2 * self.timeout);
                    (error, true)
                }
            };
            let error = anyhow::Error::context(error, format!("cannot {action}"));
            if !is_transient || first_failure.get_or_insert_with(Instant::now).elapsed() + pause > budget {
                return Err(error);
            }
            tracing::warn!(reason = cause::describe(&error), "a request to the bucket has failed, and is sent again");
            sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
        }
    }
}
