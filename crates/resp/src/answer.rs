//! Parses replies on the client side: for HTTP, for the load generator and for tests.
//!
//! [`Parser`] finds the end of a reply, however the bytes are split. [`Answer`] is the parsed reply. It is the same for
//! RESP2 and RESP3: a map is an aggregate of keys and values, a boolean is 0 or 1, and a number other than an integer
//! is its text.

mod element;
#[cfg(test)]
mod tests;

use self::element::Element;
use crate::line::{LineSearch, TooLong};

/// The maximum nesting depth of aggregates.
const DEPTH_MAX: usize = 32;

/// The server does not speak the protocol, or nests its replies too deep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the server sent something that is no reply")]
pub struct Invalid;

impl From<TooLong> for Invalid {
    fn from(TooLong: TooLong) -> Self {
        Self
    }
}

/// One whole reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer<'a> {
    /// An error, with its code.
    Error(&'a [u8]),
    /// No value.
    Null,
    /// An integer, or a boolean.
    Integer(i64),
    /// Bytes or text of any kind.
    Bytes(&'a [u8]),
    /// An array, a set, a map or a push message.
    Aggregate(Vec<Answer<'a>>),
}

/// Reads the replies on one connection.
#[derive(Debug, Default)]
pub struct Parser {
    /// The number of bytes of the current reply that are already parsed.
    parsed: usize,
    line: LineSearch,
    /// The number of elements that the current reply still needs, or 0 between replies.
    elements_left: usize,
}

impl Parser {
    /// Removes the next reply from the front of `received`, or returns `None` if it is incomplete.
    ///
    /// `received` must start with the bytes that the previous call left in it, followed by any new ones.
    ///
    /// # Errors
    /// If the bytes are not a valid reply.
    pub fn next<'a>(&mut self, received: &mut &'a [u8]) -> Result<Option<Answer<'a>>, Invalid> {
        self.skip(received)?.map(|mut reply| answer(&mut reply, DEPTH_MAX)).transpose()
    }

    /// Like [`Parser::next`], but returns only the bytes of the reply. Those of an error begin with `-`.
    ///
    /// # Errors
    /// When the server does not speak the protocol.
    pub fn skip<'a>(&mut self, received: &mut &'a [u8]) -> Result<Option<&'a [u8]>, Invalid> {
        if self.elements_left == 0 {
            self.elements_left = 1;
        }
        while self.elements_left > 0 {
            let rest = &received[self.parsed..];
            let Some(line) = self.line.take(rest)? else { return Ok(None) };
            let (element, bytes) = Element::parse(line)?;
            if rest.len() < bytes {
                return Ok(None);
            }
            self.parsed += bytes;
            self.elements_left -= 1;
            if let Element::Aggregate(length) = element {
                self.elements_left = self.elements_left.checked_add(length).ok_or(Invalid)?;
            }
        }
        let (reply, rest) = received.split_at(std::mem::take(&mut self.parsed));
        *received = rest;
        Ok(Some(reply))
    }
}

/// The start of a reply, or of an element of an aggregate.
#[derive(Debug, PartialEq, Eq)]
pub enum Head<'a> {
    /// All of it, since it is no aggregate.
    Scalar(Answer<'a>),
    /// An aggregate, whose elements follow.
    Aggregate(usize),
}

/// Removes the next head from the front of complete replies. Unlike [`Parser`], it allocates nothing, and so needs no bounds.
///
/// # Errors
/// If the bytes do not begin with a valid reply.
pub fn head<'a>(replies: &mut &'a [u8]) -> Result<Head<'a>, Invalid> {
    let line = &replies[..replies.iter().position(|byte| *byte == b'\r').ok_or(Invalid)?];
    let (element, bytes) = Element::parse(line)?;
    let (taken, rest) = replies.split_at_checked(bytes).ok_or(Invalid)?;
    *replies = rest;
    Ok(match element {
        Element::Answer(answer) => Head::Scalar(answer),
        Element::Bytes(range) => Head::Scalar(Answer::Bytes(&taken[range])),
        Element::Aggregate(length) => Head::Aggregate(length),
    })
}

/// Parses one answer from the front of a complete reply.
fn answer<'a>(reply: &mut &'a [u8], depth_max: usize) -> Result<Answer<'a>, Invalid> {
    Ok(match head(reply)? {
        Head::Scalar(answer) => answer,
        Head::Aggregate(length) => {
            let depth_max = depth_max.checked_sub(1).ok_or(Invalid)?;
            Answer::Aggregate((0..length).map(|_| answer(reply, depth_max)).collect::<Result<_, _>>()?)
        }
    })
}
