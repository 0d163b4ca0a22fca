//! The calling convention of the library functions that are written in Rust.
//!
//! `sandbox.lua` wraps each of them in a Lua function, which passes the arguments in a table and raises the errors. Scripts
//! do not call mlua's functions directly, for two reasons:
//!
//! - mlua panics when Rust holds about 8,000 Lua values, and a call can have that many arguments.
//! - mlua raises an error as userdata, whose text lies outside the Lua heap and so escapes the memory limit.

use std::sync::Arc;

use mlua::{IntoLua, IntoLuaMulti, Lua, MultiValue, String as Text, Table, Value};

use super::{limits::Limits, numbers};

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

/// The values that the Lua wrapper passes: the number of arguments, a table of them, and the library's state if it has
/// one.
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
    /// Reads an argument of any type. A missing argument is nil.
    pub(super) fn value(&self, position: usize) -> Result<Value> {
        Ok(self.values.raw_get(position)?)
    }

    /// Reads a string argument. A number is converted to a string.
    pub(super) fn string(&self, position: usize) -> Result<Text> {
        self.lua.coerce_string(self.value(position)?)?.ok_or_else(|| self.wrong_type(position, "string"))
    }

    /// Reads a number argument. A numeric string is converted to a number.
    pub(super) fn number(&self, position: usize) -> Result<f64> {
        self.as_number(position)?.ok_or_else(|| self.wrong_type(position, "number"))
    }

    /// Like [`Self::number`], but returns `None` instead of an error if the argument is not a number.
    pub(super) fn as_number(&self, position: usize) -> Result<Option<f64>> {
        let value = self.value(position)?;
        Ok(if value.is_string() { self.lua.coerce_number(value)? } else { numbers::of(&value) })
    }

    /// Reads a number argument and converts it as C converts to `long`.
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

    /// Converts `values` into the function's Lua return values.
    pub(super) fn results(&self, values: impl IntoLuaMulti) -> Result<MultiValue> {
        Ok(values.into_lua_multi(self.lua)?)
    }
}

/// The name of a value's type, as Lua's `type` returns it.
pub(super) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        value => value.type_name(),
    }
}

/// Truncates `bytes` at the first zero byte. Lua and Redis pass some strings to C functions, which stop there.
pub(super) fn c_string(bytes: &[u8]) -> &[u8] {
    &bytes[..bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len())]
}

/// Creates a Lua table with one field.
pub(super) fn table(lua: &Lua, field: &str, value: impl IntoLua) -> mlua::Result<Value> {
    let table = lua.create_table()?;
    table.raw_set(field, value)?;
    Ok(Value::Table(table))
}

/// Creates a Lua table of Rust functions, which `sandbox.lua` then wraps.
pub(super) fn library(lua: &Lua, limits: &Arc<Limits>, functions: &[(&'static str, Function)]) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    for &(name, function) in functions {
        let limits = limits.clone();
        library.raw_set(name, lua.create_function(move |lua, packed| call(lua, &limits, name, packed, &function))?)?;
    }
    Ok(library)
}

/// Calls a Rust function on behalf of its Lua wrapper. Returns true and the results, or false and the error for the
/// wrapper to raise.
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
        Err(Failure::Redis(text)) => table(lua, "err", Text::wrap(text)),
        Err(Failure::Fatal) => return Err(out_of_memory()),
    };
    Ok(MultiValue::from_vec(vec![Value::Boolean(false), error.map_err(|_| out_of_memory())?]))
}
