//! The script's line in error messages.
//!
//! Many library functions are Lua functions here and C functions in Redis. Their errors would name a line of `sandbox.lua`,
//! and after a tail call such as `return redis.call(...)` the script's line is not even on the stack. So the hook records the
//! line of each call, and every function that catches an error puts that line into the message.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use mlua::{Debug, Lua, Result, Value};

/// The chunk names of a script and of `sandbox.lua`. Error messages show them without the first character.
pub(super) const SCRIPT_CHUNK: &str = "@user_script";
pub(super) const SANDBOX_CHUNK: &str = "=[sandbox]";

/// How many stack frames are searched for the function that raised an error.
const LEVELS_MAX: usize = 16;
/// How much of a message is searched for a location. `coroutine.wrap` puts others before it.
const SEARCHED_BYTES_MAX: usize = 256;

/// The last call of a Lua function.
#[derive(Default)]
pub(super) struct CallSite {
    /// The last line of the script that made such a call.
    line: AtomicUsize,
    /// Whether a C function such as `pcall` has called into the sandbox since. Errors then have no location, as in Redis.
    is_in_c: AtomicBool,
}

impl CallSite {
    /// Records the call of a Lua function. The hook calls this, while the caller is still on the stack.
    pub(super) fn record(&self, lua: &Lua, callee: &Debug<'_>) {
        lua.inspect_stack(1, |caller| match caller.current_line() {
            Some(line) if is_in(caller, SCRIPT_CHUNK) => {
                self.line.store(line, Relaxed);
                self.is_in_c.store(false, Relaxed);
            }
            None if is_in(callee, SANDBOX_CHUNK) => self.is_in_c.store(true, Relaxed),
            Some(_) | None => {}
        });
    }

    /// Replaces a location in `sandbox.lua` by the script's line. Other errors are returned as they are.
    pub(super) fn relocate(&self, lua: &Lua, error: Value) -> Result<Value> {
        let Some(text) = error.as_string().map(|text| text.as_bytes().to_vec()) else { return Ok(error) };
        let name = &SANDBOX_CHUNK.as_bytes()[1..];
        let start = text.windows(name.len()).take(SEARCHED_BYTES_MAX).position(|window| window == name);
        let Some(start) = start else { return Ok(error) };
        let Some(length) = text[start..].iter().position(|byte| *byte == b' ') else { return Ok(error) };
        let location = format!("{}:{}: ", &SCRIPT_CHUNK[1..], self.line.load(Relaxed));
        let location = if self.is_in_c.load(Relaxed) { "" } else { &location };
        let parts = [&text[..start], location.as_bytes(), &text[start + length + 1..]];
        lua.create_string(parts.concat()).map(Value::String)
    }

    /// The line at which the script has failed. The error handler calls this, before the stack is unwound.
    pub(super) fn failed_line(&self, lua: &Lua) -> usize {
        let line = |frame: &Debug<'_>| frame.current_line().map(|line| is_in(frame, SCRIPT_CHUNK).then_some(line));
        let innermost = (0..LEVELS_MAX).map_while(|level| lua.inspect_stack(level, line)).flatten().next();
        innermost.flatten().unwrap_or_else(|| self.line.load(Relaxed))
    }
}

fn is_in(frame: &Debug<'_>, chunk: &str) -> bool {
    frame.source().source.is_some_and(|source| source == chunk)
}
