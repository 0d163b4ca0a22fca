//! Runs the next batch while the last one commits.
//!
//! 1. The batch runs *ahead*: on the view of the last batch, and on that batch's writes. It takes jobs as they arrive. Nothing of it
//!    leaves the worker, neither a write nor a reply.
//! 2. If the commit succeeds, the worker takes a linearizable view. The scope's revision tells whether anything but the commit has
//!    changed a key. If not, the batch has read exactly what this view shows, and is *confirmed*. It then commits like any other.
//! 3. In every other case its results are dropped, and its jobs return to the queue.

use std::{mem, sync::Arc};

use commands::{Abort, Views, WriteBatch};
use service::admission::callers::KeyExpiry;
use timing::COMMIT_TIME_MIN;
use tokio::{task::yield_now, time::Instant};

use crate::{
    Executor,
    batch::{Batch, Ran},
    commit::Committed,
    deadlines::latest_attempt,
    job::QueueId,
};

/// A batch that is not confirmed yet.
pub(crate) struct Ahead {
    id: QueueId,
    batch: Batch,
    ran: Ran,
}

impl Ahead {
    /// Takes over the view and the writes of the batch that is committing.
    pub(crate) fn after(last: &mut Batch, writes: WriteBatch) -> Self {
        let views = mem::take(&mut last.views);
        let batch =
            Batch { views, steps_max: last.steps_max, ..Batch::new(last.store, last.caller.clone(), Vec::new()) };
        Self { id: (last.caller.scope(), last.store), batch, ran: Ran::new(writes, 0) }
    }

    /// Runs arriving jobs until the commit has ended. That must be another task, so that a long step delays no reply.
    pub(crate) async fn run_during<F: Future + Unpin>(&mut self, executor: &Executor, mut commit: F) -> F::Output {
        loop {
            let (id, share) = (self.id, &self.batch.caller.meter.share);
            let is_due = async {
                executor.queues.await_job(id).await;
                yield_now().await;
                share.repay().await;
            };
            tokio::select! {
                biased;
                ended = &mut commit => return ended,
                () = is_due, if self.ran.is_open => self.run_waiting(executor),
            }
        }
    }

    fn run_waiting(&mut self, executor: &Executor) {
        self.batch.run_waiting(executor, &mut self.ran);
    }

    /// Returns the batch if it is confirmed. `last` is the commit before it, if that has succeeded and was the scope's only change.
    pub(crate) async fn confirm(mut self, executor: &Executor, last: Option<Committed>) -> Option<(Batch, Ran)> {
        if let Some(last) = last
            && self.ran.steps > 0
            && self.is_valid(executor, last).await
        {
            // A job that joined now would lack the conditions that the confirmation has added.
            (self.ran.revision, self.ran.is_open) = (last.revision, false);
            return Some((self.batch, self.ran));
        }
        executor.queues.put_back(self.id, self.batch.jobs.into_iter());
        None
    }

    async fn is_valid(&mut self, executor: &Executor, last: Committed) -> bool {
        if let Some(muster) = self.ran.muster.take() {
            muster.wait(self.batch.jobs[0].deadline).await;
        }
        if self.ran.is_open {
            self.run_waiting(executor);
        }
        let ((scope, store), first, mut views) = (self.id, &self.batch.jobs[0], Views::default());
        let until = latest_attempt(first.request.load, first.deadline);
        let mut caller = self.batch.caller.clone();
        executor.provide(&mut views, scope, Abort::NeedsView(store), until).await.is_ok()
            && executor.service.callers.renew_with(&mut caller, KeyExpiry::Checked).is_ok()
            && Arc::ptr_eq(&caller, &self.batch.caller)
            && Instant::now() + COMMIT_TIME_MIN < self.batch.jobs[0].deadline
            && self.ran.writes.confirm(&views, scope, last.revision).unwrap_or(false)
    }
}
