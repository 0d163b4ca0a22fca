//! Commits the writes of a batch, and answers its jobs.

use std::sync::Arc;

use consensus::WriteHold;
use service::{
    WriteRequest, Written,
    admission::callers::{KeyExpiry, KnownCaller},
};
use state::{
    command::{Atomic, Mode, Write},
    ids::Store,
};
use tokio::time::Instant;

use crate::{Executor, job::Job, request::Response};

/// It owns all that it needs, so that it can go on in a task of its own while the next batch runs.
pub(crate) struct Commit {
    pub(crate) executor: Arc<Executor>,
    pub(crate) store: Store,
    pub(crate) caller: Arc<KnownCaller>,
    pub(crate) deadline: Instant,
    pub(crate) hold: Option<Arc<WriteHold>>,
    /// Those that write are claimed.
    pub(crate) jobs: Vec<Job>,
    pub(crate) responses: Vec<Response>,
}

/// What a commit has done to its scope's revision, which each change of a key raises.
#[derive(Clone, Copy)]
pub(crate) struct Committed {
    pub(crate) revision: u64,
    /// A lower bound on the changes that its writes have made.
    pub(crate) changes: u64,
}

/// After an error, no job has its response.
pub(crate) type Outcome = Result<Committed, (service::Error, Commit)>;

impl Commit {
    pub(crate) async fn submit(
        mut self,
        (writes, mode, intent): (Arc<[Write]>, Mode, state::usage::Intent),
    ) -> Outcome {
        let request = WriteRequest {
            hold: self.hold.as_deref(),
            key_expiry: KeyExpiry::Checked,
            intent,
            ..WriteRequest::new(&mut self.caller, self.store, self.deadline)
        };
        // A single write has no result that tells this.
        let changes_min = usize::from(writes.first().is_some_and(Write::always_changes));
        let is_observed = self.jobs.last().is_some_and(|last| last.request.is_observed);
        let mode = if is_observed && matches!(mode, Mode::Plain) { Mode::Atomic(Atomic::default()) } else { mode };
        let written = match self.executor.service.write(request, writes, mode).await {
            Ok(written) => written,
            Err(failed) => {
                if !matches!(failed.error, service::Error::OutcomeUnknown) {
                    self.jobs.iter().for_each(Job::release);
                }
                return Err((failed.error, self));
            }
        };
        let changes = written.results.iter().flatten().filter(|result| result.changed).count().max(changes_min) as u64;
        // An observed step that writes is the last of its batch, and the only one that writes.
        let footprint = self.responses.last_mut().and_then(|last| last.footprint.as_mut());
        if let Some(footprint) = footprint.filter(|_| changes > 0) {
            footprint.commit = Some((self.store, written.revision + 1 - changes..=written.revision));
        }
        for (job, mut response) in self.jobs.into_iter().zip(self.responses) {
            response.published = response.published.map(|_| position_of_messages(&written));
            job.respond(response);
        }
        Ok(Committed { revision: written.revision, changes })
    }
}

impl Committed {
    /// Whether nothing but the commit's writes has changed the scope since it had this revision.
    pub(crate) fn is_all_since(self, revision: u64) -> bool {
        self.revision == revision + self.changes
    }
}

/// The position in the log of a batch that has published. A batch has no additions, so only messages have a sum.
fn position_of_messages(written: &Written) -> u64 {
    let last = || written.results.iter().rev().find_map(|result| result.as_ref().ok()?.sum);
    written.sum.or_else(last).map_or(0, i64::cast_unsigned)
}
