//! Executes Redis commands over HTTP, and repeats those that a node has refused for the moment.

use std::time::Duration;

use insidb_client::{Error, Keyspace, Reply, Store};
use tokio::time::sleep;

use crate::members::Command;

/// A command is tried this often, with `PAUSE` in between.
const TRIES: u32 = 100;
const PAUSE: Duration = Duration::from_millis(200);

/// Executes reads. They are also repeated after a lost reply.
pub(crate) async fn read<S: Keyspace>(commands: Vec<Command>, store: &Store<S>) -> Result<Vec<Reply>, Error> {
    let (mut replies, mut tries) = (Vec::new(), 0);
    loop {
        tries += 1;
        match store.pipeline(commands[replies.len()..].to_vec()).await {
            Ok(more) => {
                let is_final =
                    |reply: &Reply| tries >= TRIES || !matches!(reply, Reply::Error(error) if is_passing(error));
                replies.extend(more.into_iter().take_while(is_final));
            }
            Err(Error::OutcomeUnknown { .. }) if tries < TRIES => {}
            Err(error) => return Err(error),
        }
        if replies.len() == commands.len() {
            return Ok(replies);
        }
        sleep(PAUSE).await;
    }
}

/// Executes one write. As a transaction, its refusal and an unknown outcome are errors of the request.
pub(crate) async fn write<S: Keyspace>(command: Command, store: &Store<S>) -> Result<Reply, Error> {
    for _ in 1..TRIES {
        match store.transaction([command.clone()]).await {
            Err(Error::Refused(refusal)) if refusal.status == 400 && is_passing(&refusal.detail) => sleep(PAUSE).await,
            result => return Ok(result?.remove(0)),
        }
    }
    Ok(store.transaction([command]).await?.remove(0))
}

/// Whether a command had no effect, and may succeed later.
fn is_passing(error: &str) -> bool {
    ["rate limit exceeded", "try again", "took too long"].iter().any(|words| error.contains(words))
}
