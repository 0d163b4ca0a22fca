//! One operation of one client, and its JSON encoding.

use std::io::{self, Write};

use serde::{Deserialize, Serialize};

use crate::register::{Answer, Request};

/// One of the two stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Store {
    /// The durable Value Store.
    #[serde(rename = "vs")]
    Values,
    /// The Cache.
    #[serde(rename = "cache")]
    Cache,
}

/// One operation of one client on one key. Times are nanoseconds of one clock that all clients share and that never goes
/// back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The key's store.
    pub store: Store,
    /// The key. Prefix it with the tenant's name, since equal keys of different tenants are different registers.
    pub key: String,
    /// The request.
    pub request: Request,
    /// A time just before the request was sent.
    pub called_ns: u64,
    /// The outcome, as far as the client knows it.
    pub outcome: Outcome,
}

/// A client's knowledge of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// It was answered.
    Known {
        /// A time just after the answer arrived.
        returned_ns: u64,
        /// The answer.
        answer: Answer,
        /// The Cache generation that answered. `None` for the Value Store.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        generation: Option<u64>,
    },
    /// The operation may have been applied, may be applied at any later time, or never. This covers every failed write
    /// that was not definitely refused.
    Unknown,
    /// The operation was not applied, and never will be.
    Refused,
}

/// Why lines cannot be read as a history.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The file cannot be read.
    #[error("line {line}: {source}")]
    Io {
        /// Counted from 1.
        line: usize,
        /// The operating system's error.
        source: io::Error,
    },
    /// The line is not a valid operation.
    #[error("line {line} is no operation: {source}")]
    Json {
        /// Counted from 1.
        line: usize,
        /// The parser's error.
        source: serde_json::Error,
    },
}

impl Operation {
    /// Writes it as one line of JSON.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn write_line(&self, mut to: impl Write) -> io::Result<()> {
        serde_json::to_writer(&mut to, self)?;
        to.write_all(b"\n")
    }
}
