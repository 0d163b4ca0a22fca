//! Redis clients, which send the same operations as the HTTP clients.
//!
//! Compare-and-swap is done in three ways, which must be equivalent: with an option of `SET`, with a script, and with a
//! `WATCH` transaction.
//!
//! A Redis reply does not name the Cache's generation. So the client reads it over HTTP before and after an operation
//! on the Cache, and records the outcome as unknown if the two differ or cannot be read.

use std::{collections::HashMap, io};

use insidb_client::{Client, Code};
use insidb_oracle::{Answer, Request, Store};
use insidb_testkit::redis::Reply;
use tokio::time::timeout;

use crate::{
    clients::{ANSWER_WAIT_MAX, Heard, PREFIX, Tenant},
    cluster::Addresses,
    connection, value,
};

const SWAP: &str = "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
redis.call('SET', KEYS[1], ARGV[2])
return 1";

/// How a swap is done.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Swap {
    Option,
    Script,
    Transaction,
}

impl Swap {
    pub(crate) const ALL: [Self; 3] = [Self::Option, Self::Script, Self::Transaction];
}

/// Whether the request can be sent over Redis. `INCR` rejects numbers with leading zeros.
pub(crate) fn can_ask(key: &str, request: Request) -> bool {
    match request {
        Request::Bump(_) => key == format!("{PREFIX}/sum"),
        Request::Expire(_) => false,
        Request::Get | Request::Set(_) | Request::SetNx(_) | Request::Cas { .. } | Request::Delete => true,
    }
}

/// The connections of one client.
#[derive(Default)]
pub(crate) struct Connections(HashMap<(usize, String, Store), Connection>);

/// Connections that are kept at most.
const CONNECTIONS_MAX: usize = 24;

impl Connections {
    /// Sends one request to one node. `Err` means a reply that is invalid under any fault.
    pub(crate) async fn ask(
        &mut self,
        (node, addresses): (usize, Addresses),
        tenant: &Tenant,
        http: &Client,
        (store, key, request): (Store, &str, Request),
        swap: Swap,
    ) -> Result<Heard, String> {
        let before = generation(http, store).await;
        let place = (node, tenant.name.clone(), store);
        let connection = match self.0.remove(&place) {
            Some(connection) => Ok(connection),
            None => Connection::login(addresses, tenant, store).await,
        };
        let mut connection = match connection {
            Ok(connection) => connection,
            Err(Failed::Broken(reason)) => return Ok(Heard::Unreachable(reason)),
            Err(Failed::Said(error)) => return hear(&error),
        };
        let answer = match timeout(ANSWER_WAIT_MAX, connection.perform(key, request, swap)).await {
            Ok(Ok(answer)) => answer?,
            Ok(Err(Failed::Said(error))) => return hear(&error),
            Ok(Err(Failed::Broken(reason))) => return Ok(Heard::Unknown(reason)),
            Err(_) => return Ok(Heard::Unknown("no answer in time".to_owned())),
        };
        if self.0.len() == CONNECTIONS_MAX {
            self.0.clear();
        }
        self.0.insert(place, connection);
        let after = generation(http, store).await;
        if store == Store::Cache && (before.is_none() || before != after) {
            return Ok(Heard::Unknown("of no known generation".to_owned()));
        }
        Ok(Heard::Answer(answer, after))
    }
}

/// The Cache generation that a node currently uses.
async fn generation(http: &Client, store: Store) -> Option<u64> {
    if store == Store::Values {
        return None;
    }
    http.cache().get(&format!("{PREFIX}/none")).await.ok()?.cache_generation
}

/// Translates an error into the operation's result.
fn hear(error: &str) -> Result<Heard, String> {
    let code = error.split(' ').next().unwrap_or_default();
    match code {
        "NOAUTH" | "WRONGPASS" => Ok(Heard::Refused(Code::Unauthorized.to_string())),
        "MASTERDOWN" | "OOM" | "MISCONF" => Ok(Heard::Refused(code.to_owned())),
        _ if error.starts_with("ERR outcome unknown") => Ok(Heard::Unknown(error.to_owned())),
        _ if error.contains("nothing was done") => Ok(Heard::Refused(error.to_owned())),
        _ => Err(format!("refused with {error:?}")),
    }
}

