//! Replies, as a server writes them.
//!
//! A [`Writer`] appends to the buffer that the connection sends. RESP3 has more types than RESP2, and a RESP2 client
//! receives them as Redis sends them: a map as an array of keys and values, a boolean as 0 or 1.
//!
//! An aggregate is begun with the count of what it holds, and then the elements are written like any other reply:
//!
//! ```
//! use resp::reply::{Version, Writer};
//!
//! let mut buffer = Vec::new();
//! let mut reply = Writer::new(&mut buffer, Version::Resp2);
//! reply.array(2);
//! reply.bytes(b"GET");
//! reply.integer(7);
//! assert_eq!(buffer, b"*2\r\n$3\r\nGET\r\n:7\r\n");
//! ```

mod double;
mod sink;
#[cfg(test)]
mod tests;

use std::{fmt::Display, io::Write};

pub use self::sink::Sink;
use crate::integer::{self, write_length};

/// The version of the protocol that a connection speaks. It begins with 2, and `HELLO 3` changes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Version {
    /// RESP2.
    #[default]
    Resp2,
    /// RESP3.
    Resp3,
}

/// Appends replies to a buffer.
#[derive(Debug)]
pub struct Writer<'a> {
    buffer: &'a mut Vec<u8>,
    version: Version,
    /// The length of the buffer before the first reply of this writer.
    start: usize,
}

impl<'a> Writer<'a> {
    /// A writer that appends to `buffer`.
    pub fn new(buffer: &'a mut Vec<u8>, version: Version) -> Self {
        Self { start: buffer.len(), buffer, version }
    }

    /// A short text such as `OK`. Line breaks become spaces.
    pub fn simple(&mut self, text: impl Display) {
        self.line(b'+', format_args!("{text}"));
    }

    /// An error: a code in capitals, by which clients tell errors apart, and a text. Line breaks become spaces.
    pub fn error(&mut self, code: &str, text: impl Display) {
        self.line(b'-', format_args!("{code} {text}"));
    }

    /// An error whose `text` already includes the code.
    pub fn whole_error(&mut self, text: impl Display) {
        self.line(b'-', format_args!("{text}"));
    }

    /// An integer.
    pub fn integer(&mut self, value: i64) {
        self.buffer.push(b':');
        integer::write(self.buffer, value);
        self.end();
    }

    /// Any bytes: what the protocol calls a bulk string.
    pub fn bytes(&mut self, bytes: &[u8]) {
        write_length(self.buffer, b'$', bytes.len());
        if bytes.len() > self.buffer.capacity() {
            // Without a margin, the end of the line would double the buffer.
            self.buffer.reserve(bytes.len() + bytes.len() / 64 + 2);
        }
        self.buffer.extend_from_slice(bytes);
        self.end();
    }

    /// A null bulk string.
    pub fn null(&mut self) {
        self.versioned(b"$-1\r\n", b"_\r\n");
    }

    /// A null array, which `EXEC` returns after a watched key has changed.
    pub fn null_array(&mut self) {
        self.versioned(b"*-1\r\n", b"_\r\n");
    }

    /// A boolean. RESP2 sends it as 0 or 1.
    pub fn boolean(&mut self, value: bool) {
        match value {
            true => self.versioned(b":1\r\n", b"#t\r\n"),
            false => self.versioned(b":0\r\n", b"#f\r\n"),
        }
    }

    /// A floating-point number, with the fewest digits that parse back to the same value.
    pub fn double(&mut self, value: f64) {
        let text = double::Text::of(value);
        match self.version {
            Version::Resp2 => self.bytes(text.as_bytes()),
            Version::Resp3 => {
                self.buffer.push(b',');
                self.buffer.extend_from_slice(text.as_bytes());
                self.end();
            }
        }
    }

    /// A verbatim string: text that clients display without escaping.
    pub fn verbatim(&mut self, text: &str) {
        match self.version {
            Version::Resp2 => self.bytes(text.as_bytes()),
            Version::Resp3 => {
                const FORMAT: &[u8] = b"txt:";
                write_length(self.buffer, b'=', FORMAT.len() + text.len());
                self.buffer.extend_from_slice(FORMAT);
                self.buffer.extend_from_slice(text.as_bytes());
                self.end();
            }
        }
    }

    /// Begins an array of `length` elements.
    pub fn array(&mut self, length: usize) {
        write_length(self.buffer, b'*', length);
    }

    /// Begins a map of `length` entries. Each is a key and a value.
    pub fn map(&mut self, length: usize) {
        match self.version {
            Version::Resp2 => self.array(2 * length),
            Version::Resp3 => write_length(self.buffer, b'%', length),
        }
    }

    /// Begins a set of `length` elements.
    pub fn set(&mut self, length: usize) {
        self.array_or(b'~', length);
    }

    /// Begins a push message of `length` elements, which is not a reply to a request.
    pub fn push(&mut self, length: usize) {
        self.array_or(b'>', length);
    }

    fn array_or(&mut self, kind: u8, length: usize) {
        match self.version {
            Version::Resp2 => self.array(length),
            Version::Resp3 => write_length(self.buffer, kind, length),
        }
    }

    fn versioned(&mut self, resp2: &[u8], resp3: &[u8]) {
        self.buffer.extend_from_slice(match self.version {
            Version::Resp2 => resp2,
            Version::Resp3 => resp3,
        });
    }

    /// Writes a line of arbitrary text. Line breaks become spaces, so that the text cannot end the line early.
    fn line(&mut self, kind: u8, text: std::fmt::Arguments<'_>) {
        self.buffer.push(kind);
        let start = self.buffer.len();
        self.buffer.write_fmt(text).expect("a vector takes all bytes");
        for byte in &mut self.buffer[start..] {
            if matches!(byte, b'\r' | b'\n') {
                *byte = b' ';
            }
        }
        self.end();
    }

    fn end(&mut self) {
        self.buffer.extend_from_slice(b"\r\n");
    }
}
