//! Finds the end of a line that arrives in pieces, scanning each byte only once.

use crate::integer;

/// The length of the CRLF that ends a line or a bulk string.
pub(crate) const END_BYTES: usize = 2;
/// The longest line that Redis accepts, excluding its terminator.
pub(crate) const LINE_BYTES_MAX: usize = 64 * 1024;

/// The line is longer than [`LINE_BYTES_MAX`].
#[derive(Debug)]
pub(crate) struct TooLong;

/// The progress of the search for the current line's end.
#[derive(Debug, Default)]
pub(crate) struct LineSearch {
    /// The number of bytes from the start of the line that were already searched.
    searched: usize,
}

impl LineSearch {
    /// Returns the position of the byte `end` in `received`, which starts with the line, or `None` if it has not
    /// arrived.
    pub(crate) fn find(&mut self, received: &[u8], end: u8) -> Result<Option<usize>, TooLong> {
        let line = &received[..received.len().min(LINE_BYTES_MAX + 1)];
        match line[self.searched..].iter().position(|byte| *byte == end) {
            Some(position) => Ok(Some(std::mem::take(&mut self.searched) + position)),
            None if line.len() > LINE_BYTES_MAX => Err(TooLong),
            None => {
                self.searched = line.len();
                Ok(None)
            }
        }
    }

    /// Returns the first line of `received` without its CRLF, or `None` if it is incomplete.
    ///
    /// Like Redis, this assumes that the byte after the CR is an LF.
    pub(crate) fn take<'a>(&mut self, received: &'a [u8]) -> Result<Option<&'a [u8]>, TooLong> {
        let Some(end) = self.find(received, b'\r')? else { return Ok(None) };
        if end + 1 == received.len() {
            self.searched = end;
            return Ok(None);
        }
        Ok(Some(&received[..end]))
    }

    /// Parses a line such as `$5`. Returns the integer after the type byte, if it is valid, and the line's length with
    /// its CRLF.
    pub(crate) fn take_integer(&mut self, received: &[u8]) -> Result<Option<(Option<i64>, usize)>, TooLong> {
        // A fast path for one or two digits, because a request has such a line for each argument.
        let (value, digits) = match *received {
            [_, ones @ b'0'..=b'9', b'\r', _, ..] => (ones - b'0', 1),
            [_, tens @ b'1'..=b'9', ones @ b'0'..=b'9', b'\r', _, ..] => (10 * (tens - b'0') + (ones - b'0'), 2),
            _ => {
                let Some(line) = self.take(received)? else { return Ok(None) };
                return Ok(Some((line.get(1..).and_then(integer::parse), line.len() + END_BYTES)));
            }
        };
        self.searched = 0;
        Ok(Some((Some(value.into()), 1 + digits + END_BYTES)))
    }
}
