//! Passes a connection's writes to the service.

use std::sync::Arc;

use service::{WriteRequest, Written, admission::callers::KeyExpiry};
use state::{
    command::{Mode, Write},
    ids::Keyspace,
};
use tokio::time::{Instant, sleep};

use super::{Error, PAUSE, Pipeline};

impl Pipeline<'_> {
    /// Submits writes to the selected database, and retries after transient errors until the deadline. The writes must not depend
    /// on an earlier read.
    pub(super) async fn write_retrying(
        &mut self,
        writes: Arc<[Write]>,
        mode: Mode,
        deadline: Instant,
    ) -> Result<Written, Error> {
        loop {
            let (service, database) = (&self.redis.service, self.session.database);
            let written = service.write(self.request(database, deadline)?, writes.clone(), mode.clone()).await;
            match written.map_err(|failed| Error::from(failed.error)) {
                Err(error) if error.is_transient() && Instant::now() + PAUSE < deadline => sleep(PAUSE).await,
                done => return done,
            }
        }
    }

    pub(super) fn request(&mut self, keyspace: Keyspace, deadline: Instant) -> Result<WriteRequest<'_>, Error> {
        let caller = self.session.caller.as_mut().ok_or(Error::NoAuth)?;
        Ok(WriteRequest {
            caller,
            keyspace,
            deadline,
            follows_redirects: false,
            hold: None,
            key_expiry: KeyExpiry::Unchecked,
        })
    }
}
