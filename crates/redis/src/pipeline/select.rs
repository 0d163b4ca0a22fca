//! Keeps a client whose `SELECT` was refused from using the wrong database.
//!
//! A URL that ends in `/2` is common, because Redis has 16 databases. ioredis and phpredis go on after the refusal, and
//! their commands would reach the data of the application that uses database 0.

use std::sync::atomic::Ordering::Relaxed;

use commands::{Command, Error, Op};

use super::Pipeline;

/// The least time between two warnings of a node, in seconds.
const WARNING_INTERVAL_S: u64 = 60;

const NO_DATABASE: Error = Error::text(
    "SELECT was refused on this connection, so no database is selected; nothing was done. Use database 0 (the Value \
     Store) or 1 (the Cache). A further application takes a further API key",
);

impl Pipeline<'_> {
    /// Notes the result of a `SELECT`, and refuses a command that needs one to have succeeded.
    pub(super) fn check_database(&mut self, command: &Command<'_>) -> Result<(), Error> {
        match (&command.op, self.redis.has_strict_select) {
            // A queued `SELECT` may be discarded.
            (Op::Select(Ok(_)), _) => self.session.lacks_database &= self.queue.is_some(),
            (Op::Select(Err(_)), _) => self.session.lacks_database = true,
            _ if !self.session.lacks_database || !command.spec.uses_database() => {}
            (Op::Flush, _) | (_, true) => return Err(NO_DATABASE),
            (_, false) => self.warn_of_wrong_database(),
        }
        Ok(())
    }

    fn warn_of_wrong_database(&self) {
        let (due_s, now_s) = (&self.redis.select_warning_due_s, self.redis.service.env.monotonic().as_secs());
        let postpone = |due_s| (due_s <= now_s).then_some(now_s + WARNING_INTERVAL_S);
        if let Some(known) = &self.session.caller
            && due_s.fetch_update(Relaxed, Relaxed, postpone).is_ok()
        {
            tracing::warn!(
                key_uuid = %known.caller.entity.id,
                key_name = ?known.caller.entity.name,
                "a Redis client goes on in another database after a refused SELECT: correct its URL, and set resp_strict_select"
            );
        }
    }
}
