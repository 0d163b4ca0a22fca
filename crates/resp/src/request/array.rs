//! Parses a request in array form, as client libraries send it: `*2`, then each argument's length and bytes, such as
//! `$3` and `GET`.
//!
//! A request that turns out to be too large is parsed to its end, but its bytes are discarded as they arrive.

use std::ops::Range;

use super::{Bounds, Error};
use crate::line::{END_BYTES, LineSearch, TooLong};

/// The limits of Redis for a client that has not authenticated.
const UNAUTHENTICATED_ARGS_MAX: usize = 10;
const UNAUTHENTICATED_ARG_BYTES_MAX: usize = 16 * 1024;
/// The memory of an argument beside its bytes: its position here, a slice for the request and for its copy, and what the allocator keeps.
const ARG_MEMORY_BYTES: usize = 64;
/// How much of the name of a skipped command is kept.
const NAME_BYTES_MAX: usize = 128;

/// How far the current request is parsed.
#[derive(Debug, Default)]
pub(super) struct Array {
    /// The number of bytes of the current request that are already parsed.
    parsed: usize,
    line: LineSearch,
    /// Arguments that are still to come.
    args_left: usize,
    /// The bytes still expected for the next argument, including its CRLF, or 0 until its length is known.
    arg_bytes_left: usize,
    /// The result of a request that has turned out to be too large.
    skipped: Option<Progress>,
}

/// The state of the current request after a parsing step.
#[derive(Debug)]
pub(super) enum Progress {
    Complete,
    Skipped { command: Option<Vec<u8>>, lacks_memory: bool },
    Incomplete { missing_bytes: usize },
}

impl Array {
    /// Whether a request is partly parsed.
    pub(super) fn has_begun(&self) -> bool {
        self.args_left > 0
    }

    /// Reads the number of arguments, if it has arrived. A request with no arguments is consumed and ignored.
    pub(super) fn begin(&mut self, received: &mut &[u8], bounds: &Bounds) -> Result<bool, Error> {
        let line = self.line.take_integer(received).map_err(|TooLong| Error::ArgCountTooLong)?;
        let Some((count, line_bytes)) = line else { return Ok(false) };
        // Redis treats a negative count as an empty request.
        let count = usize::try_from(count.ok_or(Error::InvalidArgCount)?).unwrap_or(0);
        if count > bounds.args_max {
            return Err(Error::InvalidArgCount);
        }
        if count > UNAUTHENTICATED_ARGS_MAX && !bounds.authenticated {
            return Err(Error::UnauthenticatedArgCount);
        }
        if count == 0 {
            *received = &received[line_bytes..];
        } else {
            self.parsed = line_bytes;
            self.args_left = count;
        }
        Ok(true)
    }

    /// Continues parsing. Consumes from `received` either a complete request, or the available bytes of a skipped one.
    pub(super) fn advance(
        &mut self,
        received: &mut &[u8],
        bounds: &Bounds,
        args: &mut Vec<Range<usize>>,
    ) -> Result<Progress, Error> {
        while self.args_left > 0 {
            if self.arg_bytes_left == 0 && !self.read_length(received, bounds, args)? {
                return Ok(self.pause(received, 1));
            }
            let there = received.len() - self.parsed;
            if self.skipped.is_some() {
                let dropped = there.min(self.arg_bytes_left);
                self.parsed += dropped;
                self.arg_bytes_left -= dropped;
                if self.arg_bytes_left > 0 {
                    return Ok(self.pause(received, 1));
                }
            } else {
                if there < self.arg_bytes_left {
                    return Ok(self.pause(received, self.arg_bytes_left - there));
                }
                // Like Redis, this does not verify the CRLF after an argument.
                let end = self.parsed + self.arg_bytes_left;
                args.push(self.parsed..end - END_BYTES);
                self.parsed = end;
                self.arg_bytes_left = 0;
            }
            self.args_left -= 1;
        }
        *received = &received[std::mem::take(&mut self.parsed)..];
        Ok(self.skipped.take().unwrap_or(Progress::Complete))
    }

    /// Reads the length of the next argument, if it has arrived.
    fn read_length(&mut self, received: &[u8], bounds: &Bounds, args: &mut Vec<Range<usize>>) -> Result<bool, Error> {
        let rest = &received[self.parsed..];
        let line = self.line.take_integer(rest).map_err(|TooLong| Error::ArgLengthTooLong)?;
        let Some((bytes, line_bytes)) = line else { return Ok(false) };
        if rest[0] != b'$' {
            return Err(Error::ExpectedArg(rest[0]));
        }
        let bytes = bytes.and_then(|bytes| usize::try_from(bytes).ok()).ok_or(Error::InvalidArgLength)?;
        if bytes > bounds.arg_bytes_max {
            return Err(Error::InvalidArgLength);
        }
        if bytes > UNAUTHENTICATED_ARG_BYTES_MAX && !bounds.authenticated {
            return Err(Error::UnauthenticatedArgLength);
        }
        self.parsed += line_bytes;
        self.arg_bytes_left = bytes.saturating_add(END_BYTES);
        let request_bytes = self.parsed.saturating_add(self.arg_bytes_left);
        let memory_bytes =
            request_bytes.saturating_mul(2).saturating_add(ARG_MEMORY_BYTES * (args.len() + self.args_left));
        let is_too_long = request_bytes > bounds.request_bytes_max;
        if self.skipped.is_none() && (is_too_long || memory_bytes > bounds.memory_bytes_max) {
            let name = args.first().map(|name| &received[name.clone()]);
            let command = name.map(|name| name[..name.len().min(NAME_BYTES_MAX)].to_vec());
            self.skipped = Some(Progress::Skipped { command, lacks_memory: !is_too_long });
            args.clear();
        }
        Ok(true)
    }

    /// Reports that more bytes are needed. The parsed bytes of a skipped request are consumed, because they need not be
    /// kept.
    fn pause(&mut self, received: &mut &[u8], missing_bytes: usize) -> Progress {
        if self.skipped.is_some() {
            *received = &received[std::mem::take(&mut self.parsed)..];
        }
        Progress::Incomplete { missing_bytes }
    }
}
