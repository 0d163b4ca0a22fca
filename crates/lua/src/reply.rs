//! Collects the reply to a script's command, and converts it to a Lua value.

use std::{ops::Range, slice};

use resp::reply::{Sink, Version};
use smallvec::SmallVec;

use crate::{
    boundary::{Stack, Value},
    failure::Result,
};

/// The time limit is checked after so many elements.
const ELEMENTS_PER_CHECK: usize = 256;
/// The bytes that an element counts for beside its text. That is its least size in the Redis protocol.
const ELEMENT_BYTES: usize = 4;

/// A larger buffer is freed after its reply.
const KEPT_BYTES_MAX: usize = 256 << 10;

/// One reply. Its buffers serve all commands of a run.
#[derive(Default)]
pub(super) struct Reply {
    /// The version of the protocol whose types the script gets, as set by `redis.setresp`.
    pub(super) version: Version,
    /// Each aggregate is followed by what it holds.
    elements: SmallVec<[Element; 8]>,
    texts: SmallVec<[u8; 256]>,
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
    /// Prepares for the next reply.
    pub(super) fn clear(&mut self) {
        self.elements.clear();
        self.texts.clear();
        if self.texts.capacity() > KEPT_BYTES_MAX {
            *self = Self { version: self.version, ..Self::default() };
        }
    }

    /// Pushes the reply as a script sees it.
    pub(super) fn push_to(&self, stack: &Stack<'_>) -> Result {
        self.convert(stack, &mut self.elements.iter())
    }

    fn convert(&self, stack: &Stack<'_>, elements: &mut slice::Iter<'_, Element>) -> Result {
        if elements.len().is_multiple_of(ELEMENTS_PER_CHECK) {
            stack.limits.check()?;
        }
        let text = |range: &Range<usize>| stack.push(&self.texts[range.clone()]);
        let element = elements.next().expect("a command gives a whole reply");
        match element {
            Element::Simple(range) => stack.push_wrapped("ok", || text(range)),
            Element::Bytes(range) => text(range),
            Element::Verbatim(range) => stack.push_wrapped("verbatim_string", || {
                stack.push_wrapped("format", || stack.push("txt"))?;
                stack.set_field("string", || text(range))
            }),
            Element::Integer(number) => stack.push(*number as f64),
            Element::Double(number) => stack.push_wrapped("double", || stack.push(*number)),
            Element::Null if self.is_resp2() => stack.push(false),
            Element::Null => stack.push(Value::Nil),
            Element::Array(length) => {
                // In RESP3 an array may have holes, and its length in Lua then depends on how the table has grown.
                stack.push_table(if self.is_resp2() { *length } else { 0 })?;
                (1..=*length).try_for_each(|index| self.convert(stack, elements).map(|()| stack.set_element(index)))
            }
            Element::Map(length) | Element::Set(length) => {
                let is_map = matches!(element, Element::Map(_));
                stack.push_wrapped(if is_map { "map" } else { "set" }, || {
                    stack.push_table(0)?;
                    (0..*length).try_for_each(|_| {
                        self.convert(stack, elements)?;
                        if is_map { self.convert(stack, elements) } else { stack.push(true) }?;
                        stack.set_pair()
                    })
                })
            }
        }
    }

    fn is_resp2(&self) -> bool {
        self.version == Version::Resp2
    }

    fn push_text(&mut self, element: fn(Range<usize>) -> Element, text: &[u8]) {
        let start = self.texts.len();
        if text.len() > KEPT_BYTES_MAX.max(start) {
            self.texts.reserve_exact(text.len() + KEPT_BYTES_MAX);
        }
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
