//! Makes error messages name the right line of the script.
//!
//! Some library functions are Lua functions here and C functions in Redis. Their errors would name a line of `sandbox.lua`,
//! and after a tail call such as `return unpack(...)` the script's line is not even on the stack. So the hook records the
//! line of each call of a Lua function, and every function that catches an error puts that line into the message.

use std::{cell::Cell, ffi::CStr};

/// The chunk names of a script, a library and `sandbox.lua`. Error messages show them without the first character.
pub(super) const SCRIPT_CHUNK: &str = "@user_script";
pub(super) const LIBRARY_CHUNK: &str = "@user_function";
pub(super) const SANDBOX_CHUNK: &CStr = c"=[sandbox]";
/// How many bytes of a message are searched for a location. It may not be at the start, because `coroutine.wrap`
/// prepends other locations.
const SEARCHED_BYTES_MAX: usize = 256;

/// A running function.
#[derive(Clone, Copy)]
pub(super) struct Frame<'a> {
    /// The name of its chunk, as messages show it.
    pub(super) chunk: &'a [u8],
    /// `None` for a C function.
    pub(super) line: Option<usize>,
}

impl Frame<'_> {
    pub(super) fn is_in_script(self) -> bool {
        self.chunk == &SCRIPT_CHUNK.as_bytes()[1..] || self.chunk == &LIBRARY_CHUNK.as_bytes()[1..]
    }

    pub(super) fn is_in_sandbox(self) -> bool {
        self.chunk == &SANDBOX_CHUNK.to_bytes()[1..]
    }

    /// The start of the message of an error in a library function that it has called.
    pub(super) fn location(self) -> Vec<u8> {
        self.line.map(|line| [self.chunk, format!(":{line}: ").as_bytes()].concat()).unwrap_or_default()
    }
}

/// Tracks the line from which the script last called a Lua function.
#[derive(Default)]
pub(super) struct CallSite {
    /// The line of the script that made the latest call.
    pub(super) line: Cell<usize>,
    /// Whether the script is a function of a library.
    pub(super) is_in_library: Cell<bool>,
    /// Whether a C function such as `pcall` has called into the sandbox since that call. Errors then have no location,
    /// as in Redis.
    is_in_c: Cell<bool>,
}

impl CallSite {
    pub(super) fn chunk(&self) -> &'static str {
        if self.is_in_library.get() { LIBRARY_CHUNK } else { SCRIPT_CHUNK }
    }

    /// Records the call of a Lua function.
    pub(super) fn record(&self, caller: Frame<'_>, calls_sandbox: impl FnOnce() -> bool) {
        match caller.line {
            Some(line) if caller.is_in_script() => {
                self.line.set(line);
                self.is_in_c.set(false);
            }
            None if calls_sandbox() => self.is_in_c.set(true),
            Some(_) | None => {}
        }
    }

    /// Replaces a location in `sandbox.lua` by the script's line. `None` if the message has no such location.
    pub(super) fn relocate(&self, text: &[u8]) -> Option<Vec<u8>> {
        let name = &SANDBOX_CHUNK.to_bytes()[1..];
        let start = text.windows(name.len()).take(SEARCHED_BYTES_MAX).position(|window| window == name)?;
        let length = text[start..].iter().position(|byte| *byte == b' ')?;
        let caller =
            Frame { chunk: &self.chunk().as_bytes()[1..], line: (!self.is_in_c.get()).then(|| self.line.get()) };
        Some([&text[..start], &caller.location(), &text[start + length + 1..]].concat())
    }
}
