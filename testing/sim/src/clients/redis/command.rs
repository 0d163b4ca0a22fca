//! The Redis commands on one key: their words, and what their replies mean for the oracle's register.

use insidb_oracle::{Answer, Content, Request};
use resp::answer::Answer as Reply;

use crate::clients::{is_counter, text};

pub(super) const READ: &str = "return redis.call('GET', KEYS[1])";
pub(super) const SWAP: &str = "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end \
    redis.call('SET', KEYS[1], ARGV[2]) return 1";
pub(super) const EXCHANGE: &str =
    "local old = redis.call('GET', KEYS[1]) redis.call('SET', KEYS[1], ARGV[1]) return old";
pub(super) const ADD: &str = "local sum = (redis.call('GET', KEYS[1]) or 0) + ARGV[1] \
    redis.call('SET', KEYS[1], string.format('%.0f', sum)) return sum";
pub(super) const SCRIPTS: [&str; 4] = [READ, SWAP, EXCHANGE, ADD];

/// A command on one key.
#[derive(Clone, Debug)]
pub(super) struct Command {
    pub(super) key: String,
    pub(super) verb: Verb,
    /// A number that no other command has. A write stores it.
    pub(super) value: i64,
}

/// What a command does.
#[derive(Clone, Copy, Debug)]
pub(super) enum Verb {
    Get,
    Set {
        ttl_ms: Option<u64>,
    },
    SetNx,
    Del,
    GetSet,
    GetDel,
    IncrBy(i64),
    /// The script [`READ`].
    Read,
    /// The script [`SWAP`].
    Swap {
        old: i64,
    },
    /// The script [`EXCHANGE`].
    Exchange,
    /// The script [`ADD`].
    Add(i64),
    /// A `SET` in a transaction that watches the key. The client has read `old` after its `WATCH`.
    SetWatched {
        old: Content,
    },
}

impl Command {
    pub(super) fn script(&self) -> Option<&'static str> {
        match self.verb {
            Verb::Read => Some(READ),
            Verb::Swap { .. } => Some(SWAP),
            Verb::Exchange => Some(EXCHANGE),
            Verb::Add(_) => Some(ADD),
            _ => None,
        }
    }

    pub(super) fn ttl_ms(&self) -> Option<u64> {
        if let Verb::Set { ttl_ms } = self.verb { ttl_ms } else { None }
    }

    /// The command's name and arguments. A script is called by its `digest` if there is one.
    pub(super) fn words(&self, scale: u64, digest: Option<&str>) -> Vec<String> {
        let text = |number| text(number, is_counter(&self.key), scale);
        let (name, arguments) = match self.verb {
            Verb::Get => ("GET", vec![]),
            Verb::Set { ttl_ms: Some(ttl_ms) } => ("SET", vec![text(self.value), "PX".to_owned(), ttl_ms.to_string()]),
            Verb::Set { ttl_ms: None } | Verb::SetWatched { .. } => ("SET", vec![text(self.value)]),
            Verb::SetNx => ("SETNX", vec![text(self.value)]),
            Verb::Del => ("DEL", vec![]),
            Verb::GetSet => ("GETSET", vec![text(self.value)]),
            Verb::GetDel => ("GETDEL", vec![]),
            Verb::IncrBy(amount) => ("INCRBY", vec![amount.to_string()]),
            Verb::Read => ("EVAL", vec![]),
            Verb::Swap { old } => ("EVAL", vec![text(old), text(self.value)]),
            Verb::Exchange => ("EVAL", vec![text(self.value)]),
            Verb::Add(amount) => ("EVAL", vec![amount.to_string()]),
        };
        let head = match (self.script(), digest) {
            (Some(_), Some(digest)) => vec!["EVALSHA", digest, "1", &self.key],
            (Some(script), None) => vec![name, script, "1", &self.key],
            (None, _) => vec![name, &self.key],
        };
        head.into_iter().map(str::to_owned).chain(arguments).collect()
    }

    /// The effect that the command may have, as far as it is known without a reply.
    pub(super) fn request(&self) -> Request {
        match self.verb {
            Verb::Get | Verb::Read => Request::Get,
            Verb::Set { .. } | Verb::GetSet | Verb::Exchange => Request::Set(self.value),
            Verb::SetNx => Request::SetNx(self.value),
            Verb::Del | Verb::GetDel => Request::Delete,
            Verb::IncrBy(amount) | Verb::Add(amount) => Request::Bump(amount),
            Verb::Swap { old } => Request::Cas { old, new: self.value },
            Verb::SetWatched { old } => self.replace(old),
        }
    }

    /// The operations that the command was, by its reply. Returns `None` if the command cannot have that reply.
    pub(super) fn answered(&self, reply: &Reply<'_>) -> Option<Vec<(Request, Answer)>> {
        let answer = match (self.verb, reply) {
            (Verb::Get | Verb::Read, _) => Answer::Content(content(reply)?),
            (Verb::Set { .. }, Reply::Bytes(b"OK")) | (Verb::Del, Reply::Integer(1)) => Answer::Done,
            (Verb::SetWatched { .. }, Reply::Bytes(b"OK")) => Answer::Met(true),
            (Verb::SetNx | Verb::Swap { .. }, Reply::Integer(met @ (0 | 1))) => Answer::Met(*met == 1),
            (Verb::IncrBy(_) | Verb::Add(_), Reply::Integer(sum)) => Answer::Sum(*sum),
            (Verb::GetSet | Verb::Exchange, _) => {
                return Some(vec![(self.replace(content(reply)?), Answer::Met(true))]);
            }
            (Verb::Del, Reply::Integer(0)) | (Verb::GetDel, Reply::Null) => {
                return Some(vec![(Request::Get, Answer::Content(None))]);
            }
            // The register has no request that reads and deletes. A swap to a value that nobody ever sees, and then the
            // expiry of that value, have the same effect.
            (Verb::GetDel, _) => {
                let swap = (self.replace(content(reply)?), Answer::Met(true));
                return Some(vec![swap, (Request::Expire(self.value), Answer::Done)]);
            }
            _ => return None,
        };
        Some(vec![(self.request(), answer)])
    }

    /// The request that stores the command's value if the key holds `old`.
    fn replace(&self, old: Content) -> Request {
        old.map_or(Request::SetNx(self.value), |old| Request::Cas { old, new: self.value })
    }
}

/// Parses a reply that is a key's value.
pub(super) fn content(reply: &Reply<'_>) -> Option<Content> {
    match reply {
        Reply::Null => Some(None),
        Reply::Bytes(bytes) => std::str::from_utf8(bytes).ok()?.parse().ok().map(Some),
        Reply::Error(_) | Reply::Integer(_) | Reply::Aggregate(_) => None,
    }
}
