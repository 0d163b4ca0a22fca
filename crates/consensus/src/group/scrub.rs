//! Removes the bytes of deleted rows from a member's store and log.

use std::time::Duration;

use storage::{Engine as _, Error, Urgency, disk::DiskEngine};
use tokio::time::sleep;

use super::Group;
use crate::{checkpoint::throttle::Throttle, env, log::disk::DiskLog};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Group<DiskEngine> {
    /// Rewrites the store's files without the rows that are deleted by now.
    ///
    /// # Errors
    /// The engine's. After [`Error::DiskFull`] the call may be repeated. After a fault the group stops.
    pub async fn scrub_store(&self) -> Result<(), Error> {
        let source = self.inner.source.clone();
        let rewrite = move || {
            let mut throttle = Throttle::begin(source.env.clone());
            source.engine.scrub(&mut |urgency| {
                throttle.pause(|| urgency == Urgency::Low);
                !source.cancellation.is_compaction_cancelled()
            })
        };
        self.stop_on_fault(self.inner.source.checkpoint_at_once().await)?;
        self.stop_on_fault(env::background(&**self.env(), rewrite).await)
    }

    /// Drops the entries up to `index`, which must be applied, and waits until no file of the `log` is older than `segment`. That is
    /// a number from [`DiskLog::begin_scrub`], and `index` must be later.
    ///
    /// # Errors
    /// As [`Group::scrub_store`].
    pub async fn scrub_log(&self, log: &DiskLog, segment: u64, index: u64) -> Result<(), Error> {
        let failed = |source| Error::Io { what: "list", path: "the log".to_owned(), source };
        self.stop_on_fault(self.inner.source.checkpoint_at_once().await)?;
        while !log.end_scrub(segment).map_err(failed)? {
            // openraft postpones a purge of entries that it is sending.
            self.inner.source.purge_up_to(&self.inner.raft, index).await;
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn stop_on_fault(&self, result: Result<(), Error>) -> Result<(), Error> {
        if let Err(fault @ (Error::Io { .. } | Error::Corrupt { .. })) = &result {
            self.stop_with(fault.to_string());
        }
        result
    }
}
