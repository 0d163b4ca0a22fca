//! Keeps a client whose `SELECT` was refused from using the wrong database.
//!
//! A URL that ends in `/2` is common, because Redis has 16 databases. ioredis and phpredis go on after the refusal, and
//! their commands would reach the data of the application that uses database 0.

use std::sync::atomic::Ordering::Relaxed;

use commands::{Command, Error, Op};

use super::Session;
use crate::Redis;

/// The least time between two warnings of a node, in seconds.
const WARNING_INTERVAL_S: u64 = 60;

const NO_DATABASE: Error = Error::text(
    "SELECT was refused on this connection, so this command could reach the wrong database; nothing was done. Use \
     database 0 (the Value Store) or 1 (the Cache). A further application takes a further API key",
);
const NOT_OVER_HTTP: Error =
    Error::text("'select' needs a connection, and is not available over HTTP: use the Redis port");

impl Session {
    /// Notes the result of a `SELECT`, and refuses a command that needs one to have succeeded.
    pub(crate) fn check_database(&mut self, redis: &Redis, command: &Command<'_>) -> Result<(), Error> {
        match (&command.op, redis.options.has_strict_select) {
            (Op::Select(_), _) if self.is_http => {
                self.note_refusal(command);
                return Err(NOT_OVER_HTTP);
            }
            // A queued `SELECT` may be discarded.
            (Op::Select(Ok(_)), _) => self.lacks_database &= self.queue.is_some(),
            (Op::Select(Err(_)), _) => self.lacks_database = true,
            _ if !self.lacks_database || !command.spec.uses_database() => {}
            (Op::Flush, _) | (_, true) => return Err(NO_DATABASE),
            (_, false) => self.warn_of_wrong_database(redis),
        }
        Ok(())
    }

    /// Notes that a command was refused before it could run, which matters if it would have changed the database.
    pub(crate) fn note_refusal(&mut self, command: &Command<'_>) {
        if let Op::Select(database) = &command.op {
            self.lacks_database |= database.as_ref().ok() != Some(&self.database);
        }
    }

    fn warn_of_wrong_database(&self, redis: &Redis) {
        let (due_s, now_s) = (&redis.select_warning_due_s, redis.service.env.monotonic().as_secs());
        let postpone = |due_s| (due_s <= now_s).then_some(now_s + WARNING_INTERVAL_S);
        if let Some(known) = &self.caller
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
