//! Passes a connection's writes to the service.

use std::sync::Arc;

use executor::{Error, Retry};
use service::{WriteRequest, Written, admission::callers::KeyExpiry};
use state::command::{Mode, Write};
use tokio::time::Instant;

use super::Pipeline;

impl Pipeline<'_> {
    /// Submits writes to the selected database, and retries after transient errors until the deadline. The writes must not
    /// depend on an earlier read.
    pub(super) async fn write(
        &mut self,
        writes: Arc<[Write]>,
        mode: Mode,
        mut deadline: Instant,
    ) -> Result<Written, Error> {
        self.views.clear();
        let (service, mut retry) = (&self.redis.service, Retry::default());
        loop {
            match service.write(self.request(deadline)?, writes.clone(), mode.clone()).await {
                Ok(written) => return Ok(written),
                Err(failed) => {
                    deadline = deadline.max(self.retry_deadline(self.session.database));
                    retry.after(failed.error.into(), deadline).await?;
                }
            }
        }
    }

    pub(super) fn request(&mut self, deadline: Instant) -> Result<WriteRequest<'_>, Error> {
        Ok(WriteRequest {
            caller: self.session.caller.as_mut().ok_or(Error::NoAuth)?,
            store: self.session.database,
            deadline,
            follows_redirects: false,
            hold: None,
            key_expiry: KeyExpiry::Unchecked,
        })
    }
}
