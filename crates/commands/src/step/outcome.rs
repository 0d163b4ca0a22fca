//! How a step ends.
//!
//! Messages between nodes and receipts hold only the bytes of a reply, so those bytes encode the outcome too. Only this file
//! knows how.

use super::{Part, Step};
use crate::portion::Trimmed;

/// How the encoding of [`Outcome::Continue`] begins, unless it is empty.
const MORE: &str = "+MORE ";

/// How a step has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It has a reply.
    Reply,
    /// Its reply is an error.
    Error,
    /// Its reply is the null of an `EXEC` whose watched keys have changed.
    Discarded,
    /// It is a blocking pop, and has found no element.
    WouldBlock,
    /// It has no reply yet, and goes on in further steps. A [trim](crate::trimming) has removed so many members.
    Continue(Trimmed),
}

impl Outcome {
    /// The encoding of [`Outcome::Continue`]. Before the first portion it may also be empty.
    pub fn encode_continue(Trimmed { all, right }: Trimmed) -> String {
        format!("{MORE}{all} {right}\r\n")
    }

    /// The outcome of a step with this reply.
    pub fn decode(step: &Step, reply: &[u8]) -> Self {
        let trimmed = || {
            let (all, right) = str::from_utf8(reply.strip_prefix(MORE.as_bytes())?).ok()?.trim_end().split_once(' ')?;
            Some(Trimmed { all: all.parse().ok()?, right: right.parse().ok()? })
        };
        match (step, reply) {
            (_, []) => Self::Continue(Trimmed::default()),
            // The connection has counted such an error already.
            (Step::Single(Part::Answered(_)), _) => Self::Reply,
            (_, [b'-', ..]) => Self::Error,
            (Step::Exec { .. }, b"*-1\r\n" | b"_\r\n") => Self::Discarded,
            (Step::Single(Part::Pop(..)), b"*-1\r\n" | b"$-1\r\n" | b"_\r\n") => Self::WouldBlock,
            (Step::Single(Part::Command(_) | Part::Trim(..)), _) => trimmed().map_or(Self::Reply, Self::Continue),
            _ => Self::Reply,
        }
    }
}
