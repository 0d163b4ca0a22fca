//! Parses the line that starts an element of a reply.

use std::ops::Range;

use super::{Answer, Invalid};
use crate::{integer, line::END_BYTES};

/// The length of the format prefix of a verbatim string: `txt:` or `mkd:`.
const FORMAT_BYTES: usize = 4;

/// A part of a reply.
pub(super) enum Element<'a> {
    /// A value that the line contains completely.
    Answer(Answer<'a>),
    /// A bulk string after the line. The range is relative to the start of the line.
    Bytes(Range<usize>),
    /// An aggregate, followed by this many elements.
    Aggregate(usize),
}

impl<'a> Element<'a> {
    /// Parses the element that starts with `line`, and returns it with its total length. An aggregate's length excludes
    /// its elements.
    pub(super) fn parse(line: &'a [u8]) -> Result<(Self, usize), Invalid> {
        let (kind, text) = line.split_first().ok_or(Invalid)?;
        let line_bytes = line.len() + END_BYTES;
        let answer = match kind {
            b'+' | b',' | b'(' => Answer::Bytes(text),
            b'-' => Answer::Error(text),
            b':' => Answer::Integer(integer::parse(text).ok_or(Invalid)?),
            b'#' if text == b"t" => Answer::Integer(1),
            b'#' if text == b"f" => Answer::Integer(0),
            b'_' if text.is_empty() => Answer::Null,
            b'$' | b'*' if text == b"-1" => Answer::Null,
            b'$' => return bytes(line_bytes, length(text)?, 0),
            b'=' => return bytes(line_bytes, length(text)?, FORMAT_BYTES),
            b'*' | b'~' | b'>' => return Ok((Self::Aggregate(length(text)?), line_bytes)),
            b'%' => return Ok((Self::Aggregate(length(text)?.checked_mul(2).ok_or(Invalid)?), line_bytes)),
            _ => return Err(Invalid),
        };
        Ok((Self::Answer(answer), line_bytes))
    }
}

fn length(text: &[u8]) -> Result<usize, Invalid> {
    integer::parse(text).and_then(|length| length.try_into().ok()).ok_or(Invalid)
}

/// Returns the bulk string of `length` that follows a line, without its first `format_bytes`.
fn bytes<'a>(line_bytes: usize, length: usize, format_bytes: usize) -> Result<(Element<'a>, usize), Invalid> {
    let end = line_bytes.checked_add(length).ok_or(Invalid)?;
    let start = line_bytes + format_bytes;
    if start > end {
        return Err(Invalid);
    }
    Ok((Element::Bytes(start..end), end.checked_add(END_BYTES).ok_or(Invalid)?))
}
