//! Parses replies on the client side, for the load generator and for tests.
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

/// Parses one answer from the front of a complete reply.
fn answer<'a>(reply: &mut &'a [u8], depth_max: usize) -> Result<Answer<'a>, Invalid> {
    let line = LineSearch::default().take(reply)?.ok_or(Invalid)?;
    let (element, bytes) = Element::parse(line)?;
    let (taken, rest) = reply.split_at(bytes);
    *reply = rest;
    Ok(match element {
        Element::Answer(answer) => answer,
        Element::Bytes(range) => Answer::Bytes(&taken[range]),
        Element::Aggregate(length) => {
            let depth_max = depth_max.checked_sub(1).ok_or(Invalid)?;
            Answer::Aggregate((0..length).map(|_| answer(reply, depth_max)).collect::<Result<_, _>>()?)
        }
    })
}
