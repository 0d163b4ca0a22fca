//! The tests' Redis client, without its socket: it writes commands, and parses replies from the bytes that have arrived.

use std::{fmt, io};

use resp::answer::{Answer, Parser};
use serde_json::Value;

/// One command.
#[must_use]
pub fn command(arguments: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    resp::request::write(&mut bytes, arguments);
    bytes
}

/// Several commands. Spaces separate a command's arguments, except in one argument that may stand in double quotes.
#[must_use]
pub fn pipeline(commands: &[impl AsRef<str>]) -> Vec<u8> {
    commands.iter().flat_map(|line| command(&arguments(line.as_ref()))).collect()
}

fn arguments(line: &str) -> Vec<&str> {
    match line.split_once(" \"").and_then(|(before, rest)| Some((before, rest.split_once('"')?))) {
        Some((before, (quoted, after))) => before.split(' ').chain([quoted]).chain(after.split(' ').skip(1)).collect(),
        None => line.split(' ').collect(),
    }
}

/// A reply, in either version of the protocol. It displays an error with its minus, null as `nil`, and an aggregate in
/// brackets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// An error, with its code.
    Error(String),
    /// No value.
    Null,
    /// An integer, or a boolean.
    Integer(i64),
    /// Text of any kind.
    Text(String),
    /// An array, a set, a map or a push message.
    Aggregate(Vec<Reply>),
}

impl Reply {
    fn of(answer: Answer<'_>) -> Self {
        match answer {
            Answer::Error(bytes) => Self::Error(String::from_utf8_lossy(bytes).into_owned()),
            Answer::Null => Self::Null,
            Answer::Integer(integer) => Self::Integer(integer),
            Answer::Bytes(bytes) => Self::Text(String::from_utf8_lossy(bytes).into_owned()),
            Answer::Aggregate(answers) => Self::Aggregate(answers.into_iter().map(Self::of).collect()),
        }
    }

    /// The reply as JSON, in which an error is a string.
    #[must_use]
    pub fn into_json(self) -> Value {
        match self {
            Self::Null => Value::Null,
            Self::Integer(integer) => integer.into(),
            Self::Error(text) | Self::Text(text) => text.into(),
            Self::Aggregate(replies) => replies.into_iter().map(Self::into_json).collect(),
        }
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Error(error) => write!(f, "-{error}"),
            Self::Null => f.write_str("nil"),
            Self::Integer(integer) => write!(f, "{integer}"),
            Self::Text(text) => f.write_str(text),
            Self::Aggregate(replies) => {
                write!(f, "[{}]", Vec::from_iter(replies.iter().map(Self::to_string)).join(" "))
            }
        }
    }
}

/// The replies on one connection.
#[derive(Debug, Default)]
pub struct Replies(Parser);

impl Replies {
    /// Takes a reply from the front of what has arrived, or returns `None` until more has.
    ///
    /// # Errors
    /// If the bytes are no reply.
    pub fn take(&mut self, received: &mut Vec<u8>) -> io::Result<Option<Reply>> {
        let mut rest = &received[..];
        let reply = self.0.next(&mut rest).map_err(io::Error::other)?.map(Reply::of);
        received.drain(..received.len() - rest.len());
        Ok(reply)
    }
}
