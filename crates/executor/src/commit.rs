//! Commits the writes of a batch of transactions, and answers its jobs.

use std::sync::Arc;

use consensus::WriteHold;
use service::{WriteRequest, Written, admission::callers::KeyExpiry};
use state::{
    command::{Atomic, Mode, Write},
    usage::Intent,
};
use tokio::time::Instant;

use crate::{Executor, batch::Batch, job::Job, request::Response};

/// What a batch submits.
pub(crate) type Commit = (Arc<[Write]>, Mode, Intent);

/// A commit that changes nothing.
pub(crate) fn empty() -> Commit {
    (Arc::default(), Mode::Atomic(Atomic::default()), Intent::default())
}

impl Batch {
    /// As [`Service::write`](service::Service::write). The jobs that write must be claimed, and stay so unless they had no effect.
    pub(crate) async fn submit(
        &mut self,
        executor: &Executor,
        (writes, mode, intent): Commit,
        (deadline, hold): (Instant, Option<&WriteHold>),
    ) -> Result<Option<Written>, service::Error> {
        let request = WriteRequest {
            hold,
            key_expiry: KeyExpiry::Checked,
            intent,
            evicted_bytes: Some(&mut self.evicted_bytes),
            ..WriteRequest::new(&mut self.caller, self.store, deadline)
        };
        // Only atomic writes have results that tell what they have changed.
        let is_observed = self.jobs.last().is_some_and(|last| last.request.is_observed);
        let mode = if is_observed && matches!(mode, Mode::Plain) { Mode::Atomic(Atomic::default()) } else { mode };
        let written = executor.service.write(request, writes, mode).await.map_err(|failed| failed.error);
        if !matches!(written, Ok(Some(_)) | Err(service::Error::OutcomeUnknown)) {
            self.jobs.iter().for_each(Job::release);
        }
        written
    }

    /// Answers all jobs, once their commit has succeeded.
    pub(crate) fn respond(&mut self, mut responses: Vec<Response>, written: &Written) {
        // An observed step that writes is the last of its batch, and the only one that writes.
        if let Some(footprint) = responses.last_mut().and_then(|last| last.footprint.as_mut())
            && let changes @ 1.. = written.results.iter().flatten().filter(|result| result.changed).count() as u64
        {
            footprint.commit = Some((self.store, written.revision + 1 - changes..=written.revision));
        }
        for (job, mut response) in self.jobs.drain(..).zip(responses) {
            response.published = response.published.map(|_| position_of_messages(written));
            job.respond(response);
        }
    }
}

/// The position in the log of a batch that has published. A batch has no additions, so only messages have a sum.
fn position_of_messages(written: &Written) -> u64 {
    let last = || written.results.iter().rev().find_map(|result| result.as_ref().ok()?.sum);
    written.sum.or_else(last).map_or(0, i64::cast_unsigned)
}
