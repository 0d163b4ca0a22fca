//! Keeps a client whose `SELECT` was refused from using the wrong database.
//!
//! A URL that ends in `/2` is common, because Redis has 16 databases, and a tenant may have two. ioredis and phpredis go on after the refusal, and
//! their commands would reach the data of the application that uses database 0.

use commands::{Command, Error, Op};
use state::{
    databases::{Database, Missing},
    ids::Store,
};

use super::Session;

const NO_DATABASE: Error = Error::text(
    "SELECT was refused on this connection, so this command could reach the wrong database; nothing was done. Use \
     a database that the API key has: `insic limits show` lists them",
);
const NOT_OVER_HTTP: Error =
    Error::text("'select' needs a connection, and is not available over HTTP: use the Redis port");

impl Session {
    /// Notes the result of a `SELECT`, and refuses a command whose database is not the one that its client means.
    pub(crate) fn check_database(&mut self, command: &Command<'_>) -> Result<(), Error> {
        match command.op {
            Op::Select(_) if self.is_http => {
                self.note_refusal(command);
                return Err(NOT_OVER_HTTP);
            }
            // A queued `SELECT` may be discarded.
            Op::Select(_) if self.selected_by(command).is_some() => {
                self.lacks_database &= self.queue.is_some();
                self.has_used_cache |= self.database.store() == Store::Cache;
            }
            Op::Select(_) => self.lacks_database = true,
            _ if self.lacks_database && command.spec.uses_database() => return Err(NO_DATABASE),
            _ => {}
        }
        let Some(known) = &self.caller else { return Ok(()) };
        command.check_offered(&known.caller.entity)?;
        if !command.spec.uses_database() {
            return Ok(());
        }
        let admitted = known.caller.entity.databases.admit(self.database);
        self.is_sent_away |= admitted == Err(Missing::Changed) && !self.is_http;
        Ok(admitted?)
    }

    /// The database that a command selects, if it is a valid `SELECT`.
    pub(crate) fn selected_by(&self, command: &Command<'_>) -> Option<Database> {
        let Op::Select(Ok(number)) = command.op else { return None };
        let databases = self.caller.as_ref().map(|known| known.caller.entity.databases).unwrap_or_default();
        databases.select(number.try_into().ok()?)
    }

    /// Follows the selected number into the databases of a new caller. If it has none, the next command ends the connection.
    pub(crate) fn select_again(&mut self) {
        let selected =
            self.caller.as_ref().and_then(|known| known.caller.entity.databases.select(self.database.number()));
        self.database = selected.unwrap_or(self.database);
    }

    /// Notes that a command was refused before it could run, which matters if it would have changed the database.
    pub(crate) fn note_refusal(&mut self, command: &Command<'_>) {
        if matches!(command.op, Op::Select(_)) {
            self.lacks_database |= self.selected_by(command) != Some(self.database);
        }
    }
}
