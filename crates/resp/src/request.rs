//! Parses requests on the server side, and writes them for a client.
//!
//! 1. The caller keeps the received bytes in a buffer and calls [`Parser::next`], which removes complete requests from
//!    its front.
//! 2. A request is an array of arguments (`request/array.rs`), or an inline command, which is one line as typed into
//!    `telnet` (`request/inline.rs`).
//! 3. For an incomplete request, the parser keeps its position and reports how many bytes are missing. So parsing takes
//!    linear time, however the bytes are split.
//! 4. A request that is too large is discarded as it arrives, and reported at its end. The connection then continues.
//!    Only an [`Error`] closes it.
//!
//! Arguments are slices of the caller's buffer, or of the parser's for an inline command. The list of their positions
//! is reused for each request.

mod array;
mod error;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod events;
mod inline;
#[cfg(test)]
mod tests;

use std::ops::Range;

use self::array::{Array, Progress};
pub use self::error::Error;
use crate::line::{LineSearch, TooLong};
use crate::reply::{Version, Writer};

/// How many arguments the parser keeps memory for between requests.
const ARGS_KEPT: usize = 1024;

/// The limits on a request in array form. An inline command is limited only to 64 KiB. The limits may change between
/// two calls of the parser.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The most arguments of a request, including the command's name. Exceeding it closes the connection.
    pub args_max: usize,
    /// The maximum length of one argument. Exceeding it closes the connection.
    pub arg_bytes_max: usize,
    /// The maximum encoded size of a request. A larger one is skipped, and the connection continues.
    pub request_bytes_max: usize,
    /// The memory that a request may take, with its copy and the lists of its arguments. One that needs more is skipped too.
    pub memory_bytes_max: usize,
    /// Whether the client has authenticated. Until then a request may have only 10 arguments of 16 KiB each, as in
    /// Redis.
    pub authenticated: bool,
}

impl Bounds {
    /// The default limits of Redis, for a client that has not authenticated.
    pub const REDIS: Self = Self {
        args_max: i32::MAX as usize,
        arg_bytes_max: 512 << 20,
        request_bytes_max: 1 << 30,
        memory_bytes_max: usize::MAX,
        authenticated: false,
    };
}

/// The result of one call of [`Parser::next`].
#[derive(Debug)]
pub enum Next<'a> {
    /// A whole request.
    Request(Request<'a>),
    /// A request over [`Bounds::request_bytes_max`] or [`Bounds::memory_bytes_max`], which was skipped to its end.
    TooLarge {
        /// The first bytes of the command's name, if it was read.
        command: Option<Vec<u8>>,
        /// Whether it was the bound on memory.
        lacks_memory: bool,
    },
    /// The buffer is empty, or holds an incomplete request.
    Incomplete {
        /// A lower bound on the bytes still needed. It is never 0, and never exceeds the maximum size of a request.
        missing_bytes: usize,
    },
}

/// A whole request: the command's name and its arguments.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    bytes: &'a [u8],
    args: &'a [Range<usize>],
}

#[expect(clippy::len_without_is_empty, reason = "a request has a name at least")]
impl<'a> Request<'a> {
    /// The command's name, as it was sent. It may be empty.
    pub fn name(&self) -> &'a [u8] {
        &self.bytes[self.args[0].clone()]
    }

    /// How many arguments there are, the command's name included, as Redis counts them.
    pub fn len(&self) -> usize {
        self.args.len()
    }

    /// The argument at `index`. The command's name is at 0.
    pub fn get(&self, index: usize) -> Option<&'a [u8]> {
        self.args.get(index).map(|arg| &self.bytes[arg.clone()])
    }

    /// All arguments, the command's name first.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &'a [u8]> + Clone + use<'a> {
        let bytes = self.bytes;
        self.args.iter().map(move |arg| &bytes[arg.clone()])
    }
}

/// Appends a request: the command's name and its arguments.
pub fn write(buffer: &mut Vec<u8>, args: &[impl AsRef<[u8]>]) {
    let mut writer = Writer::new(buffer, Version::Resp2);
    writer.array(args.len());
    args.iter().for_each(|arg| writer.bytes(arg.as_ref()));
}

/// Reads the requests of one connection.
#[derive(Debug, Default)]
pub struct Parser {
    array: Array,
    line: LineSearch,
    /// The positions of the current request's arguments.
    args: Vec<Range<usize>>,
    /// The arguments of an inline command, without quotes.
    inline: Vec<u8>,
}

impl Parser {
    /// Removes the next request from the front of `received`.
    ///
    /// `received` must start with the bytes that the previous call left in it, followed by any new ones. After
    /// [`Next::Incomplete`], the caller drops the consumed bytes, keeps the rest, and calls again once more have
    /// arrived.
    ///
    /// # Errors
    /// If the client violates the protocol. The caller sends `-ERR` with the error's text, and closes the connection.
    pub fn next<'a, 'received: 'a>(
        &'a mut self,
        received: &mut &'received [u8],
        bounds: &Bounds,
    ) -> Result<Next<'a>, Error> {
        while !self.array.has_begun() {
            self.args.clear();
            self.args.shrink_to(ARGS_KEPT);
            let begun = match received.first() {
                Some(b'*') => self.array.begin(received, bounds)?,
                Some(_) => match self.read_inline(received)? {
                    true if self.args.is_empty() => true,
                    true => return Ok(Next::Request(Request { bytes: &self.inline, args: &self.args })),
                    false => false,
                },
                None => false,
            };
            if !begun {
                return Ok(Next::Incomplete { missing_bytes: 1 });
            }
        }
        let bytes = *received;
        Ok(match self.array.advance(received, bounds, &mut self.args)? {
            Progress::Complete => Next::Request(Request { bytes, args: &self.args }),
            Progress::Skipped { command, lacks_memory } => Next::TooLarge { command, lacks_memory },
            Progress::Incomplete { missing_bytes } => Next::Incomplete { missing_bytes },
        })
    }

    /// Frees the parser's buffers while the connection is idle. Does nothing if an array request is partly parsed.
    pub fn rest(&mut self) {
        if !self.array.has_begun() {
            self.args = Vec::new();
            self.inline = Vec::new();
        }
    }

    /// How many arguments of an incomplete request have arrived.
    pub fn pending_args(&self) -> usize {
        if self.array.has_begun() { self.args.len() } else { 0 }
    }

    /// Takes an inline command off `received`, if it has arrived in full.
    fn read_inline(&mut self, received: &mut &[u8]) -> Result<bool, Error> {
        let end = self.line.find(received, b'\n').map_err(|TooLong| Error::InlineTooLong)?;
        let Some(end) = end else { return Ok(false) };
        self.inline.clear();
        inline::split(&received[..end], &mut self.inline, &mut self.args)?;
        *received = &received[end + 1..];
        Ok(true)
    }
}
