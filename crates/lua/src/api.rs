//! The functions of the library `redis` that need no transaction. The others are in [`calls`](super::calls).

use mlua::{MultiValue, String as Text, Value};
use resp::REDIS_VERSION;

use super::{
    Digest, convert,
    host::{Arguments, Failure, Function, Result, c_string},
    numbers,
};

pub(super) const FUNCTIONS: &[(&str, Function)] = &[
    ("error_reply", error_reply),
    ("log", log),
    ("set_repl", set_replication),
    ("sha1hex", sha1hex),
    ("status_reply", status_reply),
    // A script's effects are always replicated, never its code.
    ("replicate_commands", |args| args.results(true)),
    // There is no debugger. Redis answers the same while its own is off.
    ("breakpoint", |args| args.results(false)),
    ("debug", |args| args.results(())),
];

/// `REDIS_VERSION_NUM`, which has a byte for each part of the version.
pub(super) fn version_number() -> u32 {
    REDIS_VERSION.split('.').filter_map(|part| part.parse::<u32>().ok()).fold(0, |number, part| number << 8 | part)
}

/// The first argument as C's `int`; 0 if it is not a number.
pub(super) fn flag(args: &Arguments<'_>) -> Result<i32> {
    Ok(args.as_number(1)?.map_or(0, numbers::to_int))
}

fn sha1hex(args: &Arguments<'_>) -> Result<MultiValue> {
    if args.count != 1 {
        return Err(Failure::redis("wrong number of arguments"));
    }
    let text = args.lua.coerce_string(args.value(1)?)?;
    args.results(text.map_or_else(|| Digest::of(b""), |text| Digest::of(&text.as_bytes())).to_string())
}

fn status_reply(args: &Arguments<'_>) -> Result<MultiValue> {
    match args.value(1)? {
        Value::String(text) if args.count == 1 => args.results(convert::table(args.lua, "ok", text)?),
        _ => wrong_arguments(args),
    }
}

/// The first word of the text is the error code. A text of one word gets the code `ERR`.
fn error_reply(args: &Arguments<'_>) -> Result<MultiValue> {
    let (Value::String(text), 1) = (args.value(1)?, args.count) else { return wrong_arguments(args) };
    let text = text.as_bytes();
    let text = c_string(text.strip_prefix(b"-").unwrap_or(&text));
    let (code, mut message) = match text.iter().position(|byte| *byte == b' ') {
        Some(space) => (&text[..space], &text[space + 1..]),
        None => (&b"ERR"[..], text),
    };
    while let [b'\r' | b'\n', rest @ ..] | [rest @ .., b'\r' | b'\n'] = message {
        message = rest;
    }
    args.results(convert::table(args.lua, "err", Text::wrap([code, b" ", message].concat()))?)
}

fn wrong_arguments(args: &Arguments<'_>) -> Result<MultiValue> {
    args.results(convert::table(args.lua, "err", "ERR wrong number or type of arguments")?)
}

/// Checks the arguments and logs nothing: a tenant's data must not reach the node's log.
fn log(args: &Arguments<'_>) -> Result<MultiValue> {
    if args.count < 2 {
        return Err(Failure::redis("redis.log() requires two arguments or more."));
    }
    match args.as_number(1)?.map(numbers::to_int) {
        None => Err(Failure::redis("First argument must be a number (log level).")),
        Some(0..=3) => args.results(()),
        Some(_) => Err(Failure::redis("Invalid debug level.")),
    }
}

/// Checks the flags and ignores them: every write is replicated.
fn set_replication(args: &Arguments<'_>) -> Result<MultiValue> {
    if args.count != 1 {
        // The wrong number is part of Redis's message.
        return Err(Failure::redis("redis.set_repl() requires two arguments."));
    }
    match flag(args)? {
        0..=3 => args.results(()),
        _ => Err(Failure::redis("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")),
    }
}
