//! Redis commands over HTTP, which is how programs use hashes, sets, sorted sets, lists and streams.

use api::path;
use api::redis::{self, Argument, Executed};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use reqwest::Method;

use crate::call::{Call, Effect, Listener};
use crate::client::unreadable;
use crate::error::Error;
use crate::options::Value;
use crate::store::{Keyspace, Store};

/// The reply to a Redis command, as in RESP2.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reply {
    /// No value.
    Null,
    /// An integer.
    Integer(i64),
    /// A string of any bytes.
    Bytes(Vec<u8>),
    /// An array. A hash is its fields and values in turn.
    Array(Vec<Reply>),
    /// The command has failed. The message begins with its code, such as `ERR` or `WRONGTYPE`.
    Error(String),
}

impl Reply {
    /// `None` if the reply is malformed.
    fn read(executed: Executed) -> Option<Self> {
        match executed {
            Executed::Result(redis::Reply::Text(text)) if text == "OK" => Some(Self::Bytes(text.into_bytes())),
            Executed::Result(reply) => Self::decode(reply),
            Executed::Error(error) => Some(Self::Error(error)),
            _ => None,
        }
    }

    fn decode(reply: redis::Reply) -> Option<Self> {
        Some(match reply {
            redis::Reply::Null => Self::Null,
            redis::Reply::Integer(number) => Self::Integer(number),
            redis::Reply::Text(base64) => Self::Bytes(STANDARD.decode(base64).ok()?),
            redis::Reply::Array(replies) => Self::Array(replies.into_iter().map(Self::decode).collect::<Option<_>>()?),
            redis::Reply::Error { error } => Self::Error(error),
            _ => return None,
        })
    }
}

impl<S: Keyspace> Store<S> {
    /// Executes Redis commands in order, and returns one reply for each. The request has an idempotency key, so it is
    /// retried like any other write, and no command is executed twice. After a retry, a reply that was too large for the
    /// cluster to keep is a [`Reply::Error`], although its command was executed.
    ///
    /// ```no_run
    /// # async fn example(client: insidb_client::Client) -> Result<(), insidb_client::Error> {
    /// let replies = client.values().pipeline([["SADD", "tags", "new"], ["SISMEMBER", "tags", "new"]]).await?;
    /// assert_eq!(replies[1], insidb_client::Reply::Integer(1));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`Error`]. The error of a single command is its [`Reply::Error`].
    pub async fn pipeline(
        &self,
        commands: impl IntoIterator<Item = impl IntoIterator<Item = impl Into<Value>>>,
    ) -> Result<Vec<Reply>, Error> {
        self.execute(path::PIPELINE, arguments(commands)).await
    }

    /// As [`Store::pipeline`], but the commands are one transaction, as between `MULTI` and `EXEC`.
    ///
    /// # Errors
    /// `command_failed` if the transaction as a whole has failed; see [`Error`].
    pub async fn transaction(
        &self,
        commands: impl IntoIterator<Item = impl IntoIterator<Item = impl Into<Value>>>,
    ) -> Result<Vec<Reply>, Error> {
        self.execute(path::MULTI_EXEC, arguments(commands)).await
    }

    async fn execute(&self, form: &str, commands: Vec<Vec<Argument>>) -> Result<Vec<Reply>, Error> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        let route = match self.number() {
            Some(_) => self.path(&[path::REDIS, form].concat()),
            None => format!("{}/{}{form}", path::REDIS, S::DATABASE),
        };
        let call = Call::new(Listener::Public, Effect::Write, Method::POST, &route).json(&commands);
        let success = self.client().write(Call { wants_base64: true, ..call }).await?;
        let executed = serde_json::from_slice::<Vec<Executed>>(&success.body).ok();
        let replies = executed.and_then(|executed| executed.into_iter().map(Reply::read).collect::<Option<Vec<_>>>());
        replies.filter(|replies| replies.len() == commands.len()).ok_or_else(|| unreadable(Effect::Write, success))
    }
}

fn arguments(commands: impl IntoIterator<Item = impl IntoIterator<Item = impl Into<Value>>>) -> Vec<Vec<Argument>> {
    let argument = |value| match value {
        Value::Text(text) => Argument::Text(text),
        Value::Bytes(bytes) => Argument::Bytes { base64: STANDARD.encode(bytes) },
    };
    commands.into_iter().map(|command| command.into_iter().map(Into::into).map(argument).collect()).collect()
}
