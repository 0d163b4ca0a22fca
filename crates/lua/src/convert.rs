//! Converts the result of a script to a Redis reply.

use resp::reply::{Version, Writer};

use crate::{
    Script,
    arguments::c_string,
    boundary::{Slot, Stack, Value},
    failure::Result,
    numbers,
};

/// The maximum nesting depth of a reply. Client libraries reject replies that are nested much deeper.
const DEPTH_MAX: usize = 30;

/// The format prefix of a RESP3 verbatim string that holds plain text.
const VERBATIM: &[u8] = b"txt:";

/// Encodes a script's return value as a Redis reply.
pub(super) struct Replier<'a> {
    pub(super) reply: Vec<u8>,
    /// Whether the reply as a whole is an error.
    pub(super) is_error: bool,
    pub(super) bytes_max: usize,
    pub(super) stack: &'a Stack<'a>,
    /// The version of the protocol that the client speaks.
    pub(super) version: Version,
    /// Whether the script has selected RESP3 with `redis.setresp`. Lua's booleans then become RESP3 booleans.
    pub(super) has_booleans: bool,
}

impl Replier<'_> {
    fn writer(&mut self) -> Writer<'_> {
        Writer::new(&mut self.reply, self.version)
    }

    /// Stops the script if `bytes` more would exceed the reply's size limit, or if its time is up.
    fn reserve(&self, bytes: usize) -> Result {
        if self.reply.len() + bytes > self.bytes_max {
            return Err(self.stack.limits.halt(crate::Error::ReplyTooLarge));
        }
        self.stack.limits.tick()
    }

    /// Writes a value.
    ///
    /// # Errors
    /// When the reply becomes too large or takes too long, which stops the script.
    pub(super) fn write(&mut self, value: Value<'_>, depth: usize) -> Result {
        if let Value::Text(text) = value {
            return self.bytes(text);
        }
        self.reserve(0)?;
        match value {
            Value::Number(number) => self.writer().integer(numbers::to_long(number)),
            Value::Boolean(value) if self.has_booleans => self.writer().boolean(value),
            Value::Boolean(true) => self.writer().integer(1),
            Value::Table(_) if depth == DEPTH_MAX => self.writer().whole_error("ERR reached lua stack limit"),
            Value::Table(table) => return self.write_table(table, depth),
            _ => self.writer().null(),
        }
        Ok(())
    }

    /// Writes the error with which a script has failed at `line`.
    pub(super) fn write_failure(&mut self, error: Value<'_>, script: &Script<'_>, line: usize) -> Result {
        let text = match error {
            Value::Text(text) => [b"ERR ", c_string(text)].concat(),
            Value::Table(table) => self.stack.get(table, "err", |text| {
                Ok(if let Value::Text(text) = text { c_string(text) } else { b"ERR unknown error" }.to_vec())
            })?,
            Value::Number(number) => format!("ERR {number}").into(),
            Value::Boolean(truth) => format!("ERR {truth}").into(),
            error => format!("ERR {}", error.type_name()).into(),
        };
        self.is_error = true;
        let name = script.function.map_or_else(|| script.digest.to_string(), str::to_owned);
        let place = format!(" script: {name}, on {}:{line}.", self.stack.shared.call_site.chunk());
        self.line(b'-', &[text, place.into_bytes()].concat())
    }

    fn bytes(&mut self, bytes: &[u8]) -> Result {
        self.reserve(bytes.len())?;
        self.writer().bytes(bytes);
        Ok(())
    }

    /// Writes a one-line reply whose type byte is `kind`. Unlike [`Writer`], this accepts text that is not UTF-8.
    fn line(&mut self, kind: u8, text: &[u8]) -> Result {
        self.reserve(text.len())?;
        self.reply.push(kind);
        self.reply.extend(on_one_line(text).chain(*b"\r\n"));
        Ok(())
    }

    /// Writes a table. A field such as `err`, `ok` or `map` selects the type of the reply. Any other table becomes an
    /// array.
    fn write_table(&mut self, table: Slot<'_>, depth: usize) -> Result {
        // Most tables are arrays. One pass over their keys is faster than looking each field up.
        let (stack, mut length, mut is_sequence) = (self.stack, 0_usize, true);
        stack.traverse(table, |key, _| {
            is_sequence = key == (length + 1).into();
            length += usize::from(is_sequence);
            Ok(is_sequence)
        })?;
        if !is_sequence {
            for name in ["err", "ok", "double", "big_number", "verbatim_string", "map", "set"] {
                if stack.get(table, name, |field| self.write_field(name, field, depth))? {
                    return Ok(());
                }
            }
            // An array ends at its first nil.
            while stack.get(table, length + 1, |next| stack.limits.tick().map(|()| next != Value::Nil))? {
                length += 1;
            }
        }
        self.writer().array(length);
        (1..=length).try_for_each(|index| stack.get(table, index, |element| self.write(element, depth + 1)))
    }

    /// Writes the reply that a table's field selects. Returns false if it selects none.
    fn write_field(&mut self, name: &str, field: Value<'_>, depth: usize) -> Result<bool> {
        let stack = self.stack;
        match (name, field) {
            ("err", Value::Text(text)) => {
                let mut text = c_string(text);
                while let [rest @ .., b'\r' | b'\n'] = text {
                    text = rest;
                }
                self.is_error = depth == 0;
                self.line(b'-', text)?;
            }
            ("ok", Value::Text(text)) => self.line(b'+', c_string(text))?,
            ("double", Value::Number(number)) => self.writer().double(number),
            ("big_number", Value::Text(digits)) if self.version == Version::Resp3 => self.line(b'(', digits)?,
            ("big_number", Value::Text(digits)) => self.bytes(&Vec::from_iter(on_one_line(digits)))?,
            ("verbatim_string", Value::Table(parts)) => {
                return stack.get(parts, "format", |format| {
                    stack.get(parts, "string", |text| {
                        let (Value::Text(format), Value::Text(text)) = (format, text) else { return Ok(false) };
                        self.write_verbatim(c_string(format), text).map(|()| true)
                    })
                });
            }
            ("map" | "set", Value::Table(items)) => {
                let mut length = 0;
                stack.traverse(items, |_, _| {
                    length += 1;
                    Ok(true)
                })?;
                if name == "map" {
                    self.writer().map(length)
                } else {
                    self.writer().set(length)
                }
                stack.traverse(items, |key, value| {
                    self.write(key, depth + 1)?;
                    if name == "map" {
                        self.write(value, depth + 1)?;
                    }
                    Ok(true)
                })?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Writes a verbatim string, or a bulk string in RESP2. `format` is truncated or padded to three bytes.
    fn write_verbatim(&mut self, format: &[u8], text: &[u8]) -> Result {
        if self.version == Version::Resp2 {
            return self.bytes(text);
        }
        self.reserve(text.len())?;
        self.line(b'=', (VERBATIM.len() + text.len()).to_string().as_bytes())?;
        self.reply.extend(format.iter().chain(b"   ").take(3).chain(b":").chain(text).chain(b"\r\n"));
        Ok(())
    }
}

/// Replaces line breaks with spaces, because a line break would end a one-line reply.
fn on_one_line(text: &[u8]) -> impl Iterator<Item = u8> {
    text.iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte })
}
