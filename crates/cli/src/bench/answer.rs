//! Answers out of a stream of bytes.

mod http;
mod redis;

use api::code::Code;
use bytes::BytesMut;

pub(crate) use self::{http::Malformed, redis::Replies};

/// One answer, read to its end. Those of the Redis protocol have the status and the code that HTTP has for the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    /// The code of a refusal, when it has one that this version knows.
    pub(crate) code: Option<Code>,
    /// How long the server asks to wait, in seconds.
    pub(crate) retry_after_seconds: Option<u64>,
    /// Whether the server closes the connection after it.
    pub(crate) is_last: bool,
    /// How long it was, with its head.
    pub(crate) bytes: u64,
}

/// Reads answers in whatever pieces they arrive.
#[derive(Debug)]
pub(crate) enum Reader {
    Http(http::Reader),
    Redis(redis::Replies),
}

impl Reader {
    pub(crate) fn http() -> Self {
        Self::Http(http::Reader::default())
    }

    /// Takes the next answer out of `bytes`; `None` when it has not arrived to its end.
    ///
    /// # Errors
    /// When the bytes are not a valid answer. The connection is then of no use any more.
    pub(crate) fn take(&mut self, bytes: &mut BytesMut) -> Result<Option<Answer>, Malformed> {
        match self {
            Self::Http(reader) => reader.take(bytes),
            Self::Redis(replies) => replies.take(bytes),
        }
    }
}
