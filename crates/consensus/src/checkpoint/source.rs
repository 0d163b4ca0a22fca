//! Runs one checkpoint of a member's engine.

use std::sync::Arc;

use state::{apply::Shared, outcome::Fault};
use storage::{Backlog, Engine, Urgency};

use super::{cancellation::Cancellation, slow_follower::StreamCutter, throttle::Throttle};
use crate::{
    env::{self, Env},
    log::{LocalLog, noted, pins::LogPins},
};

/// A member's engine and log. Clones share them.
pub(crate) struct CheckpointSource<E: Engine> {
    pub(crate) engine: Arc<E>,
    pub(crate) shared: Shared<E>,
    pub(crate) log: Arc<dyn LocalLog>,
    pub(crate) env: Arc<dyn Env>,
    pub(crate) pins: LogPins,
    /// The most bytes of log that are kept for a member that lags, however long the tail is.
    pub(crate) lag_bytes_max: u64,
    pub(crate) stream_cutter: StreamCutter,
    pub(crate) cancellation: Cancellation,
}

// `derive(Clone)` would require `E: Clone`.
impl<E: Engine> Clone for CheckpointSource<E> {
    fn clone(&self) -> Self {
        Self {
            engine: self.engine.clone(),
            shared: self.shared.clone(),
            log: self.log.clone(),
            env: self.env.clone(),
            pins: self.pins.clone(),
            lag_bytes_max: self.lag_bytes_max,
            stream_cutter: self.stream_cutter.clone(),
            cancellation: self.cancellation.clone(),
        }
    }
}

impl<E: Engine> CheckpointSource<E> {
    /// Makes one checkpoint. It is [throttled](super::throttle) while `has_time` returns true.
    pub(crate) async fn checkpoint(
        &self,
        has_time: impl Fn(&Backlog) -> bool + Send + 'static,
    ) -> Result<(), storage::Error> {
        let source = self.clone();
        let make = move || {
            let mut throttle = Throttle::begin(source.env.clone());
            let mut pause = |urgency| {
                throttle.pause(|| urgency == Urgency::Low && has_time(&source.engine.backlog()));
                !source.cancellation.are_checkpoints_cancelled()
            };
            source.engine.checkpoint_when(|upcoming| source.await_log(upcoming), &mut pause).map(drop)
        };
        env::background(&*self.env, make).await
    }

    /// Makes one checkpoint without throttling. A checkpoint that is already running finishes first, and is no longer
    /// throttled either.
    pub(crate) async fn checkpoint_at_once(&self) -> Result<(), storage::Error> {
        self.checkpoint(|_| false).await
    }

    /// Blocks until the log is durable up to the last entry of `upcoming`.
    fn await_log(&self, upcoming: &E::View) -> Result<(), storage::Error> {
        let failed = |source| storage::Error::Io { what: "note a checkpoint in", path: "the log".to_owned(), source };
        match self.shared.reader_of(upcoming.clone()).applied().map_err(unreadable)?.position {
            Some(position) => noted(env::block_on(&*self.env, self.log.note_committed(position))).map_err(failed),
            None => Ok(()),
        }
    }
}

pub(super) fn unreadable(fault: Fault) -> storage::Error {
    match fault {
        Fault::Storage(error) => error,
        other => storage::Error::Corrupt { path: "the applied row".to_owned(), detail: other.to_string() },
    }
}
