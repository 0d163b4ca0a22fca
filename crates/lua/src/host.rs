//! The calling convention of the library functions that are written in Rust.
//!
//! `sandbox.lua` wraps each of them in a Lua function, which passes the arguments in a table and raises the errors. Scripts
//! do not call mlua's functions directly, for two reasons:
//!
//! - mlua panics when Rust holds about 8,000 Lua values, and a call can have that many arguments.
//! - mlua raises an error as userdata, whose text lies outside the Lua heap and so escapes the memory limit.

use std::sync::Arc;

use mlua::{IntoLuaMulti, Lua, MultiValue, String as Text, Table, Value};

use super::{convert, limits::Limits, numbers};

/// Why a library function failed.
pub(super) enum Failure {
    /// Raised as a string that begins with the script's line, like the errors of Lua's own libraries.
    Library(Vec<u8>),
    /// Raised as a table with the field `err`, like the errors of commands. The text begins with its error code.
    Redis(Vec<u8>),
    /// The script was stopped, or Lua has run out of memory. The script cannot catch this.
    Fatal,
}

impl Failure {
    pub(super) fn library(text: impl Into<Vec<u8>>) -> Self {
        Self::Library(text.into())
    }

    pub(super) fn redis(text: &str) -> Self {
        Self::Redis(format!("ERR {text}").into())
    }
}

impl From<mlua::Error> for Failure {
    fn from(_: mlua::Error) -> Self {
        Self::Fatal
    }
}

pub(super) type Result<T> = std::result::Result<T, Failure>;

/// A library function.
pub(super) type Function = fn(&Arguments<'_>) -> Result<MultiValue>;

/// What the wrapper passes: the number of arguments, the arguments, and the state of the library if it has one.
pub(super) type Packed = (usize, Table, Option<Table>);

/// The arguments of one call. Positions begin at 1. Conversions and messages are those of Lua's auxiliary library.
pub(super) struct Arguments<'a> {
    pub(super) lua: &'a Lua,
    pub(super) limits: &'a Limits,
    pub(super) count: usize,
    pub(super) state: Option<Table>,
    function: &'static str,
    values: Table,
}

impl Arguments<'_> {
    /// An argument of any type; nil if it is missing.
    pub(super) fn value(&self, position: usize) -> Result<Value> {
        Ok(self.values.raw_get(position)?)
    }

    /// A string, or a number as a string.
    pub(super) fn string(&self, position: usize) -> Result<Text> {
        self.lua.coerce_string(self.value(position)?)?.ok_or_else(|| self.wrong_type(position, "string"))
    }

    /// A number, or a string that is one.
    pub(super) fn number(&self, position: usize) -> Result<f64> {
        self.as_number(position)?.ok_or_else(|| self.wrong_type(position, "number"))
    }

    /// Like [`Self::number`], but another type is no error.
    pub(super) fn as_number(&self, position: usize) -> Result<Option<f64>> {
        let value = self.value(position)?;
        Ok(if value.is_string() { self.lua.coerce_number(value)? } else { numbers::of(&value) })
    }

    /// A number as C's `long`.
    pub(super) fn long(&self, position: usize) -> Result<i64> {
        self.number(position).map(numbers::to_long)
    }

    /// The lower 32 bits of [`Self::long`].
    pub(super) fn int(&self, position: usize) -> Result<i32> {
        self.long(position).map(|long| long as i32)
    }

    /// Reads an argument with `read`, unless it is nil or missing.
    pub(super) fn optional<T>(&self, position: usize, read: fn(&Self, usize) -> Result<T>) -> Result<Option<T>> {
        if self.value(position)?.is_nil() { Ok(None) } else { read(self, position).map(Some) }
    }

    /// The error for an invalid argument.
    pub(super) fn invalid(&self, position: usize, reason: impl AsRef<[u8]>) -> Failure {
        let start = format!("bad argument #{position} to '{}' (", self.function);
        Failure::Library([start.as_bytes(), reason.as_ref(), b")"].concat())
    }

    fn wrong_type(&self, position: usize, expected: &str) -> Failure {
        let found = match self.value(position) {
            Ok(_) if position > self.count => "no value",
            Ok(value) => type_name(&value),
            Err(failure) => return failure,
        };
        self.invalid(position, format!("{expected} expected, got {found}"))
    }

    /// The function's results.
    pub(super) fn results(&self, values: impl IntoLuaMulti) -> Result<MultiValue> {
        Ok(values.into_lua_multi(self.lua)?)
    }
}

/// The name that Lua's `type` has for a value.
pub(super) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        value => value.type_name(),
    }
}

/// The bytes before the first zero. Lua and Redis pass some strings to C functions, which see no more than that.
pub(super) fn c_string(bytes: &[u8]) -> &[u8] {
    &bytes[..bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len())]
}

/// A table of functions for `sandbox.lua` to wrap.
pub(super) fn library(lua: &Lua, limits: &Arc<Limits>, functions: &[(&'static str, Function)]) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    for &(name, function) in functions {
        let limits = limits.clone();
        library.raw_set(name, lua.create_function(move |lua, packed| call(lua, &limits, name, packed, &function))?)?;
    }
    Ok(library)
}

/// Calls a function for its wrapper. Returns true and the results, or false and the error to raise.
///
/// # Errors
/// When the script was stopped.
pub(super) fn call(
    lua: &Lua,
    limits: &Limits,
    name: &'static str,
    (count, values, state): Packed,
    function: &dyn Fn(&Arguments<'_>) -> Result<MultiValue>,
) -> mlua::Result<MultiValue> {
    let out_of_memory = || limits.halt(crate::Error::TooLarge);
    let error = match function(&Arguments { lua, limits, count, state, function: name, values }) {
        Ok(mut results) => {
            results.push_front(Value::Boolean(true));
            return Ok(results);
        }
        Err(Failure::Library(text)) => lua.create_string(text).map(Value::String),
        Err(Failure::Redis(text)) => convert::table(lua, "err", Text::wrap(text)),
        Err(Failure::Fatal) => return Err(out_of_memory()),
    };
    Ok(MultiValue::from_vec(vec![Value::Boolean(false), error.map_err(|_| out_of_memory())?]))
}
