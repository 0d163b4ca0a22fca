//! Executes `FUNCTION`. [`commands::function`] has its rules.

use std::sync::Arc;

use commands::function::Manage;
use executor::{Attempt, Attempted, Error, Operation, Policy, Writes, is_failed_condition};
use resp::reply::Writer;
use state::{
    command::{Mode, Write},
    ids::Store,
};
use timing::OUTAGE_TIME_MAX;

use super::Pipeline;

/// Waits until every node that may execute a call has the libraries.
struct InForce;

impl Operation<Pipeline<'_>> for InForce {
    type Reply = ();

    async fn attempt(&mut self, pipeline: &mut Pipeline<'_>, attempt: &mut Attempt) -> Attempted<()> {
        // The lease of a node that has just failed must run out.
        Ok(Some(pipeline.redis.service.await_in_force(attempt.deadline + OUTAGE_TIME_MAX).await.map(drop)?))
    }
}

impl Pipeline<'_> {
    pub(super) async fn function(&mut self, manage: Manage<'_>) -> Result<(), Error> {
        self.await_earlier().await?;
        let mut has_lost = false;
        let reply = loop {
            self.await_values().await?;
            // The caller is checked after the view was taken, as for a read.
            self.prepare_report().await?;
            match self.with_memory(|it| it.decide(manage, has_lost)).await? {
                (_, Some(write)) if !self.commit(write.clone()).await? => has_lost = true,
                (reply, _) => break reply,
            }
        };
        // Without a write, this command may still acknowledge that of another client.
        if manage.changes() {
            self.submit(&mut InForce, Policy { store: Store::Values, ..self.policy() }).await?;
            self.context.restart();
        }
        let start = self.replies.bytes.len();
        self.replies.bytes.extend(reply);
        self.replies.reserve(start, &self.redis.service, &self.session)
    }

    /// The reply, and the write that it needs.
    fn decide(&self, manage: Manage<'_>, has_lost: bool) -> Result<(Vec<u8>, Option<Write>), Error> {
        self.with_compiler(true, |caller, work| {
            let mut reply = Vec::new();
            let mut writer = Writer::new(&mut reply, self.session.version);
            let write = manage.run((&*self.redis.executor, caller, work), has_lost, &mut writer)?;
            Ok((reply, write))
        })
    }

    /// Returns false if another client has changed the libraries first.
    async fn commit(&mut self, write: Write) -> Result<bool, Error> {
        self.context.renew();
        let mut writes = Writes(&self.redis.executor, None, Arc::new([write]), Mode::Plain);
        match self.submit(&mut writes, Policy { store: Store::Values, ..self.policy() }).await {
            Err(Error::Service(error)) if is_failed_condition(&error) => Ok(false),
            written => written.map(|_| true),
        }
    }
}
