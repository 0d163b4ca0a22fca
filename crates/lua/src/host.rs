//! The calling convention of the library functions that are written in Rust.
//!
//! `sandbox.lua` wraps each of them in a Lua function, which passes many arguments in a table and raises the errors.
//! Scripts do not call mlua's functions directly, for two reasons:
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

    /// The error for the Lua wrapper to raise.
    ///
    /// # Errors
    /// When the script was stopped.
    pub(super) fn into_value(self, args: &Arguments<'_>) -> mlua::Result<Value> {
        let value = match self {
            Self::Library(text) => args.lua.create_string(text).map(Value::String).ok(),
            Self::Redis(text) => table(args.lua, "err", Text::wrap(text)).ok(),
            Self::Fatal => None,
        };
        value.ok_or_else(|| args.limits.halt(crate::Error::TooLarge))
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

/// The most arguments that the Lua wrapper passes directly. `sandbox.lua` has the same number.
const DIRECT_MAX: usize = 6;

/// The most values that a function returns, well below what mlua can hold.
pub(super) const RESULTS_MAX: usize = 5_000;

/// The values that the Lua wrapper passes: the library's state if it has one, the number of arguments, and the
/// arguments. More than [`DIRECT_MAX`] arguments come in one table.
pub(super) type Packed<S> = (S, usize, Value, Value, Value, Value, Value, Value);

/// The arguments of one call. Positions begin at 1. Conversions and messages are those of Lua's auxiliary library.
pub(super) struct Arguments<'a> {
    pub(super) lua: &'a Lua,
    pub(super) limits: &'a Limits,
    pub(super) count: usize,
    pub(super) state: Option<Table>,
    function: &'static str,
    values: [Value; DIRECT_MAX],
}

impl<'a> Arguments<'a> {
    /// The arguments of the function `name`, without a state.
    pub(super) fn new<S>(lua: &'a Lua, limits: &'a Limits, name: &'static str, packed: Packed<S>) -> (Self, S) {
        let (state, count, a, b, c, d, e, f) = packed;
        (Self { lua, limits, count, state: None, function: name, values: [a, b, c, d, e, f] }, state)
    }

    /// Calls `visit` with each argument.
    pub(super) fn for_each(&self, mut visit: impl FnMut(&Value) -> Result<()>) -> Result<()> {
        match self.values.get(..self.count) {
            Some(direct) => direct.iter().try_for_each(visit),
            None => (1..=self.count).try_for_each(|position| visit(&self.value(position)?)),
        }
    }

    /// Reads an argument of any type. A missing argument is nil.
    pub(super) fn value(&self, position: usize) -> Result<Value> {
        match &self.values {
            [Value::Table(all), ..] if self.count > DIRECT_MAX => Ok(all.raw_get(position)?),
            direct => Ok(direct.get(position - 1).cloned().unwrap_or_default()),
        }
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

/// Creates a Lua table of Rust functions, which `sandbox.lua` then wraps. Each returns true and its results, or false
/// and the error for the wrapper to raise.
pub(super) fn library(lua: &Lua, limits: &Arc<Limits>, functions: &[(&'static str, Function)]) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    for &(name, function) in functions {
        let limits = limits.clone();
        let call = move |lua: &Lua, packed| {
            let (args, state) = Arguments::new(lua, &limits, name, packed);
            let args = Arguments { state, ..args };
            match function(&args) {
                Ok(results) => Ok((true, results)),
                Err(failure) => Ok((false, MultiValue::from_vec(vec![failure.into_value(&args)?]))),
            }
        };
        library.raw_set(name, lua.create_function(call)?)?;
    }
    Ok(library)
}
