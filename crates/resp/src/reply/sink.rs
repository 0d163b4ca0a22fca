//! The receiver of a command's reply, whatever form it gives that reply.

use super::{Version, Writer, double};

/// Receives one reply as typed elements. Each method means what the method of [`Writer`] with that name means.
pub trait Sink {
    /// The version of the protocol whose types the receiver has.
    fn version(&self) -> Version;
    /// The size of the reply so far.
    fn written_bytes(&self) -> usize;
    /// A short text such as `OK`.
    fn simple(&mut self, text: &str);
    /// An integer.
    fn integer(&mut self, value: i64);
    /// Any bytes.
    fn bytes(&mut self, bytes: &[u8]);
    /// No value.
    fn null(&mut self);
    /// No array.
    fn null_array(&mut self);
    /// A floating-point number.
    fn double(&mut self, value: f64);
    /// Text that clients display without escaping.
    fn verbatim(&mut self, text: &str);
    /// Begins an array of `length` elements.
    fn array(&mut self, length: usize);
    /// Begins a map of `length` entries.
    fn map(&mut self, length: usize);
    /// Begins a set of `length` elements.
    fn set(&mut self, length: usize);
}

impl dyn Sink + '_ {
    /// `OK`
    pub fn ok(&mut self) {
        self.simple("OK");
    }

    /// A length, a count or a truth value, as an integer.
    pub fn count(&mut self, value: impl TryInto<i64>) {
        self.integer(value.try_into().unwrap_or(i64::MAX));
    }

    /// Bytes, or null.
    pub fn optional(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bytes(bytes),
            None => self.null(),
        }
    }

    /// A floating-point number as bytes, in either version of the protocol.
    pub fn double_as_bytes(&mut self, value: f64) {
        self.bytes(double::Text::of(value).as_bytes());
    }
}

impl Sink for Writer<'_> {
    fn version(&self) -> Version {
        self.version
    }

    fn written_bytes(&self) -> usize {
        self.buffer.len() - self.start
    }

    fn simple(&mut self, text: &str) {
        Writer::simple(self, text);
    }

    fn integer(&mut self, value: i64) {
        Writer::integer(self, value);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        Writer::bytes(self, bytes);
    }

    fn null(&mut self) {
        Writer::null(self);
    }

    fn null_array(&mut self) {
        Writer::null_array(self);
    }

    fn double(&mut self, value: f64) {
        Writer::double(self, value);
    }

    fn verbatim(&mut self, text: &str) {
        Writer::verbatim(self, text);
    }

    fn array(&mut self, length: usize) {
        Writer::array(self, length);
    }

    fn map(&mut self, length: usize) {
        Writer::map(self, length);
    }

    fn set(&mut self, length: usize) {
        Writer::set(self, length);
    }
}
