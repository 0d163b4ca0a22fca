//! The model of one key: a register of integers, with its requests, effects and answers.
//!
//! Values are whole numbers, since `bump` needs them. Whoever wants long values pads their text with leading zeros, always in
//! the same way for the same number: `cas` compares texts.

use serde::{Deserialize, Serialize};

/// A register's value; `None` if the key is absent.
pub type Content = Option<i64>;

/// A request to a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Request {
    /// Reads the value.
    Get,
    /// Let it hold this.
    Set(i64),
    /// Let it hold this if it is absent.
    SetNx(i64),
    /// Let it hold `new` if it holds `old`.
    Cas {
        /// The expected value.
        old: i64,
        /// The new value.
        new: i64,
    },
    /// Let it be absent.
    Delete,
    /// Add this; an absent one counts as 0, and a sum below 0 is stored as 0.
    Bump(i64),
    /// Let it be absent if it holds this. No client asks for it: it is what becomes of a value that was written with an
    /// expiry. Whoever notes such a write notes this too, as answered, between the earliest and the latest moment of the
    /// expiry.
    Expire(i64),
}

/// A register's answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Answer {
    /// The value that [`Request::Get`] read.
    Content(Content),
    /// Of [`Request::Set`] and [`Request::Delete`].
    Done,
    /// Of [`Request::SetNx`] and [`Request::Cas`]: whether the condition held.
    Met(bool),
    /// Of [`Request::Bump`]: the sum that it holds now.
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

    /// Whether it only looks.
    #[must_use]
    pub fn is_read(self) -> bool {
        matches!(self, Self::Get)
    }
}
