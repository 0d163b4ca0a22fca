//! This node's part in a scrub: it removes the bytes of deleted tenants from its files.
//!
//! 1. It waits until it has applied the removal of their rows.
//! 2. The log goes on in a segment that has never been used.
//! 3. The store merges all its runs, and rewrites its value files.
//! 4. Once the older entries are archived, their segments are removed, and so are the spare ones.
//! 5. It records that it is done. A node that was away, or has restarted meanwhile, finds the scrub in its state and begins anew.

use std::time::Duration;

use anyhow::Result;
use consensus::{Group, Rest, log::disk::DiskLog};
use state::{
    command::Command,
    history::{Scrub, Step},
};
use storage::disk::DiskEngine;
use tokio::time::{Instant, sleep};

use crate::{scratch::Scratch, stepper::submit, timing::STEP_WAIT_MAX};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY: Duration = Duration::from_secs(5);

pub(crate) struct Scrubber {
    pub(crate) values: Group<DiskEngine>,
    pub(crate) log: DiskLog,
    pub(crate) scratch: Scratch,
    /// Whether this node keeps its log for the archive.
    pub(crate) is_archived: bool,
}

impl Scrubber {
    /// Runs until the task is aborted.
    pub(crate) async fn run(self) {
        let mut timer = self.values.scheduler().timer(POLL_INTERVAL);
        loop {
            timer.wait(Rest::UntilEvent.only_if(matches!(self.pending(), Ok(None)))).await;
            if let Err(error) = self.scrub_if_due().await {
                tracing::warn!(reason = format!("{error:#}"), "cannot scrub yet; trying again");
                sleep(RETRY).await;
            }
        }
    }

    /// The scrub in which this node has not done its part.
    fn pending(&self) -> Result<Option<Scrub>> {
        Ok(self.values.local().scrub()?.filter(|scrub| !scrub.done.contains(&self.values.member().node)))
    }

    async fn scrub_if_due(&self) -> Result<()> {
        let (values, node) = (&self.values, self.values.member().node);
        let Some(scrub) = self.pending()? else { return Ok(()) };
        if !values.local().deletions()?.is_empty() || !self.scratch.files()?.is_empty() {
            return Ok(());
        }
        // A node without a leader would scrub again and again, and could never say so.
        if values.read(Instant::now() + STEP_WAIT_MAX).await.is_err() {
            return Ok(());
        }
        let segment = self.log.begin_scrub().await?;
        submit(values, Command::History(Step::Seal.into())).await?;
        let sealed = values.read(Instant::now() + STEP_WAIT_MAX).await?.applied()?.point().index;
        // That may be a later entry, which the archive would not take by itself.
        submit(values, Command::History(Step::Seal.into())).await?;
        values.scrub_store().await?;
        while self.is_archived && values.local().history()?.is_some_and(|history| history.archived() < sealed) {
            sleep(POLL_INTERVAL).await;
        }
        values.scrub_log(&self.log, segment, sealed).await?;
        submit(values, Command::History(Step::Scrubbed(node, scrub.began.index).into())).await?;
        values.read(Instant::now() + STEP_WAIT_MAX).await?;
        tracing::info!("scrubbed the store and the log");
        Ok(())
    }
}
