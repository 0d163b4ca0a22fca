//! Passes Redis commands from one protocol to the executor of the other.

use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use state::ids::Keyspace;

use crate::{
    Error, Service,
    admission::{addresses::Client, callers::KnownCaller},
};

/// Commands of an authenticated caller that has no connection.
pub struct Commands {
    /// The caller.
    pub caller: Arc<KnownCaller>,
    /// The client's address, for its rate limit.
    pub client: Client,
    /// The database.
    pub database: Keyspace,
    /// Each command as its name and its arguments.
    pub commands: Vec<Vec<Vec<u8>>>,
    /// Whether the commands are one transaction.
    pub is_atomic: bool,
}

/// Executes [`Commands`].
pub trait CommandExecutor: Send + Sync {
    /// Returns the replies in RESP2. A transaction has one reply: that of `EXEC`, or the first error that prevents it. If
    /// the replies exceed 64 MiB, they are cut off, and the commands without a whole reply may or may not have been
    /// executed.
    fn execute_once(self: Arc<Self>, commands: Commands) -> BoxFuture<'static, Vec<u8>>;
}

impl Service {
    /// Sets the executor of [`Service::execute`]. Only the first call has an effect.
    pub fn execute_with(&self, executor: Weak<dyn CommandExecutor>) {
        self.executor.get_or_init(|| executor);
    }

    /// As [`CommandExecutor::execute_once`]. Fails while the node starts or stops.
    pub async fn execute(&self, commands: Commands) -> Result<Vec<u8>, Error> {
        let executor = self.executor.get().and_then(Weak::upgrade).ok_or(Error::NoLeader)?;
        Ok(executor.execute_once(commands).await)
    }
}