/// Why there is no answer.
enum Failed {
    /// The connection broke or could not be established.
    Broken(String),
    /// The node answered with an error.
    Said(String),
}

impl From<io::Error> for Failed {
    fn from(error: io::Error) -> Self {
        Self::Broken(error.to_string())
    }
}

/// A connection that has authenticated.
struct Connection(connection::Connection);

impl Connection {
    async fn login(node: Addresses, tenant: &Tenant, store: Store) -> Result<Self, Failed> {
        let connect = timeout(ANSWER_WAIT_MAX, connection::Connection::open(node.resp)).await;
        let mut connection = Self(connect.map_err(|_| Failed::Broken("no connection in time".to_owned()))??);
        let database = if store == Store::Values { "0" } else { "1" };
        let login = async {
            connection.call(&["AUTH", &tenant.key]).await?;
            connection.call(&["SELECT", database]).await
        };
        timeout(ANSWER_WAIT_MAX, login).await.map_err(|_| Failed::Broken("no answer in time".to_owned()))??;
        Ok(connection)
    }

    async fn call(&mut self, words: &[&str]) -> Result<Reply, Failed> {
        match self.0.call(words).await? {
            Reply::Error(error) => Err(Failed::Said(error)),
            reply => Ok(reply),
        }
    }

    /// Sends one operation. The inner error means a reply that is invalid under any fault.
    async fn perform(&mut self, key: &str, request: Request, swap: Swap) -> Result<Result<Answer, String>, Failed> {
        let reply = match request {
            Request::Get => self.call(&["GET", key]).await?,
            Request::Set(new) => self.call(&["SET", key, &value::text(new)]).await?,
            Request::SetNx(new) => self.call(&["SETNX", key, &value::text(new)]).await?,
            Request::Delete => self.call(&["DEL", key]).await?,
            Request::Bump(by) => self.call(&["INCRBY", key, &by.to_string()]).await?,
            Request::Cas { old, new } => self.swap(key, &value::text(old), &value::text(new), swap).await?,
            Request::Expire(_) => unreachable!("no client asks for it"),
        };
        Ok(match (request, &reply) {
            (Request::Get, Reply::Null) => Ok(Answer::Content(None)),
            (Request::Get, Reply::Text(text)) => value::number(text)
                .filter(|number| value::text(*number) == *text)
                .map(|number| Answer::Content(Some(number)))
                .ok_or_else(|| format!("a value that nobody wrote, of {} bytes", text.len())),
            (Request::Set(_), Reply::Text(text)) if text == "OK" => Ok(Answer::Done),
            (Request::Delete, Reply::Integer(0 | 1)) => Ok(Answer::Done),
            (Request::SetNx(_) | Request::Cas { .. }, Reply::Integer(met @ (0 | 1))) => Ok(Answer::Met(*met == 1)),
            (Request::Bump(_), Reply::Integer(sum)) => Ok(Answer::Sum(*sum)),
            _ => Err(format!("answered with {reply:?}")),
        })
    }

    /// Compare-and-swap. Replies 1 on success, and 0 if the key held another value.
    async fn swap(&mut self, key: &str, old: &str, new: &str, swap: Swap) -> Result<Reply, Failed> {
        match swap {
            Swap::Option => match self.call(&["SET", key, new, "IFEQ", old]).await? {
                Reply::Null => Ok(Reply::Integer(0)),
                Reply::Text(text) if text == "OK" => Ok(Reply::Integer(1)),
                reply => Ok(reply),
            },
            Swap::Script => self.call(&["EVAL", SWAP, "1", key, old, new]).await,
            Swap::Transaction => loop {
                self.call(&["WATCH", key]).await?;
                if self.call(&["GET", key]).await? != Reply::Text(old.to_owned()) {
                    self.call(&["UNWATCH"]).await?;
                    return Ok(Reply::Integer(0));
                }
                self.call(&["MULTI"]).await?;
                self.call(&["SET", key, new]).await?;
                match self.call(&["EXEC"]).await? {
                    Reply::Aggregate(_) => return Ok(Reply::Integer(1)),
                    Reply::Null => {}
                    reply => return Ok(reply),
                }
            },
        }
    }
}
