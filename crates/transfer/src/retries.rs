//! Executes Redis commands over HTTP, and repeats those that a node has refused for the moment.
//!
//! The SDK retries only for a few seconds, and never after a command's own error. An import or export should outlast more.

use std::time::Duration;

use insidb_client::{Code, Error, Keyspace, Reply, Store};
use resp::cause::Cause;
use tokio::time::{Instant, sleep};

use crate::command::Command;

/// A command is repeated for this long, with `PAUSE` in between. A count would multiply with the SDK's own retries.
const REPEAT_TIME_MAX: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(200);

/// Executes reads. They are also repeated after a lost reply, and once after any error reply: when the SDK retries, a
/// reply that was too large for the cluster to keep comes back as an error.
pub(crate) async fn read<S: Keyspace>(commands: Vec<Command>, store: &Store<S>) -> Result<Vec<Reply>, Error> {
    let (mut replies, mut is_repeat, deadline) = (Vec::new(), false, Instant::now() + REPEAT_TIME_MAX);
    loop {
        let result = store.pipeline(commands[replies.len()..].to_vec()).await;
        let has_time = Instant::now() < deadline;
        match result {
            Ok(more) => {
                let is_final = |reply: &Reply| match reply {
                    Reply::Error(error) => is_repeat && !(has_time && is_passing(error)),
                    _ => true,
                };
                replies.extend(more.into_iter().take_while(is_final));
                is_repeat = true;
            }
            Err(error) if has_time && (matches!(error, Error::OutcomeUnknown { .. }) || is_refused_for_now(&error)) => {
            }
            Err(error) => return Err(error),
        }
        if replies.len() == commands.len() {
            return Ok(replies);
        }
        sleep(PAUSE).await;
    }
}

/// Executes a transaction. Its refusal and an unknown outcome are errors of the request.
pub(crate) async fn write<S: Keyspace>(commands: &[Command], store: &Store<S>) -> Result<Vec<Reply>, Error> {
    repeat(false, async || store.transaction(commands.to_vec()).await).await
}

/// Repeats a request while it is refused for the moment. One that `only_reads` is also repeated after a lost response.
pub(crate) async fn repeat<T>(only_reads: bool, request: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
    let deadline = Instant::now() + REPEAT_TIME_MAX;
    let may_repeat =
        |error: &_| is_refused_for_now(error) || (only_reads && matches!(error, Error::OutcomeUnknown { .. }));
    loop {
        match request().await {
            Err(error) if Instant::now() < deadline && may_repeat(&error) => sleep(PAUSE).await,
            result => return result,
        }
    }
}

/// Whether a request had no effect, and may succeed later. A cluster that takes no idempotency key with commands reports
/// these causes as a command's error, with status 400.
fn is_refused_for_now(error: &Error) -> bool {
    let Error::Refused(refusal) = error else { return false };
    matches!(refusal.code, Some(Code::NoLeader | Code::NoQuorum | Code::Overloaded))
        || (refusal.status == 400 && is_passing(&refusal.detail))
}

/// Whether a command had no effect, and may succeed later.
fn is_passing(error: &str) -> bool {
    matches!(Cause::of(error), Some(Cause::RateLimited | Cause::NoLeader | Cause::Overloaded | Cause::TryAgain))
}
