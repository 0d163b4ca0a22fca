//! The model of one key: a register of integers, with its requests, effects and answers.
//!
//! Values are integers because `bump` needs them. A test that wants long values pads them with leading zeros. It must
//! pad each number the same way every time, because `cas` compares text.

use serde::{Deserialize, Serialize};

/// A register's value; `None` if the key is absent.
pub type Content = Option<i64>;

/// A request to a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Request {
    /// Reads the value.
    Get,
    /// Stores this value.
    Set(i64),
    /// Stores this value if the key is absent.
    SetNx(i64),
    /// Stores `new` if the key holds `old`.
    Cas {
        /// The expected value.
        old: i64,
        /// The new value.
        new: i64,
    },
    /// Removes the key.
    Delete,
    /// Adds this amount. An absent key counts as 0, and a sum below 0 is stored as 0.
    Bump(i64),
    /// Removes the key if it holds this value. Clients never send this: it models the expiry of a value. For each write
    /// with a time to live, the test records an answered `Expire` that spans the earliest to the latest possible expiry
    /// time. That is `u64::MAX` if the value may never expire.
    Expire(i64),
}

/// A register's answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Answer {
    /// The value that [`Request::Get`] read.
    Content(Content),
    /// The answer to [`Request::Set`], [`Request::Delete`] and `Request::Expire`.
    Done,
    /// The answer to [`Request::SetNx`] and [`Request::Cas`]: whether the condition held.
    Met(bool),
    /// The answer to [`Request::Bump`]: the new value.
    Sum(i64),
}

impl Request {
    /// Returns the register's next value and its answer. The server refuses a sum above the range of `i64` and changes
    /// nothing; here no answer fits such a sum.
    #[must_use]
    pub fn apply(self, content: Content) -> (Content, Answer) {
        match self {
            Self::Get => (content, Answer::Content(content)),
            Self::Set(value) => (Some(value), Answer::Done),
            Self::Delete => (None, Answer::Done),
            Self::SetNx(value) if content.is_none() => (Some(value), Answer::Met(true)),
            Self::Cas { old, new } if content == Some(old) => (Some(new), Answer::Met(true)),
            Self::SetNx(_) | Self::Cas { .. } => (content, Answer::Met(false)),
            Self::Expire(value) => (content.filter(|held| *held != value), Answer::Done),
            Self::Bump(by) => match content.unwrap_or(0).checked_add(by) {
                Some(sum) => (Some(sum.max(0)), Answer::Sum(sum.max(0))),
                None => (content, Answer::Done),
            },
        }
    }

    /// Whether the request is read-only.
    #[must_use]
    pub fn is_read(self) -> bool {
        matches!(self, Self::Get)
    }
}
