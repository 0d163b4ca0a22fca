//! Passes Redis commands from one protocol to the executor of the other.

use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use state::{command::Once, ids::Store, moves::Relay};

use crate::{
    Error, Service,
    admission::{addresses::Client, callers::KnownCaller},
    ledger::Held,
};

/// Commands of an authenticated caller that has no connection.
pub struct Commands {
    /// The caller.
    pub caller: Arc<KnownCaller>,
    /// The client's address, for its rate limit.
    pub client: Client,
    /// The database.
    pub database: Store,
    /// Each command as its name and its arguments, or why it could not be read.
    pub commands: Vec<Result<Vec<Vec<u8>>, String>>,
    /// The reservation of their memory, from [`InFlight::work_bytes`](crate::ledger::InFlight::work_bytes).
    pub held: Held,
    /// Whether the commands are one transaction.
    pub is_atomic: bool,
    /// Whether commands that may write are refused.
    pub is_readonly: bool,
    /// Identifies the request, if it has an idempotency key.
    pub once: Option<Once>,
}

/// The replies to [`Commands`].
pub struct Replies {
    /// One reply for each command. A transaction has one: that of `EXEC`, or the first error that prevents it. Each is
    /// built when it is taken.
    pub each: Box<dyn Iterator<Item = Reply> + Send>,
    /// About the size of all replies.
    pub bytes: usize,
    /// At least the number of their strings, numbers and arrays.
    pub elements: usize,
    /// Set if a command has an unknown outcome, or if the last error was a refusal for the rate limit or for rights. An
    /// error inside a transaction or a script is no such refusal.
    pub refusal: Option<Error>,
}

/// The reply to a Redis command, with the types of RESP2.
#[derive(Debug, PartialEq, Eq)]
pub enum Reply {
    /// No value.
    Null,
    /// An integer.
    Integer(i64),
    /// A string or a status.
    Bytes(Vec<u8>),
    /// Several replies.
    Array(Vec<Self>),
    /// An error, which begins with its code.
    Error(String),
}

/// Executes [`Commands`].
pub trait CommandExecutor: Send + Sync {
    /// Executes the commands. Those whose replies would exceed 64 MiB get an error, and may or may not have been executed.
    ///
    /// # Errors
    /// Only with an idempotency key: why the request has ended early, and should be repeated.
    fn execute(self: Arc<Self>, commands: Commands) -> BoxFuture<'static, Result<Replies, Error>>;

    /// Checks that each URL of a relay leads to its cluster.
    ///
    /// # Errors
    /// A sentence for the admin about the first URL that does not.
    fn probe(self: Arc<Self>, relay: Relay) -> BoxFuture<'static, Result<(), String>>;
}

impl Service {
    /// Sets the executor of [`Service::execute`]. Only the first call has an effect.
    pub fn execute_with(&self, executor: Weak<dyn CommandExecutor>) {
        self.executor.get_or_init(|| executor);
    }

    /// As [`CommandExecutor::execute`]. Fails while the node starts or stops.
    pub async fn execute(&self, commands: Commands) -> Result<Replies, Error> {
        self.command_executor()?.execute(commands).await
    }

    pub(crate) fn command_executor(&self) -> Result<Arc<dyn CommandExecutor>, Error> {
        self.executor.get().and_then(Weak::upgrade).ok_or(Error::NoLeader)
    }
}
