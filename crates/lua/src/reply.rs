//! Collects the reply to a script's command, and converts it to a Lua value.

use std::{ops::Range, slice};

use mlua::{Error, Lua, Result, Value};
use resp::reply::{Sink, Version};

use super::{
    host::table,
    limits::{ITEMS_PER_CHECK, Limits},
};

/// A reply up to this size, in bytes, is converted without the allocator's limit: see [`Limits::unlimited`].
const SMALL_REPLY_BYTES: usize = 4_096;
/// The bytes that an element counts for beside its text. That is its least size in the Redis protocol.
const ELEMENT_BYTES: usize = 4;

/// One reply. Its buffers serve all commands of a run.
#[derive(Default)]
pub(super) struct Reply {
    version: Version,
    /// Each aggregate is followed by what it holds.
    elements: Vec<Element>,
    texts: Vec<u8>,
}

/// An element of a reply. A range refers to [`Reply::texts`].
enum Element {
    Simple(Range<usize>),
    Bytes(Range<usize>),
    Verbatim(Range<usize>),
    Integer(i64),
    Double(f64),
    Null,
    Array(usize),
    Map(usize),
    Set(usize),
}

impl Reply {
    /// Prepares for the next reply, which has the types of this version of the protocol.
    pub(super) fn reset(&mut self, version: Version) {
        self.version = version;
        self.elements.clear();
        self.texts.clear();
    }

    /// The reply as a script sees it.
    pub(super) fn to_lua(&self, lua: &Lua, limits: &Limits) -> Result<Value> {
        let convert = || self.convert(lua, limits, &mut self.elements.iter());
        let allocates = !matches!(self.elements[..], [Element::Integer(_) | Element::Null]);
        if allocates && self.written_bytes() <= SMALL_REPLY_BYTES { limits.unlimited(lua, convert) } else { convert() }
    }

    fn convert(&self, lua: &Lua, limits: &Limits, elements: &mut slice::Iter<'_, Element>) -> Result<Value> {
        if elements.len().is_multiple_of(ITEMS_PER_CHECK) {
            limits.check()?;
        }
        let text = |range: &Range<usize>| lua.create_string(&self.texts[range.clone()]);
        match elements.next().ok_or_else(|| Error::runtime("a command has given an incomplete reply"))? {
            Element::Simple(range) => table(lua, "ok", text(range)?),
            Element::Bytes(range) => text(range).map(Value::String),
            Element::Verbatim(range) => {
                let parts = lua.create_table()?;
                parts.raw_set("format", "txt")?;
                parts.raw_set("string", text(range)?)?;
                table(lua, "verbatim_string", parts)
            }
            Element::Integer(number) => Ok(Value::Number(*number as f64)),
            Element::Double(number) => table(lua, "double", *number),
            Element::Null if self.is_resp2() => Ok(Value::Boolean(false)),
            Element::Null => Ok(Value::Nil),
            Element::Array(length) => {
                let items = lua.create_table()?;
                (1..=*length).try_for_each(|index| items.raw_set(index, self.convert(lua, limits, elements)?))?;
                Ok(Value::Table(items))
            }
            Element::Map(length) => {
                let items = lua.create_table()?;
                (0..*length).try_for_each(|_| {
                    items.raw_set(self.convert(lua, limits, elements)?, self.convert(lua, limits, elements)?)
                })?;
                table(lua, "map", items)
            }
            Element::Set(length) => {
                let items = lua.create_table()?;
                (0..*length).try_for_each(|_| items.raw_set(self.convert(lua, limits, elements)?, true))?;
                table(lua, "set", items)
            }
        }
    }

    fn is_resp2(&self) -> bool {
        self.version == Version::Resp2
    }

    fn push_text(&mut self, element: fn(Range<usize>) -> Element, text: &[u8]) {
        let start = self.texts.len();
        self.texts.extend_from_slice(text);
        self.elements.push(element(start..self.texts.len()));
    }
}

impl Sink for Reply {
    fn version(&self) -> Version {
        self.version
    }

    fn written_bytes(&self) -> usize {
        self.texts.len() + ELEMENT_BYTES * self.elements.len()
    }

    fn simple(&mut self, text: &str) {
        self.push_text(Element::Simple, text.as_bytes());
    }

    fn integer(&mut self, value: i64) {
        self.elements.push(Element::Integer(value));
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.push_text(Element::Bytes, bytes);
    }

    fn null(&mut self) {
        self.elements.push(Element::Null);
    }

    fn null_array(&mut self) {
        self.null();
    }

    fn double(&mut self, value: f64) {
        match self.version {
            Version::Resp2 => <dyn Sink>::double_as_bytes(self, value),
            Version::Resp3 => self.elements.push(Element::Double(value)),
        }
    }

    fn verbatim(&mut self, text: &str) {
        self.push_text(if self.is_resp2() { Element::Bytes } else { Element::Verbatim }, text.as_bytes());
    }

    fn array(&mut self, length: usize) {
        self.elements.push(Element::Array(length));
    }

    fn map(&mut self, length: usize) {
        self.elements.push(if self.is_resp2() { Element::Array(2 * length) } else { Element::Map(length) });
    }

    fn set(&mut self, length: usize) {
        self.elements.push(if self.is_resp2() { Element::Array(length) } else { Element::Set(length) });
    }
}
