//! Runs scripts as reads, on their client's node and beside the commits of their tenant.
//!
//! Nobody knows beforehand whether a script writes. So a request with scripts gets a *trial*: a batch of its own on a linearizable view,
//! which is taken after the request has arrived. Its connection has had the replies to all earlier writes by then. If any step
//! writes or meets a limit, the whole trial is dropped, and the request goes to its queue as if it had just arrived.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use commands::Abort;
use service::admission::callers::{KeyExpiry, KnownCaller};
use timing::{REQUEST_TIME_MAX, TRIAL_TIME_MAX};
use tokio::time::{Instant, timeout_at};

use crate::{
    Executor,
    batch::Batch,
    job::{Job, Origin},
    request::{Request, Response},
};

/// The most trials of one tenant that run at once on a node. Their heaps must leave memory to its batches.
const RUNNING_MAX: u64 = 8;

/// Counts a trial until it is dropped.
struct Running<'a>(&'a AtomicU64);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Executor {
    /// The replies to all steps, if none of them writes.
    pub(crate) async fn try_as_read(&self, request: Request, caller: Arc<KnownCaller>) -> Option<Response> {
        let (store, steps_max, until) = (request.store, request.steps.len(), Instant::now() + TRIAL_TIME_MAX);
        let job = Job::new(request, caller.clone(), until + REQUEST_TIME_MAX, Origin::Connection, Arc::default()).0;
        let mut batch = Batch { steps_max, trial_until: Some(until), ..Batch::new(store, caller, vec![job]) };
        let mut need = Abort::NeedsView(store);
        loop {
            let viewer = (&mut batch.caller, KeyExpiry::Unchecked);
            timeout_at(until, self.provide(&mut batch.views, viewer, need, until)).await.ok()?.ok()?;
            let running = Running(&batch.caller.meter.redis.trials);
            (running.0.fetch_add(1, Relaxed) < RUNNING_MAX).then_some(())?;
            // The batch ends a lap with each step, and the connection's lap must still have all of the time.
            let earlier = fair::lap(Instant::now());
            let ran = batch.begin().and_then(|mut ran| batch.run_on(self, &mut ran).map(|()| ran.responses.pop()));
            let running_ns = ran.iter().flatten().map(|response| response.timing.running_ns).sum::<u64>();
            fair::edit_lap(|lap| {
                *lap = earlier;
                lap.running_ns += running_ns;
            });
            need = match ran {
                Ok(response) => return response.filter(|response| response.ended.len() == steps_max),
                Err(need @ (Abort::NeedsView(_) | Abort::HasExpired(..))) if Instant::now() < until => need,
                Err(_) => return None,
            };
        }
    }
}
